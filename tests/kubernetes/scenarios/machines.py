"""Scenarios that need several nodes."""

from api import call, is_ready
from steps import (
    CLUSTERS,
    CORE,
    because,
    change,
    claims,
    create,
    expect_refusal,
    pods,
    secret,
    settled,
    wait,
    warnings,
)

STORE = f"{CLUSTERS}/store"


def nodes():
    return [pod["spec"].get("nodeName") for pod in pods("store") if is_ready(pod)]


def allowed_evictions():
    return call("GET", "/apis/policy/v1/namespaces/default/poddisruptionbudgets/store-members")["status"]["disruptionsAllowed"]


def evict(pod):
    name = pod["metadata"]["name"]
    call("POST", f"{CORE}/pods/{name}/eviction", {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})


def spread(_):
    assert len(set(nodes())) == 3 and because(STORE, "SpreadAcrossNodes", "Spread")


def drain(_):
    """Each drain leaves two members on one node, and an eviction then spreads them again."""
    for mark in [
        {"unschedulable": True},
        {"taints": [{"key": "karpenter.sh/disrupted", "effect": "NoSchedule"}]},
        {"taints": [{"key": "ToBeDeletedByClusterAutoscaler", "value": "1", "effect": "NoSchedule"}]},
    ]:
        # Node autoscalers choose a node only if its pods' budgets allow an eviction.
        wait("the budget allows one eviction", lambda: allowed_evictions() == 1)
        node = nodes()[0]
        call("PATCH", f"/api/v1/nodes/{node}", {"spec": mark})
        wait(f"no member runs on {node} with {mark}", lambda node=node: len(nodes()) == 3 and node not in nodes() and settled(3))
        assert because(STORE, "SpreadAcrossNodes", "QuorumOnOneNode") and "QuorumOnOneNode" in dict(warnings())
        call("PATCH", f"/api/v1/nodes/{node}", {"spec": dict.fromkeys(mark)})

        wait("the budget allows one eviction", lambda: allowed_evictions() == 1)
        first, second = (pod for pod in pods("store") if nodes().count(pod["spec"]["nodeName"]) == 2)
        evict(first)
        expect_refusal(lambda second=second: evict(second), "disruption budget")
        wait("three nodes again", lambda: len(set(nodes())) == 3 and settled(3) and because(STORE, "SpreadAcrossNodes", "Spread"))


def second_region(_):
    change(invitations=["west"])
    secret("store-invite-west")
    create(CLUSTERS, "west", {"members": 2, "region": "us-west-2", "join": {"name": "store-invite-west"}})
    wait("two resources share one store of five", lambda: settled(5, "west") and settled(5))
    wait("the budget allows no eviction", lambda: allowed_evictions() == 0)
    expect_refusal(lambda: evict(pods("store")[0]), "disruption budget")


def arbiter(_: object) -> None:
    def has(arbiters: int, memory: str) -> bool:
        limits = [pod["spec"]["containers"][0]["resources"]["limits"]["memory"] for pod in pods("third")]
        return bool(settled(6, "third")) and call("GET", f"{CLUSTERS}/third")["status"]["arbiters"] == arbiters and limits == [memory]

    before = {pod["metadata"]["uid"] for pod in pods("store")}
    spec = {"members": 1, "role": "arbiter", "region": "us-east-2", "join": {"name": "store-invite-third"}}
    expect_refusal(lambda: create(CLUSTERS, "third", {"members": 1, "role": "arbiter"}), "arbiters need join")
    expect_refusal(lambda: create(CLUSTERS, "third", spec | {"members": 3}), "at most two members")
    expect_refusal(lambda: create(CLUSTERS, "third", spec | {"role": "witness"}), "role must be")
    change(invitations=["west", "third"])
    secret("store-invite-third")
    create(CLUSTERS, "third", spec)
    wait("an arbiter joins", lambda: has(1, "512Mi"))
    old = claims("third")[0]["metadata"]["name"]
    call("DELETE", f"{CORE}/persistentvolumeclaims/{old}")
    wait("an arbiter replaces it", lambda: has(1, "512Mi") and old not in [pod["metadata"]["name"] for pod in pods("third")])
    events = call("GET", "/apis/events.k8s.io/v1/namespaces/default/events")["items"]
    assert not any(event["reason"] == "ChangingRole" for event in events), "an arbiter began as a full member"
    change("third", role="full")
    wait("it becomes a full member", lambda: has(0, "1Gi"))
    change("third", role="arbiter")
    wait("it becomes an arbiter again", lambda: has(1, "512Mi"))
    assert before == {pod["metadata"]["uid"] for pod in pods("store")}, "a member of another site restarted"
