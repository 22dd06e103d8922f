"""Hosts with a narrow link to the other members, disks of a fixed size, and counters of what their nodes transfer."""

import contextlib
import fcntl
import json
import os
import stat
import struct
import tempfile
import threading
import time
from pathlib import Path
from typing import NamedTuple

from hosts import ADDRESSES, Host, Network, call

# EXT4_IOC_SHUTDOWN, and its flag for a stop without any flush.
SHUT_DOWN, WITHOUT_FLUSH = 0x8004587D, 2
SAMPLE_S = 0.5


class Work(NamedTuple):
    """Bytes, summed over all members. Reads from the page cache count too."""

    sent: int
    read: int
    written: int

    def since(self, earlier: "Work") -> "Work":
        return Work(*(now - then for now, then in zip(self, earlier, strict=True)))


class Sites(Network):
    def __init__(self, image: Path, directory: Path, cgroup: Path, uplink: str) -> None:
        super().__init__(image, directory, cgroup)
        self.uplink = uplink
        self.sent_before_boots = 0
        # The last counters of every process that has been a node.
        self._files: dict[int, tuple[int, int]] = {}
        threading.Thread(target=self._keep_sampling, daemon=True).start()

    def new_host(self, name: str) -> Host:
        return Site(self, name) if name.startswith("node-") else Host(self, name)

    def running(self) -> list["Site"]:
        return [host for host in list(self.hosts.values()) if isinstance(host, Site) and host.is_running()]

    def work(self) -> Work:
        self._sample()
        read, written = (sum(column) for column in zip((0, 0), *list(self._files.values()), strict=True))
        return Work(self.sent_before_boots + sum(site.sent() for site in self.running()), read, written)

    def _keep_sampling(self) -> None:
        while True:
            self._sample()
            time.sleep(SAMPLE_S)

    def _sample(self) -> None:
        for site in self.running():
            with contextlib.suppress(OSError):
                # A node's counters include those of its children once they have exited.
                if processes := (site.cgroup / "system.slice/entangle.service/cgroup.procs").read_text().split():
                    node = min(map(int, processes))
                    counters = dict(line.split(": ") for line in Path(f"/proc/{node}/io").read_text().splitlines())
                    self._files[node] = int(counters["rchar"]), int(counters["wchar"])


class Site(Host):
    """A member's host. Its traffic to the other members shares one uplink; clients and the other store are not limited."""

    def __init__(self, network: Sites, name: str) -> None:
        super().__init__(network, name)
        self.disks: dict[str, Disk] = {}

    def plug_in(self) -> None:
        super().plug_in()
        self._tc("qdisc add dev eth0 root handle 1: htb")
        self._tc(f"class add dev eth0 parent 1: classid 1:1 htb rate {self.network.uplink} quantum 60000")
        self._tc(f"qdisc add dev eth0 parent 1:1 tbf rate {self.network.uplink} burst 128k latency 50ms")
        for name, address in ADDRESSES.items():
            if name.startswith("node-"):
                self._tc(f"filter add dev eth0 parent 1: protocol ip u32 match ip dst {address} flowid 1:1")

    def sent(self) -> int:
        """Bytes to the other members since the last boot."""
        (queue,) = (queue for queue in json.loads(self._tc("-statistics -json qdisc show dev eth0")) if queue["kind"] == "tbf")
        return queue["bytes"]

    def cut_power(self) -> None:
        self.network.sent_before_boots += self.sent()
        super().cut_power()

    def discard(self) -> None:
        """Frees the space of a host that is lost for good."""
        for disk in self.disks.values():
            disk.discard()
        call("find", self.disk, "-mindepth", "1", "-delete")

    def mount_new_disk(self, path: str, size: int) -> None:
        """Mounts an empty file system now and at every boot, in place of the one that was at `path`."""
        device = f"/srv/{Path(path).name}.device"
        if old := self.disks.get(path):
            self.run("umount", path)
            self.run("rm", device)
            old.discard()
        else:
            self.run("sh", "-c", f"mkdir -p {path} && echo '{device} {path} ext4 discard,noinit_itable 0 0' >> /etc/fstab")
        self.disks[path] = disk = Disk(self.root.parent, size)
        os.mknod(self.seen(device), stat.S_IFBLK | 0o600, disk.number)
        self.run("mount", path)

    def break_disk(self, path: str) -> None:
        """From now on, the file system fails every read and write with an IO error."""
        directory = os.open(self.seen(path), os.O_RDONLY)
        fcntl.ioctl(directory, SHUT_DOWN, struct.pack("I", WITHOUT_FLUSH))
        os.close(directory)

    def used_by_disks(self) -> int:
        return sum((usage.f_blocks - usage.f_bfree) * usage.f_frsize for usage in (os.statvfs(self.seen(path)) for path in self.disks))

    def seen(self, path: str) -> str:
        """Like `path`, but includes what the running host has mounted."""
        return f"/proc/{self.process.pid}/root{path}"

    def _tc(self, arguments: str) -> str:
        return call("tc", "-netns", self.name, *arguments.split())


class Disk:
    """A loop device with ext4. The kernel frees it when it is unmounted and this process has closed it, even after a crash of the test."""

    def __init__(self, directory: Path, size: int) -> None:
        with tempfile.NamedTemporaryFile(dir=directory) as image:
            image.truncate(size)
            call("mkfs.ext4", "-q", "-m", "0", "-J", "size=8", "-E", "lazy_itable_init,lazy_journal_init", image.name)
            device = call("losetup", "--find", "--show", image.name)
        self._handle = os.open(device, os.O_RDONLY)
        self.number = os.fstat(self._handle).st_rdev
        call("losetup", "--detach", device)

    def discard(self) -> None:
        os.close(self._handle)
