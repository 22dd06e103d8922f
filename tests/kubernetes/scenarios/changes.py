"""Changes to a store while its clients run. Only the loss of a volume may fail a request."""

import base64
import contextlib
import http.client
import ssl
import time
from pathlib import Path

from api import call, is_ready, items
from steps import (
    CORE,
    POOLS,
    change,
    claims,
    create,
    expect_refusal,
    has_gateways,
    image,
    image_of,
    kill,
    pods,
    settled,
    volume_of,
    wait,
)


def refusals(_):
    for attempt, reason in [
        (lambda: change(members=0), "greater than or equal to 1"),
        (lambda: change(region="elsewhere"), "region cannot be changed"),
        (lambda: change(expose={"address": "one.example:9700"}), "must contain {member}"),
        (lambda: create(POOLS, "bad", {"cluster": "store", "autoscaling": {"maxReplicas": 3}}), "at least one target"),
        (lambda: change(vaults=[], placement={"data": 2, "parity": 1}), "at least data + parity vaults"),
        (lambda: change(placement={"data": 1, "parity": 1}), "at least 2 data shards"),
        (lambda: change(autopilot="fast"), "autopilot must be"),
    ]:
        expect_refusal(attempt, reason)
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


def roll_out(tag):
    def is_done():
        gateways, members = pods("front"), pods("store")
        assert sum(map(is_ready, members)) >= size - 1, "two members are down"
        members_done = all(image_of(pod) == image(tag) for pod in members)
        assert members_done or all(image_of(pod) != image(tag) for pod in gateways), "a gateway was upgraded before a member"
        return members_done and settled(size) and all(image_of(pod) == image(tag) and is_ready(pod) for pod in gateways)

    size = len(pods("store"))
    change(image=image(tag))
    wait(f"members and then gateways run the image {tag}", is_done)


def upgrade_from_previous(workload):
    """The previous release may drop a request when it stops, so failures are only reported."""
    roll_out("new")
    workload.take_failures()


def upgrade(_):
    roll_out("next")


def grow(_):
    change(members=5)
    wait("a fourth pod", lambda: len(pods("store")) > 3)
    kill(items("/api/v1/namespaces/entangle/pods")[0])
    wait("five members, although the operator was killed", lambda: settled(5))


def shrink(_):
    def restarts():
        return {(pod["metadata"]["name"], pod["status"]["containerStatuses"][0]["restartCount"]) for pod in pods("store")}

    def is_done():
        assert restarts() <= before, "a removed member was restarted"
        return settled(3)

    before = restarts()
    change(members=1)
    conditions = wait("three members, although one was asked for", is_done)
    assert conditions["ScalingLimited"]["reason"] == "QuorumFloor"
    change(members=3)
    wait("three volumes", lambda: settled(3) and len(claims("store")) == 3)


def wait_for_replacement(name):
    wait(f"{name} is replaced", lambda: not call("GET", f"{CORE}/persistentvolumeclaims/{name}") and settled(3))


def replace(_):
    name = pods("store")[0]["metadata"]["name"]
    call("DELETE", f"{CORE}/persistentvolumeclaims/{name}")
    wait_for_replacement(name)


def scale_in(_):
    for count in (4, 1, 2):
        change("front", POOLS, replicas=count)
        wait(f"{count} gateways", lambda count=count: has_gateways(count))
        # Connections move to the new gateways.
        time.sleep(3)


def lose_volume(workload):
    member = pods("store")[0]
    volume = volume_of(member["metadata"]["name"])
    kill(member)
    # Deleting the files could take longer than the restart.
    for directory in list(volume.iterdir()):
        directory.rename(f"{volume}-{directory.name}")
    wait_for_replacement(member["metadata"]["name"])
    workload.take_failures()


def quiet(_):
    time.sleep(5)
    before = Path("audit.log").read_text()
    time.sleep(35)
    assert before and Path("audit.log").read_text() == before, "a settled cluster caused API writes"
