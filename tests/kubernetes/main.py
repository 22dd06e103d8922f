"""Installs the chart, and runs the scenarios that suit the cluster."""

import os
import sys
import time
import traceback

from api import call
from scenarios import (
    autoscaling,
    changes,
    compose,
    groups,
    machines,
    platforms,
    settings,
    tenants,
)
from steps import (
    CLUSTERS,
    POOLS,
    SMALL,
    claims,
    create,
    has_gateways,
    helm,
    image,
    namespace,
    pods,
    responds,
    secret,
    settled,
    wait,
    warnings,
)
from workload import Workload

# For each kind of cluster: the scenarios that change one store while its clients run, and those that need no such store.
SCENARIOS = {
    "ipv4": (
        [
            changes.refusals,
            changes.upgrade_from_previous,
            changes.upgrade,
            changes.grow,
            changes.shrink,
            changes.replace,
            changes.scale_in,
            changes.lose_volume,
            autoscaling.autoscale,
            changes.quiet,
        ],
        [
            tenants.tenants,
            settings.stalled,
            settings.cluster_version,
            settings.vaults,
            settings.disks,
            settings.backup,
            groups.second_group,
            platforms.pod_settings,
            platforms.certificate_names,
            platforms.openshift,
            platforms.other_metrics_provider,
            platforms.crd_upgrade,
            compose.compose,
        ],
    ),
    "ipv6": ([platforms.ip_families], []),
    "dual": ([platforms.ip_families], []),
    "simulated": ([machines.spread, machines.drain, machines.second_region, machines.arbiter], []),
}


def start_store(tag):
    create(CLUSTERS, "store", {"members": 3, "image": image(tag), "pod": SMALL})
    create(POOLS, "front", {"cluster": "store", "pod": SMALL})
    wait("three members and two gateways", lambda: settled(3) and has_gateways(2))
    wait("the gateways' Service", lambda: responds("front-gateway.default.svc"))
    return Workload(secret("store-credentials"), "http://front-gateway.default.svc:9000")


def example():
    """The example of the manual must raise no warning but the one that a single node deserves."""
    raised = warnings()
    assert [reason for reason, _ in raised] == ([] if os.environ["CLUSTER"] == "simulated" else ["QuorumOnOneNode"]), raised


def delete_store():
    count = len(claims("store"))
    call("DELETE", f"{CLUSTERS}/store")
    call("DELETE", f"{POOLS}/front")
    wait("deleting the resource deletes its pods", lambda: not pods("store"))
    assert len(claims("store")) == count, "volumes were deleted"


def passes(scenario, workload=None):
    try:
        if workload:
            scenario(workload)
            time.sleep(2)
            assert not workload.take_failures(), "a client saw an error"
        else:
            scenario()
    except Exception:  # noqa: BLE001
        traceback.print_exc()
        if workload:
            workload.take_failures()
        print(f"FAILED: {scenario.__name__}", flush=True)
        return False
    print(f"passed: {scenario.__name__}", flush=True)
    return True


def main(*names):
    suites = SCENARIOS[os.environ["CLUSTER"]]
    known = [scenario.__name__ for suite in suites for scenario in suite]
    if unknown := set(names) - set(known):
        sys.exit(f"no such scenario: {', '.join(unknown)} (scenarios of this cluster: {', '.join(known)})")
    under_load, alone = ([one for one in suite if one.__name__ in (names or known)] for suite in suites)
    namespace("entangle")
    namespace("default")
    helm("externalMetrics=auto")
    results = []
    if under_load:
        workload = start_store("previous" if changes.upgrade_from_previous in under_load else "new")
        results.append(passes(example))
        results += [passes(scenario, workload) for scenario in under_load]
        results.append(passes(workload.finish))
        if not os.environ["KEEP"]:
            delete_store()
    results += [passes(scenario) for scenario in alone]
    sys.exit(0 if all(results) else f"{results.count(False)} of {len(results)} scenarios failed")


if __name__ == "__main__":
    main(*sys.argv[1:])
