"""What an administrator does with the operator, while clients keep running."""

import base64
import contextlib
import http.client
import json
import os
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import time
from pathlib import Path

from api import ApiError, call, is_ready, items
from workload import BUCKET, Workload, plot

CORE = "/api/v1/namespaces/default"
CLUSTERS = "/apis/entangle.io/v1alpha1/namespaces/default/entangleclusters"
POOLS = "/apis/entangle.io/v1alpha1/namespaces/default/entanglegatewaypools"
BEGAN = time.monotonic()


def wait(what, condition, seconds=300):
    deadline = time.monotonic() + seconds
    while not (found := condition()):
        if time.monotonic() > deadline:
            subprocess.run("kubectl get pods,pvc,hpa -A; kubectl get ec,egp,hpa -o yaml", shell=True, check=False)
            raise TimeoutError(what)
        time.sleep(1)
    print(f"{time.monotonic() - BEGAN:5.0f} s  {what}", flush=True)
    return found


def create(path, name, spec):
    kind = "EntangleCluster" if path == CLUSTERS else "EntangleGatewayPool"
    call("POST", path, {"apiVersion": "entangle.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})


def change(**spec):
    call("PATCH", f"{CLUSTERS}/store", {"spec": spec})


def pods(instance):
    return items(f"{CORE}/pods?labelSelector=app.kubernetes.io/instance={instance}")


def settled(members, name="store"):
    """The conditions of a cluster that has reached its specification with this many members."""
    cluster = call("GET", f"{CLUSTERS}/{name}")
    conditions = {found["type"]: found for found in cluster.get("status", {}).get("conditions", [])}
    progress = conditions.get("Progressing", {})
    is_current = progress.get("observedGeneration") == cluster["metadata"]["generation"]
    return is_current and progress["reason"] == "Settled" and cluster["status"]["members"] == members and conditions


def kill(pod):
    os.kill(int(Path(f"pod-{pod['metadata']['name']}.pid").read_text()), signal.SIGKILL)


def install(chart):
    for namespace in ("entangle", "default"):
        with contextlib.suppress(ApiError):
            call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        call("PATCH", f"/api/v1/namespaces/{namespace}", {"metadata": {"labels": labels}})
    values = ["--set", "image=entangle:1,externalMetrics=operator"]
    subprocess.run(["helm", "install", "entangle", chart, "--namespace", "entangle", "--hide-notes", *values], check=True)
    create(CLUSTERS, "store", {})
    create(POOLS, "front", {"cluster": "store", "replicas": 1})
    wait("three members", lambda: settled(3))
    wait("a gateway", lambda: call("GET", f"{POOLS}/front").get("status", {}).get("readyReplicas"))
    secret = wait("credentials", lambda: call("GET", f"{CORE}/secrets/store-credentials"))
    credentials = {name: base64.b64decode(value).decode() for name, value in secret["data"].items()}
    return Workload(credentials, "http://front-gateway.default.svc:9000")


def refusals(_):
    for attempt, reason in [
        (lambda: change(members=0), "greater than or equal to 1"),
        (lambda: change(region="elsewhere"), "region cannot be changed"),
        (lambda: change(expose={"address": "one.example:9700"}), "must contain {member}"),
        (lambda: create(POOLS, "bad", {"cluster": "store", "autoscaling": {"maxReplicas": 3}}), "at least one target"),
    ]:
        try:
            attempt()
        except ApiError as error:
            assert reason in str(error), error
        else:
            raise AssertionError(f"not refused: {reason}")
    assert [metrics_status(name) for name in ("front-proxy", "impostor", None)] == [200, None, None]


def metrics_status(certificate):
    context = ssl.create_default_context()
    secret = call("GET", "/api/v1/namespaces/entangle/secrets/entangle-metrics")
    context.load_verify_locations(cadata=base64.b64decode(secret["data"]["ca.crt"]).decode())
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if certificate:
        context.load_cert_chain(f"{certificate}.crt", f"{certificate}.key")
    with contextlib.suppress(OSError):
        connection = http.client.HTTPSConnection("entangle-metrics.entangle.svc", context=context)
        connection.request("GET", "/apis/external.metrics.k8s.io/v1beta1")
        return connection.getresponse().status
    return None


def grow(_):
    change(members=5)
    wait("a fourth pod", lambda: len(pods("store")) > 3)
    kill(items("/api/v1/namespaces/entangle/pods")[0])
    wait("five members, although the operator was killed", lambda: settled(5))


def upgrade(_):
    def is_done():
        members = pods("store")
        assert sum(map(is_ready, members)) >= size - 1, "two members are down"
        return settled(size) and all(pod["spec"]["containers"][0]["image"] == "entangle:2" for pod in members)

    size = len(pods("store"))
    change(image="entangle:2")
    wait("every member runs the new image", is_done)


def lose_volume(_):
    members = pods("store")
    name = members[0]["metadata"]["name"]
    volume = call("GET", f"{CORE}/persistentvolumeclaims/{name}")["spec"]["volumeName"]
    kill(members[0])
    shutil.rmtree(Path("volumes", volume))
    wait(f"{name} is replaced", lambda: not call("GET", f"{CORE}/persistentvolumeclaims/{name}") and settled(len(members)))


def shrink(_):
    change(members=1)
    conditions = wait("three members, although one was asked for", lambda: settled(3))
    assert conditions["ScalingLimited"]["reason"] == "QuorumFloor"
    change(members=3)
    wait("three volumes", lambda: settled(3) and len(items(f"{CORE}/persistentvolumeclaims")) == 3)


def quiet(_):
    time.sleep(5)
    before = Path("audit.log").read_text()
    time.sleep(35)
    assert before and Path("audit.log").read_text() == before, "a settled cluster caused API writes"


def autoscale(workload):
    rows, began = [], time.monotonic()

    def replicas():
        pool = call("GET", f"{POOLS}/front")
        ready = [pod for pod in pods("front") if is_ready(pod)]
        row = {"seconds": time.monotonic() - began, "connections of the burst": burst_size, "gateways": len(ready)}
        rows.append(row | {"write latency in ms": 1000 * workload.latency})
        return len(ready) if pool["spec"]["replicas"] == len(ready) else None

    workload.s3.put_object(Bucket=BUCKET, Key="large", Body=bytes(16 << 20))
    resources = {"requests": {"cpu": "100m", "memory": "16Mi"}}
    for target, value, size, burst in [
        ("cpuPercent", 70, 4, busy_clients),
        ("memoryPercent", 100, 24, stalled_downloads),
        ("requestsInFlight", 8, 24, stalled_downloads),
    ]:
        targets = dict.fromkeys(("cpuPercent", "memoryPercent", "requestsInFlight")) | {target: value}
        limits = {"minReplicas": 1, "maxReplicas": 3, "scaleDownDelaySeconds": 5}
        call("PATCH", f"{POOLS}/front", {"spec": {"autoscaling": targets | limits, "pod": {"resources": resources}}})
        burst_size = 0
        for _ in range(12):
            replicas()
            time.sleep(1)
        wait(f"{target}: one gateway before the burst", lambda: replicas() == 1)
        with burst(workload, size):
            burst_size = size
            wait(f"{target}: more gateways", lambda: (replicas() or 0) > 1)
        burst_size = 0
        wait(f"{target}: one gateway again", lambda: replicas() == 1)
    Path("autoscaling.json").write_text(json.dumps(rows))
    plot(rows, "autoscaling.svg")


@contextlib.contextmanager
def busy_clients(workload, count):
    with workload.bench(f"--op get --objects 4 --clients {count} --seconds 600 --bucket burst", stdout=subprocess.DEVNULL) as bench:
        try:
            yield
        finally:
            bench.kill()


@contextlib.contextmanager
def stalled_downloads(workload, count):
    url = workload.s3.generate_presigned_url("get_object", {"Bucket": BUCKET, "Key": "large"})
    _, _, host, target = url.split("/", 3)
    with contextlib.ExitStack() as connections:
        for _ in range(count):
            connection = connections.enter_context(socket.create_connection((host.split(":")[0], 9000)))
            connection.sendall(f"GET /{target} HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
        yield


def second_region(_):
    change(invitations=["west"])
    wait("an invitation", lambda: call("GET", f"{CORE}/secrets/store-invite-west"))
    create(CLUSTERS, "west", {"members": 2, "region": "us-west-2", "join": {"name": "store-invite-west"}})
    wait("two resources share one store of five", lambda: settled(5, "west") and settled(5))


SCENARIOS = [refusals, grow, upgrade, lose_volume, shrink, quiet, autoscale, second_region]


def main(chart, *names):
    chosen = [next(scenario for scenario in SCENARIOS if scenario.__name__ == name) for name in names]
    workload = install(chart)
    for scenario in chosen or SCENARIOS:
        scenario(workload)
        print(f"passed: {scenario.__name__}", flush=True)
    workload.finish()
    claims = len(items(f"{CORE}/persistentvolumeclaims"))
    call("DELETE", f"{CLUSTERS}/store")
    wait("deleting the resource deletes its pods", lambda: not pods("store"))
    assert len(items(f"{CORE}/persistentvolumeclaims")) == claims, "volumes were deleted"


if __name__ == "__main__":
    main(*sys.argv[1:])
