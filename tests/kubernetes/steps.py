"""What the scenarios do to Kubernetes, and what they wait for."""

import base64
import contextlib
import http.client
import json
import os
import subprocess
import time
from pathlib import Path

from api import ApiError, call, is_ready, items

REPOSITORY = Path(__file__).resolve().parents[2]
CORE = "/api/v1/namespaces/default"
# Three members and two gateways with their default requests do not fit on two cores.
SMALL = {"resources": {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"memory": "1Gi"}}}
KINDS = {
    "entangleclusters": "EntangleCluster",
    "entanglegatewaypools": "EntangleGatewayPool",
    "entanglebuckets": "EntangleBucket",
    "entangleaccesskeys": "EntangleAccessKey",
}
BEGAN = time.monotonic()


def resources(plural, namespace="default"):
    return f"/apis/entangle.io/v1alpha1/namespaces/{namespace}/{plural}"


CLUSTERS, POOLS = resources("entangleclusters"), resources("entanglegatewaypools")


def image(tag):
    return f"localhost/entangle:{tag}"


def wait(what, condition, seconds=420):
    deadline = time.monotonic() + seconds
    while not (found := condition()):
        if time.monotonic() > deadline:
            subprocess.run("kubectl get pods,pvc,hpa -A; kubectl describe ec,egp,eb,eak,hpa -A", shell=True, check=False)
            raise TimeoutError(what)
        time.sleep(1)
    print(f"{time.monotonic() - BEGAN:5.0f} s  {what}", flush=True)
    return found


def helm(*values):
    """Installs or upgrades the chart, and waits for the operator."""
    chart = REPOSITORY / "deploy/helm/entangle"
    command = ["helm", "upgrade", "--install", "entangle", chart, "--namespace", "entangle", "--set", f"image={image('new')}"]
    done = subprocess.run(command + [f"--set={value}" for value in values], check=True, capture_output=True, text=True)
    subprocess.run(["kubectl", "rollout", "status", "-n", "entangle", "--timeout=5m", "deployment/entangle-operator"], check=True, capture_output=True)
    return done.stdout


def namespace(name, labels=None, annotations=None):
    """Creates a namespace that enforces the restricted Pod Security level."""
    with contextlib.suppress(ApiError):
        call("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
    labels = {"pod-security.kubernetes.io/enforce": "restricted"} | (labels or {})
    call("PATCH", f"/api/v1/namespaces/{name}", {"metadata": {"labels": labels, "annotations": annotations or {}}})
    wait(f"the namespace {name}", lambda: call("GET", f"/api/v1/namespaces/{name}/serviceaccounts/default"))


def create(path, name, spec):
    kind = KINDS[path.rsplit("/", 1)[1]]
    return call("POST", path, {"apiVersion": "entangle.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})


def change(name="store", path=CLUSTERS, **spec):
    call("PATCH", f"{path}/{name}", {"spec": spec})


def pods(instance, component=None, namespace="default"):
    selector = f"app.kubernetes.io/instance={instance}" + (f",app.kubernetes.io/component={component}" if component else "")
    return items(f"/api/v1/namespaces/{namespace}/pods?labelSelector={selector}")


def claims(instance):
    return items(f"{CORE}/persistentvolumeclaims?labelSelector=app.kubernetes.io/instance={instance}")


def image_of(pod):
    return pod["spec"]["containers"][0]["image"]


def conditions(path):
    """The conditions by type, of the resource's current generation."""
    resource = call("GET", path)
    found = resource.get("status", {}).get("conditions", [])
    return {one["type"]: one for one in found if one["observedGeneration"] == resource["metadata"]["generation"]}


def because(path, type_, reason):
    """The condition, if it has this reason."""
    found = conditions(path).get(type_, {})
    return found.get("reason") == reason and found


def settled(members, name="store", path=CLUSTERS):
    """The conditions of a cluster that has reached its specification with this many members."""
    path = f"{path}/{name}"
    return because(path, "Progressing", "Settled") and call("GET", path)["status"]["members"] == members and conditions(path)


def has_gateways(count, pool="front"):
    found = pods(pool)
    return len(found) == count and all(map(is_ready, found))


def warnings():
    """The reasons and notes of the warnings that the operator has raised."""
    events = items("/apis/events.k8s.io/v1/namespaces/default/events")
    return [(one["reason"], one["note"]) for one in events if one["type"] == "Warning" and one.get("reportingController") == "entangle-operator"]


def responds(host):
    with contextlib.suppress(OSError, http.client.HTTPException):
        connection = http.client.HTTPConnection(host, 9000, timeout=5)
        connection.request("GET", "/")
        return connection.getresponse().status == 403
    return False


def secret(name, namespace="default"):
    found = wait(f"the Secret {name}", lambda: call("GET", f"/api/v1/namespaces/{namespace}/secrets/{name}"))
    return {key: base64.b64decode(value).decode() for key, value in found["data"].items()}


def expect_refusal(attempt, reason):
    try:
        attempt()
    except ApiError as error:
        assert reason in str(error), error
    else:
        raise AssertionError(f"not refused: {reason}")


def shared_claims(*names):
    for name in names:
        spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
        call("POST", f"{CORE}/persistentvolumeclaims", {"metadata": {"name": name}, "spec": spec})
    return list(names)


def volume_of(claim):
    return Path("volumes", call("GET", f"{CORE}/persistentvolumeclaims/{claim}")["spec"]["volumeName"])


def files_of(claim):
    return [path for path in volume_of(claim).rglob("*") if path.is_file()]


def certificate(name):
    """The entries of a TLS Secret with one of the certificates that the cluster's CA has issued."""
    return {key: Path(file).read_text() for key, file in {"tls.crt": f"{name}.crt", "tls.key": f"{name}.key", "ca.crt": "ca.crt"}.items()}


@contextlib.contextmanager
def solo(tls="solo", **spec):
    """A store of one member with HTTPS, which is deleted with its volume."""
    call("POST", f"{CORE}/secrets", {"metadata": {"name": "solo-tls"}, "type": "kubernetes.io/tls", "stringData": certificate(tls)})
    create(CLUSTERS, "solo", {"members": 1, "tlsSecret": "solo-tls", "storage": {"deleteWithCluster": True}, "pod": SMALL} | spec)
    try:
        yield f"{CLUSTERS}/solo"
    finally:
        call("DELETE", f"{CLUSTERS}/solo")
        call("DELETE", f"{CORE}/secrets/solo-tls")
        wait("deleteWithCluster deletes the volume", lambda: not claims("solo") and not call("GET", f"{CORE}/secrets/solo-operator"))


def entangle(credentials, *arguments):
    command = ["entangle", "--json", *arguments, "--ca", "ca.crt"]
    try:
        return json.loads(subprocess.run(command, env=os.environ | credentials, check=True, stdout=subprocess.PIPE).stdout)
    except subprocess.CalledProcessError as error:
        error.add_note(error.stdout.decode())
        raise


def kill(pod):
    """Ends the container of a real pod with SIGKILL."""
    container = pod["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
    subprocess.run(["ctr", "tasks", "kill", "--signal", "SIGKILL", container], check=True)
