"""Measures write latency against offered load in three and five regions: Entangle through S3 with default settings, beside etcd.

All regions write new objects of 1 KiB at the same rate, in an open loop. Latency counts from when a write was due, and is the mean
of the regions' percentiles. etcd's leader is in the best region.

The systems alternate. Each round starts a new cluster, and raises the load until the system falls far behind. A system sustains
a load if, in every round, no write fails and it completes at least 95 % of the writes that are due during the measurement.

Writes load-curve.md, load-curve.svg and load-curve.json. It needs an otherwise idle machine, and takes about a quarter of an hour.
"""

import argparse
import dataclasses
import functools
import io
import json
import math
import os
import pathlib
import statistics
import sys
from typing import Any

import systems
import wan
from harness.nodes import default_binary
from harness.peers import ETCD
from support import networks, rounds, suite

ENTANGLE = "Entangle"
NETWORKS = {"gcp3": "Three regions (GCP)", "aws5": "Five regions (AWS)"}
# Writes a second of all regions together.
RATES = [60, 200, 400, 800, 1600, 2400, 3200, 4800]
# Shares of the due writes. A system that completes less than the second gets no higher load in that round.
SUSTAINED_SHARE, OVERLOADED_SHARE = 0.95, 0.8
# A region has enough clients to keep its rate up to this latency.
CLIENT_BUDGET_SECONDS = 0.8
# Text and axes: a grey with enough contrast on both a white and a dark page. The plot has no background.
INK = "#777777"


@dataclasses.dataclass
class Results:
    """All that the table and the plot need."""

    heading: str
    seconds: float
    round_count: int
    rates: list[int]
    # By network and system. A figure is named "RATE NAME", and is absent if the round did not reach that rate.
    runs: dict[str, dict[str, rounds.Runs]]
    missing: list[str]


def main() -> None:
    options = arguments()
    options.out.mkdir(parents=True, exist_ok=True)
    saved = options.out / "load-curve.json"
    if options.redraw:
        results = Results(**json.loads(saved.read_text()))
    else:
        results = measure_all(options)
        saved.write_text(json.dumps(dataclasses.asdict(results), indent=1))
    text = report(results, has_plot=plot(results, options.out / "load-curve.svg"))
    (options.out / "load-curve.md").write_text(text)
    print(text, end="")
    sys.exit("\n".join(results.missing) or None)


def measure_all(options: argparse.Namespace) -> Results:
    networks.require()
    kinds = {ENTANGLE: networks.Defaults, suite.etcd_title(): systems.Etcd}
    results = Results(suite.heading(options, default_binary(), ETCD), options.seconds, options.rounds, sorted(set(options.rates)), {}, [])

    def measure(name: str, network: str) -> rounds.Figures:
        with networks.running(kinds[name], network, options) as system:
            return raise_load(system, results.rates, options.seconds)

    for network in NETWORKS:
        wan.say(f"-- {network}")
        results.runs[network] = rounds.alternate(kinds, options.rounds, functools.partial(measure, network=network), results.missing)
    return results


def raise_load(system: Any, rates: list[int], seconds: float) -> rounds.Figures:
    figures: rounds.Figures = {}
    for rate in rates:
        step = offer(system, rate, seconds)
        figures |= {f"{rate} {name}": value for name, value in step.items()}
        if step["share"] < OVERLOADED_SHARE:
            break
    return figures


def offer(system: Any, rate: int, seconds: float) -> rounds.Figures:
    """Returns the figures of `rounds.regional`, and as `share` the completed writes per due write. Latencies may be absent."""
    os.sync()
    regional_rate = rate / len(system.wan.regions)
    clients = max(128, math.ceil(regional_rate * CLIENT_BUDGET_SECONDS))
    try:
        reports = wan.everywhere(system, "put", size="1KiB", rate=regional_rate, clients=clients, warm_up=2, seconds=seconds, timeout=10)
    except wan.LoadFailed as failure:
        wan.say(f"  {rate} writes a second: {failure}")
        return {"share": 0}
    figures = rounds.regional(reports)
    # The gaps between writes are random, so the number that were due is not exactly the rate times the duration.
    due = sum(report["requests"] for report in reports.values()) + figures["failed"]
    return figures | {"share": figures["per_second"] * seconds / due}


class Point:
    """The rounds of one system at one offered load."""

    def __init__(self, runs: rounds.Runs, rate: int) -> None:
        prefix = f"{rate} "
        steps = {number: {name.removeprefix(prefix): value for name, value in run.items() if name.startswith(prefix)} for number, run in runs.items()}
        self.was_offered = any(steps.values())
        self.measured = {number: step for number, step in steps.items() if "p50_ms" in step}
        self.sustained_rounds = sum(step["share"] >= SUSTAINED_SHARE and not step["failed"] for step in self.measured.values())
        self.round_count = len(runs)
        self.is_sustained = self.sustained_rounds == self.round_count

    def latency(self, summary: Any) -> float:
        """Summarises the rounds' median latencies. Returns NaN, which interrupts a line, for a load that was not sustained."""
        return summary(step["p50_ms"] for step in self.measured.values()) if self.is_sustained else math.nan

    def cells(self) -> list[str]:
        if self.is_sustained:
            return [rounds.spread(self.measured, "p50_ms"), rounds.median(self.measured, "p99_ms")]
        if not self.was_offered:
            return ["not offered", ""]
        text = f"not sustained in {self.round_count - self.sustained_rounds} of {self.round_count} rounds"
        if self.measured:
            text += f": {rounds.median(self.measured, 'per_second')} a second, {rounds.total(self.measured, 'failed')} failed"
        return [text, ""]


