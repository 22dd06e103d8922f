"""Runs systems in alternating rounds on fresh clusters, and summarises the figures of those rounds."""

import contextlib
import os
import pathlib
import statistics
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import peers
import wan
from harness.processes import Process, cpu_seconds, workspace

Figures = dict[str, float]
# The figures of one system by round number. A failed round is absent, and a round may lack the figures that failed.
Runs = dict[int, Figures]


def alternate(names: Iterable[str], count: int, measure: Callable[[str], Figures], missing: list[str]) -> dict[str, Runs]:
    """Measures each system once per round, in reverse order in every second round. Failures are added to `missing`."""
    found: dict[str, Runs] = {name: {} for name in names}
    for number in range(count):
        for name in list(found)[:: -1 if number % 2 else 1]:
            with wan.noting_failure(f"{name} in round {number + 1}", missing):
                found[name][number] = figures = measure(name)
                wan.say(f"  round {number + 1}, {name}: " + ", ".join(f"{figure} {value:.5g}" for figure, value in figures.items()))
    return {name: runs for name, runs in found.items() if runs}


@contextlib.contextmanager
def local_cluster(kind: Callable[[pathlib.Path, int], peers.Store], nodes: int, parent: pathlib.Path) -> Iterator[Any]:
    """Starts a fresh cluster on the loopback interface. Prints the ends of its logs after a failure."""
    with workspace(parent) as folder, kind(folder, nodes) as store:
        # Otherwise this cluster's flushes would wait for the unwritten data of the previous one.
        os.sync()
        yield store


def cpu_us(processes: Iterable[Process]) -> list[float]:
    """Returns the CPU time that each node has used so far. Fails if a node has exited."""
    used = []
    for process in processes:
        if process.poll() is not None:
            raise SystemExit(f"a node exited with code {process.returncode}")
        used.append(cpu_seconds(process.pid) * 1e6)
    return used


def cpu_us_since(before: list[float], processes: Iterable[Process]) -> list[float]:
    return [now - then for now, then in zip(cpu_us(processes), before, strict=True)]


def regional(reports: dict[str, dict[str, Any]]) -> Figures:
    """Combines the load generator's reports of all regions: sums of the counts, means of the percentiles."""
    return {
        "per_second": sum(report["per_second"] for report in reports.values()),
        "p50_ms": statistics.mean(report["p50_us"] for report in reports.values()) / 1000,
        "p99_ms": statistics.mean(report["p99_us"] for report in reports.values()) / 1000,
        "failed": sum(sum(report["errors"].values()) for report in reports.values()),
    }


def having(runs: Runs, figure: str) -> Runs:
    """Returns the rounds in which a figure was measured."""
    return {number: run for number, run in runs.items() if figure in run}


def median(runs: Runs, figure: str, style: str = ",.0f") -> str:
    return format(statistics.median(run[figure] for run in runs.values()), style)


def total(runs: Runs, figure: str) -> str:
    return f"{sum(run[figure] for run in runs.values()):,.0f}"


def spread(runs: Runs, figure: str, style: str = ",.0f") -> str:
    """Formats the median and the range of a figure."""
    values = [run[figure] for run in runs.values()]
    return f"{statistics.median(values):{style}} ({min(values):{style}} to {max(values):{style}})"


def ratio(runs: Runs, base: Runs | None, figure: str) -> str:
    """Formats the median and the range of the per-round ratios, which cancel slow changes in the machine's speed."""
    if not base or base is runs:
        return ""
    found = ratios(runs, base, figure)
    return spread(found, figure, ".2f") if found else ""


def ratios(runs: Runs, base: Runs, figure: str) -> Runs:
    """Returns the ratio of a figure in each round that has it for both systems."""
    shared = [number for number in having(runs, figure) if base.get(number, {}).get(figure)]
    return {number: {figure: runs[number][figure] / base[number][figure]} for number in shared}
