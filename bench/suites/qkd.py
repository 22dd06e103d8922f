"""Measures the write throughput of three local nodes with and without QKD keys on their links."""

import argparse
import json
import statistics
from typing import Any

import saturation
from harness import processes
from harness.nodes import default_binary
from harness.polling import eventually
from harness.ports import free_port
from support import rounds, suite


class WithQkd(saturation.Dace):
    """Every link is encrypted a second time, with keys from a simulated key server."""

    def start(self) -> None:
        self.keys = self.folder / "kme"
        self.kme_port = free_port()
        names = ",".join(f"n{at}" for at in range(self.nodes))
        command: list[Any] = [default_binary(), "kme", "--simulate", "--sae", names, "--dir", self.keys]
        self.kme = processes.spawn(self.folder / "kme.log", [*command, "--listen", f"127.0.0.1:{self.kme_port}"])
        eventually("the key server has made its certificates", (self.keys / f"sae-n{self.nodes - 1}.key").exists)
        super().start()
        eventually("every link has a key", self.has_keys)

    def flags(self, at: int) -> list[object]:
        flags = ["--qkd-policy", "prefer", "--qkd-url", f"https://127.0.0.1:{self.kme_port}", "--qkd-ca", self.keys / "ca.crt"]
        return [*flags, "--qkd-cert", self.keys / f"sae-n{at}.crt", "--qkd-key", self.keys / f"sae-n{at}.key"]

    def has_keys(self) -> bool:
        statuses = [json.loads(self.ask("status", "--json", "--endpoint", f"http://127.0.0.1:{port}")) for port in self.ports[: self.nodes]]
        states = [(peer["qkd"] or {}).get("state") for status in statuses for peer in status["status"]["mesh"]["peers"]]
        return states == ["simulated"] * (self.nodes * (self.nodes - 1))

    def __exit__(self, *error: object) -> None:
        super().__exit__(*error)
        processes.stop(self.kme)


def writes_per_second(system: Any, options: argparse.Namespace) -> float:
    with rounds.local_cluster(system, saturation.NODES, options.folder) as store:
        return saturation.load(store, "native", "put", options)["per_second"]


def main() -> None:
    parser = suite.parser(__doc__, rounds=5, seconds=4)
    parser.add_argument("--clients", type=int, default=256)
    options = parser.parse_args()
    ratios = []
    for number in range(options.rounds):
        turns = [saturation.Dace, WithQkd][:: -1 if number % 2 else 1]
        rates = {system: writes_per_second(system, options) for system in turns}
        ratios.append(rates[WithQkd] / rates[saturation.Dace])
        print(f"{rates[saturation.Dace]:,.0f} writes a second without QKD, {rates[WithQkd]:,.0f} with")
    print(f"With QKD: {statistics.median(ratios):.2f} times the throughput ({min(ratios):.2f} to {max(ratios):.2f})")


if __name__ == "__main__":
    main()
