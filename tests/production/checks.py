"""Runs one scenario on fresh hosts. run.sh starts this, and `--list` names the scenarios."""

import os
import sys
from pathlib import Path

import adoption
import joins
import losses
import setups
import store
from deployment import Deployment, announce
from hosts import Network

SCENARIOS = {
    "guide": setups.guide,
    "arbiter": setups.arbiter,
    "mistakes": joins.mistakes,
    "interruptions": joins.interruptions,
    "lost-host": losses.lost_host,
    "lost-site": losses.lost_site,
    "lost-quorum": losses.lost_quorum,
    "lost-cluster": losses.lost_cluster,
    "adoption": adoption.adoption,
}
# These run only when they are named, because they need more programs and much more time.
YEARS = ("first-year", "first-year-short")


def main(scenario: str, package: Path, image: Path, directory: Path, cgroup: Path) -> None:
    assert os.getpid() == 1, "start this with run.sh, which gives it namespaces of its own"
    os.umask(0o022)
    if scenario in YEARS:
        from year import plan, sites

        size = plan.SIZES[scenario]
        network, run = sites.Sites(image, directory, cgroup, size.uplink), lambda deployment: plan.year(deployment, size)
    else:
        network, run = Network(image, directory, cgroup), SCENARIOS[scenario]
    try:
        with store.serving(directory):
            deployment = Deployment(network, package)
            run(deployment)
    except Exception:
        network.print_journals()
        raise
    if deployment.differences:
        sys.exit("\n".join(deployment.differences))
    announce(f"{scenario} has passed")


if __name__ == "__main__":
    if sys.argv[1:] == ["--list"]:
        print(*SCENARIOS, sep="\n")
    else:
        main(sys.argv[1], *map(Path, sys.argv[2:]))
