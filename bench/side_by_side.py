"""Measures several systems at the same time, each in an emulated network of its own. Only for loads that leave the CPU mostly idle."""

import argparse
import concurrent.futures
import pathlib
import tempfile
from collections.abc import Callable
from typing import Any

import wan

Measure = Callable[[Any, argparse.Namespace], Any]


def run(systems: dict[str, Any], measure: Measure, options: argparse.Namespace, missing: list[str]) -> dict[str, Any]:
    """Returns the result of `measure` for each system, and adds those that failed to `missing`."""
    try:
        wan.needs(options.wan)
    except wan.Unmet as unmet:
        raise SystemExit(str(unmet)) from None
    results = {}
    # Processes, because a network is named after the process that creates it.
    with concurrent.futures.ProcessPoolExecutor(len(systems)) as pool:
        running = {name: pool.submit(run_one, system, measure, options) for name, system in systems.items()}
        for name, result in running.items():
            with wan.noting_failure(name, missing):
                results[name] = result.result()
    return results


def run_one(system: Any, measure: Measure, options: argparse.Namespace) -> Any:
    matrix, regions = wan.SETS[options.set]
    with tempfile.TemporaryDirectory(prefix="entangle-wan-", dir=wan.FOLDER) as directory:
        folder = pathlib.Path(directory)
        with wan.Wan(options.wan, wan.matrix(matrix), regions, folder) as network:
            return wan.measured(system(network, options.binaries.resolve(), folder, options), folder, lambda up: measure(up, options))
