"""Measures the write throughput of three local nodes with and without QKD keys on their links. Called by qkd.sh."""

import argparse
import json
import pathlib
import statistics
import subprocess
import tempfile
from typing import Any

import peers
import saturation
import wan


class WithQkd(saturation.Dace):
    """Every link is encrypted a second time, with keys from a simulated key server."""

    def start(self) -> None:
        self.keys = self.folder / "kme"
        self.kme_port = next(port for port in peers.free_ports(len(self.ports)) if port not in self.ports)
        names = ",".join(f"n{at}" for at in range(self.nodes))
        command: list[Any] = [peers.BINARIES / "entangle", "kme", "--simulate", "--sae", names, "--dir", self.keys]
        self.kme = subprocess.Popen([*command, "--listen", f"127.0.0.1:{self.kme_port}"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        peers.until("the key server has made its certificates", (self.keys / f"sae-n{self.nodes - 1}.key").exists)
        super().start()
        peers.until("every link has a key", self.has_keys)

    def run(self, at: int, command: list[Any], **variables: str) -> None:
        flags = ["--qkd-policy", "prefer", "--qkd-url", f"https://127.0.0.1:{self.kme_port}", "--qkd-ca", self.keys / "ca.crt"]
        flags += ["--qkd-cert", self.keys / f"sae-n{at}.crt", "--qkd-key", self.keys / f"sae-n{at}.key"]
        super().run(at, [*command, *flags], **variables)

    def has_keys(self) -> bool:
        statuses = [json.loads(self.ask("status", "--json", "--endpoint", f"http://127.0.0.1:{port}")) for port in self.ports[: self.nodes]]
        states = [(peer["qkd"] or {}).get("state") for status in statuses for peer in status["status"]["mesh"]["peers"]]
        return states == ["simulated"] * (self.nodes * (self.nodes - 1))

    def __exit__(self, *error: object) -> None:
        super().__exit__(*error)
        self.kme.terminate()
        self.kme.wait()


def writes_per_second(system: Any, options: argparse.Namespace) -> float:
    with tempfile.TemporaryDirectory(dir=wan.FOLDER) as folder, system(pathlib.Path(folder), saturation.NODES) as store:
        return saturation.load(store, "native", "put", options)["per_second"]


def main() -> None:
    parser = argparse.ArgumentParser(prog="bench/qkd.sh", description=__doc__)
    parser.add_argument("binaries", type=pathlib.Path, help=argparse.SUPPRESS)
    parser.add_argument("--clients", type=int, default=256)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=4, help="of each measurement")
    options = parser.parse_args()
    peers.BINARIES = options.binaries.resolve()
    ratios = []
    for number in range(options.rounds):
        turns = [saturation.Dace, WithQkd][:: -1 if number % 2 else 1]
        rates = {system: writes_per_second(system, options) for system in turns}
        ratios.append(rates[WithQkd] / rates[saturation.Dace])
        print(f"{rates[saturation.Dace]:,.0f} writes a second without QKD, {rates[WithQkd]:,.0f} with")
    print(f"With QKD: {statistics.median(ratios):.2f} times the throughput ({min(ratios):.2f} to {max(ratios):.2f})")


if __name__ == "__main__":
    main()
