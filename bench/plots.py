"""Draws what versus.py has measured: reads versus.json of a folder and writes SVG files beside it. `python3 bench/plots.py FOLDER` does it again."""

import json
import pathlib
import sys

import matplotlib

matplotlib.use("svg")
matplotlib.rcParams["svg.fonttype"] = "none"
import matplotlib.pyplot as pyplot  # noqa: E402

# Each system has one colour in all pictures; told apart without colours, too.
STYLES = {
    "dace": ("#0072b2", "-"),
    "dace-leases": ("#56b4e9", "--"),
    "dace-f2": ("#000000", (0, (3, 1, 1, 1, 1, 1))),
    "raft": ("#009e73", (0, (5, 1))),
    "raft-worst": ("#cc79a7", (0, (1, 1))),
    "etcd": ("#d55e00", "-."),
}
LIMIT = {"color": "#888888", "linewidth": 1, "linestyle": ":"}


def style(system):
    colour, line = STYLES.get(system, ("#000000", "-"))
    return {"color": colour, "linestyle": line, "linewidth": 1.6, "label": system}


def panels(count):
    figure, axes = pyplot.subplots(1, count, figsize=(3.2 * count, 3), sharey=True, squeeze=False, layout="constrained")
    for axis in axes[0]:
        axis.spines[["top", "right"]].set_visible(False)
    return figure, axes[0]


def latency(result):
    """For each region the share of writes that took no longer than so."""
    places = list(result["limits"])
    figure, axes = panels(len(places))
    for axis, place in zip(axes, places, strict=True):
        for system, one in result["systems"].items():
            took = one["loads"]["writes"][place]["took_us"]
            axis.plot([us / 1000 for us in took], [100 * (rank + 1) / len(took) for rank in range(len(took))], **style(system))
        axis.axvline(result["limits"][place]["limit_ms"], **LIMIT, label="limit")
        axis.set(title=place, xlabel="ms", xlim=(0, None), ylim=(0, 100))
    axes[0].set_ylabel("% of writes")
    axes[-1].legend(frameon=False, loc="lower right")
    return figure


def throughput(result):
    """What a write takes, against how many there are."""
    figure, axes = panels(2)
    for axis, name in zip(axes, ["p50_ms", "p99_ms"], strict=True):
        for system, one in result["systems"].items():
            steps = one["loads"]["sweep"]
            axis.plot([step["per_second"] for step in steps], [step[name] for step in steps], marker="o", markersize=3, **style(system))
        axis.set(title=name[:3], xlabel="writes a second, all regions", xscale="log", yscale="log")
    axes[0].set_ylabel("ms, mean of regions")
    axes[-1].legend(frameon=False)
    return figure


def kill(result):
    """Answers in each region before and after a node is killed."""
    systems = result["systems"]
    figure, axes = panels(len(systems))
    for axis, (system, one) in zip(axes, systems.items(), strict=True):
        killed = one["loads"]["kill"][0]
        seconds = killed["step_ms"] / 1000
        for place, answers in killed["answers"].items():
            axis.step([step * seconds for step in range(len(answers))], answers, where="post", linewidth=1, label=place)
        axis.set(title=f"{system}: {killed['victim']} is killed", xlabel="s", ylim=(0, None))
        axis.title.set_fontsize(9)
        axis.legend(frameon=False, fontsize=7)
    axes[0].set_ylabel(f"writes answered in {killed['step_ms']} ms")
    return figure


DRAWN = {"latency": ("writes", latency), "throughput": ("sweep", throughput), "kill": ("kill", kill)}


def draw_all(folder):
    for result in json.loads((folder / "versus.json").read_text())["results"]:
        for name, (load, draw) in DRAWN.items():
            if systems := {system: one for system, one in result["systems"].items() if load in one["loads"]}:
                figure = draw({**result, "systems": systems})
                file = folder / f"{result['set']}-{name}.svg"
                figure.savefig(file, metadata={"Date": None})
                pyplot.close(figure)
                print(file, file=sys.stderr)


if __name__ == "__main__":
    draw_all(pathlib.Path(sys.argv[1]))