def report(results: Results, has_plot: bool) -> str:
    out = io.StringIO()
    print(f"# Write latency against offered load\n\n{results.heading}", file=out)
    print(f"Medians and ranges of {results.round_count} rounds of {results.seconds:g} s. Latencies are means of the regions. Ratios are per round.", file=out)
    print(f"A load is sustained if, in every round, no write fails and at least {100 * SUSTAINED_SHARE:.0f} % of the due writes complete in that time.\n", file=out)
    if has_plot:
        print("![Write latency against offered load in three and five regions](load-curve.svg)\n", file=out)
    for network, found in results.runs.items():
        rows = []
        for rate in results.rates:
            points = [Point(runs, rate) for runs in found.values()]
            is_comparable = len(points) == 2 and all(point.is_sustained for point in points)
            ratio = rounds.ratio(points[0].measured, points[1].measured, "p50_ms") if is_comparable else ""
            if any(point.was_offered for point in points):
                rows.append([f"{rate:,}", *(cell for point in points for cell in point.cells()), ratio])
        columns = [f"{name}: {percentile}, ms" for name in found for percentile in ("median", "p99")]
        wan.table(out, [f"{NETWORKS[network]}: writes a second", *columns, "Ratio of the medians"], rows)
    for failure in results.missing:
        print(f"{failure}\n", file=out)
    return out.getvalue()


def plot(results: Results, path: pathlib.Path) -> bool:
    """Draws a panel for each network. Returns False if matplotlib is missing."""
    try:
        import plots
    except ImportError:
        wan.say("no plot: matplotlib is missing")
        return False
    theme = dict.fromkeys(["text.color", "axes.labelcolor", "axes.edgecolor", "xtick.color", "ytick.color", "grid.color"], INK)
    # The salt keeps the element IDs the same from one drawing to the next.
    with plots.pyplot.rc_context(theme | {"svg.hashsalt": path.name}):
        figure, axes = plots.panels(len(results.runs))
        figure.set_size_inches(9, 4)
        for axis, (network, found) in zip(axes, results.runs.items(), strict=True):
            for lane, (name, runs) in enumerate(found.items()):
                style = plots.style("dace" if name == ENTANGLE else "etcd") | {"label": name, "marker": "o" if name == ENTANGLE else "s"}
                draw_system(axis, runs, results.rates, style, lane)
            axis.set(title=NETWORKS[network], xlabel="Offered writes a second, all regions (log scale)", xscale="log")
            axis.set_xlim(results.rates[0] / 1.25, results.rates[-1] * 1.25)
            axis.set_xticks(results.rates, [f"{rate:,}" for rate in results.rates], rotation=45, ha="right", rotation_mode="anchor")
            axis.minorticks_off()
            axis.grid(alpha=0.2)
        # The marks of loads that were not sustained are above the last tick, so that nobody reads a latency from them.
        top = axes[0].get_ylim()[1]
        axes[0].set(ylabel="Median write latency, ms", ylim=(0, 1.25 * top))
        axes[0].set_yticks([tick for tick in axes[0].get_yticks() if 0 <= tick <= 1.05 * top])
        axes[0].plot([], [], "x", color=INK, markeredgewidth=2, label="load not sustained (no latency shown)")
        axes[0].fill_between([], [], color=INK, alpha=0.25, linewidth=0, label="range of the rounds")
        figure.legend(*axes[0].get_legend_handles_labels(), loc="outside lower center", ncols=4, frameon=False)
        figure.savefig(path, transparent=True, metadata={"Date": None})
    return True


def draw_system(axis: Any, runs: rounds.Runs, rates: list[int], style: dict[str, Any], lane: int) -> None:
    """Draws a line through the sustained loads, and marks the other loads in a row of their own at the top of the panel."""
    points = [Point(runs, rate) for rate in rates]
    lowest, median, highest = ([point.latency(summary) for point in points] for summary in (min, statistics.median, max))
    axis.plot(rates, median, markersize=4, **style)
    axis.fill_between(rates, lowest, highest, color=style["color"], alpha=0.25, linewidth=0)
    unsustained = [rate for rate, point in zip(rates, points, strict=True) if point.was_offered and not point.is_sustained]
    heights = [0.96 - 0.06 * lane] * len(unsustained)
    axis.plot(unsustained, heights, "x", color=style["color"], markeredgewidth=2, transform=axis.get_xaxis_transform())


def arguments() -> argparse.Namespace:
    parser = suite.parser(__doc__, rounds=3, seconds=4)
    parser.add_argument("--rates", type=int, nargs="+", default=RATES, metavar="N", help="writes a second of all regions together; default: %(default)s")
    parser.add_argument("--out", type=suite.absolute, metavar="DIR", default="bench-results", help="where the files go; default: %(default)s")
    parser.add_argument("--redraw", action="store_true", help="measure nothing; make the table and the plot from load-curve.json in --out")
    options = parser.parse_args()
    if min(options.rates) < 1:
        parser.error("--rates must be positive")
    return options


if __name__ == "__main__":
    main()
