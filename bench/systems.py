"""The systems that versus.py measures in one network, each with a node in every region: `start`, `kill`, `stop`, and how to load them."""

import argparse
import contextlib
import json
import subprocess

import wan as regions
from harness import peers, processes
from harness.polling import eventually


def leader_cost(wan, leader):
    """The mean over regions of what a write takes when this one leads: the way to it and back, and from it to its majority."""
    trip = lambda a, b: (wan.matrix[a][b] + wan.matrix[b][a]) / 2
    majority = regions.nearest(trip, leader, wan.regions, len(wan.regions) // 2 + 1)
    return majority + sum(trip(region, leader) for region in wan.regions if region != leader) / len(wan.regions)


def best_leader(wan):
    return min(wan.regions, key=lambda region: leader_cost(wan, region))


def worst_leader(wan):
    return max(wan.regions, key=lambda region: leader_cost(wan, region))


class Dace(regions.Entangle):
    """Entangle: nobody leads. One member may fail, also of five: then the fast quorum is the nearest majority."""

    leader, faults_of_five, leases = None, 1, None

    def __init__(self, wan, binary, folder, options):
        faults = self.faults_of_five if len(wan.regions) == 5 else None
        super().__init__(wan, binary, folder, argparse.Namespace(**{**vars(options), "faults": faults, "leases": self.leases}))


class DaceTwoFaults(Dace):
    """... two of five may fail, as it comes and as with Raft: a fast quorum of four, or an echo quorum of three."""

    faults_of_five = None


class DaceLeases(Dace):
    """... and every region holds the read lease of all keys."""

    leases = "everyone"


class DaceLeasesTuned(DaceLeases):
    """... with the autopilot in its default mode, which tunes the lease term."""

    autopilot = None


class Raft(Dace):
    """Entangle with openraft in place of its own consensus."""

    faults_of_five = None

    def __init__(self, wan, binary, folder, options, choose=best_leader):
        super().__init__(wan, binary, folder, options)
        self.leader = choose(wan)

    def serve(self, name, region, *arguments):
        # Replicas are numbered as they join.
        number = self.wan.regions.index(self.leader) + 1
        super().serve(name, region, *arguments, "--engine", "raft", "--raft-leader", str(number))

    def start(self):
        super().start()
        eventually(f"{self.leader} leads", lambda: self.leads() == self.wan.regions.index(self.leader) + 1, 60)

    def leads(self):
        # While one hands over to the next nobody leads, and nobody is ready.
        with contextlib.suppress(SystemExit):
            return json.loads(self.ask(self.wan.regions[0], "status", "--json"))["status"].get("leader")


class RaftWorst(Raft):
    """... with the leader in the place that is worst for all."""

    def __init__(self, wan, binary, folder, options):
        super().__init__(wan, binary, folder, options, worst_leader)


class Etcd:
    """etcd 3 with the leader in the best place. Its time-outs are as it comes, an election after a second: shorter than its guide to tuning has them for these distances."""

    to_load = ["--api", "etcd", "--endpoint", "http://127.0.0.1:2379"]

    def __init__(self, wan, binary, folder, options):
        self.wan, self.folder, self.options = wan, folder, options
        self.binary, self.leader = binary, best_leader(wan)
        self.environment = processes.environment({"ETCDCTL_API": "3"})
        self.processes, self.launchers = {}, {}

    def start(self):
        members = {region: f"http://{self.wan.address(region)}:2380" for region in self.wan.regions}
        for region in self.wan.regions:
            command = self.launchers.get(region, []) + peers.etcd_command(region, self.folder / region, "http://127.0.0.1:2379", members)
            self.processes[region] = processes.spawn(self.folder / f"{region}.log", self.wan.command(region, command))
        eventually(f"{self.leader} leads", self.lead, 120)

    def control(self, region, *command):
        command = self.wan.command(region, [peers.ETCDCTL, "--endpoints", "http://127.0.0.1:2379", *command])
        return subprocess.run(command, env=self.environment, capture_output=True, text=True, check=True).stdout

    def lead(self):
        """Whether the one that is to lead does; if another one leads, it is asked to hand over."""
        with contextlib.suppress(subprocess.CalledProcessError, KeyError, StopIteration):
            status = {region: json.loads(self.control(region, "endpoint", "status", "-w", "json"))[0]["Status"] for region in self.wan.regions}
            ids = {region: one["header"]["member_id"] for region, one in status.items()}
            leads = next(region for region, member in ids.items() if member == status[region]["leader"])
            if leads == self.leader:
                return True
            self.control(leads, "move-leader", f"{ids[self.leader]:x}")
        return False

    def stop(self):
        processes.stop(*self.processes.values())


SYSTEMS = {"dace": Dace, "dace-f2": DaceTwoFaults, "dace-leases": DaceLeases, "dace-leases-tuned": DaceLeasesTuned, "raft": Raft, "raft-worst": RaftWorst, "etcd": Etcd}
