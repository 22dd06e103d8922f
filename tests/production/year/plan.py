"""The order of the year's steps, what each may cost, and the table of results.

After each step, the test waits until every member calls the cluster healthy. It then checks the objects, the receipts and the copies in
the other store, and runs a scrub to see that the health was true. A step's duration and cost end before those checks.
"""

import concurrent.futures
import time
from collections.abc import Callable
from typing import NamedTuple

from deployment import Deployment, announce

from . import steps
from .clients import Experience
from .sites import Work
from .steps import Change
from .team import Size, Team

FULL = Size(small_objects=1_000_000, large_bytes=4_000_000_000, uplink="200mbit", outage_s=720, waits_for_grace=True, patience_s=1800)
SHORT = Size(small_objects=30_000, large_bytes=400_000_000, uplink="100mbit", outage_s=70, waits_for_grace=False, patience_s=300)
MB = 1_000_000


class Step(NamedTuple):
    name: str
    run: Callable[[Team], Change]
    # Whether an application may get an error that its client's own retries do not hide.
    may_fail_requests: bool = False


STEPS = (
    Step("growth on the previous release", steps.grow),
    Step("the upgrade", steps.upgrade),
    Step("the cluster file and scheduled backups", steps.adopt_cluster_file),
    Step("copies in another store", steps.start_copies),
    Step("a reboot of each host", steps.reboot_each_host),
    Step("a site is down", steps.site_is_down, may_fail_requests=True),
    Step("a lost disk", steps.disk_is_lost),
    Step("disks fill and are emptied", steps.disks_fill, may_fail_requests=True),
    Step("a new disk", steps.disk_is_added),
    Step("a fourth member", steps.member_is_added),
    Step("a fifth member", steps.member_is_added),
    Step("a change of code", steps.code_is_changed),
    Step("a mass deletion and its rollback", steps.deletion_is_rolled_back),
    Step("a rotation of keys", steps.keys_are_rotated),
    Step("a lost host", steps.host_is_lost, may_fail_requests=True),
    Step("the loss of everything", steps.everything_is_lost, may_fail_requests=True),
)


def allowance(change: Change, seen: Experience, seconds: float, members: int) -> Work:
    """A few times what the step and the applications have changed, and what the members do while idle. No term grows with the stored data."""
    applications = members * (seen.written_bytes + seen.calls * 2000) + seen.read_bytes
    idle = round(members * seconds * 50_000)
    # A journal prepares its segments of 64 MiB ahead of time.
    journals = members * 70 * MB
    return Work(
        sent=2 * (change.moved + applications) + idle,
        read=3 * (change.moved + change.rewritten + change.scanned + change.exported + applications) + idle + journals + change.starts * 400 * MB,
        written=5 * (change.moved + change.rewritten + applications) + 2 * change.exported + idle + journals,
    )


def year(deployment: Deployment, size: Size) -> None:
    team, table = Team(deployment, size), []
    announce("the previous release is installed")
    steps.set_up(team)
    try:
        for step in STEPS:
            table.append(take(team, step))
        team.applications.stop()
        team.check_objects(is_last=True)
    finally:
        print("\n| Step | Seconds | Sent, MB | Read, MB | Written, MB | Calls | Retries | Errors | Longest pause, s |\n| --- |" + " ---: |" * 8)
        print(*table, sep="\n")
    print(f"\n{team.count():,} objects with {(team.stored(large=False) + team.stored(large=True)) / 1e9:.2f} GB. The allowances are in parentheses.")


def take(team: Team, step: Step) -> str:
    """Runs a step and its checks. Returns its row of the table."""
    announce(step.name)
    team.applications.take_experience()
    began, before = time.monotonic(), team.network.work()
    change = step.run(team)
    team.wait_until_settled()
    if team.is_copied:
        team.wait_for_copies()
    team.applications.wait_for_progress()
    seconds, work, seen = time.monotonic() - began, team.network.work().since(before), team.applications.take_experience()

    allowed, faults = allowance(change, seen, seconds, len(team.members)), team.deployment.differences
    # The previous release is known to cost more.
    if step.run is not steps.grow:
        faults += [f"{step.name}: {used // MB} MB {kind}, {most // MB} allowed" for kind, used, most in zip(Work._fields, work, allowed, strict=True) if used > most]
    if seen.errors and not step.may_fail_requests:
        faults.append(f"{step.name}: the applications received {dict(seen.errors)}")
    costs = " | ".join(f"{used // MB:,} ({most // MB:,})" for used, most in zip(work, allowed, strict=True))
    errors = ", ".join(f"{count} {kind}" for kind, count in seen.errors.items()) or "0"
    row = f"| {step.name} | {seconds:.0f} | {costs} | {seen.calls:,} | {seen.retries} | {errors} | {seen.longest_pause_s:.1f} |"
    print(row)

    announce(f"checks after {step.name}")
    # The objects are compared over S3, and the other checks use the team's one shell.
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        team.check_health_was_true()
        objects_checked = pool.submit(team.check_objects)
        team.check_receipts()
        if team.is_copied:
            team.check_copies()
        objects_checked.result()
    if errors := team.applications.take_experience().errors:
        faults.append(f"after {step.name}: the applications received {dict(errors)}")
    return row


SIZES = {"first-year": FULL, "first-year-short": SHORT}
