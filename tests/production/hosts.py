"""Debian hosts in namespaces, joined by a bridge. The caller must have network and mount namespaces of its own."""

import contextlib
import os
import select
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from harness import processes
from harness.polling import until
from store import Relay

ADDRESSES = {"node-1": "10.0.0.1", "node-2": "10.0.0.2", "node-3": "10.0.0.3", "node-4": "10.0.0.4", "node-5": "10.0.0.6", "s3": "10.0.0.5"}
NAMES = f"127.0.0.1 localhost\n{ADDRESSES['s3']} photos.s3.example.org\n" + "".join(f"{address} {host}.example.org {host}\n" for host, address in ADDRESSES.items())
# The caller's own address on the bridge.
CLIENT_ADDRESS = "10.0.0.100"
ENVIRONMENT = ["PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "DEBIAN_FRONTEND=noninteractive", "AWS_EC2_METADATA_DISABLED=true"]
# Only ends a run that hangs.
COMMAND_TIMEOUT_S = 900


class Network:
    def __init__(self, image: Path, directory: Path, cgroup: Path) -> None:
        self.image, self.directory, self.cgroup = image, directory, cgroup
        # The hosts that have been installed last, by name.
        self.hosts: dict[str, Host] = {}
        # `ip netns` keeps its files there.
        call("mount", "-t", "tmpfs", "tmpfs", "/run")
        ip("link set lo up")
        ip("link add switch type bridge")
        ip(f"address add {CLIENT_ADDRESS}/24 dev switch")
        ip("link set switch up")
        (directory / "names").write_text(NAMES)
        call("mount", "--bind", directory / "names", "/etc/hosts")

    def install(self, name: str) -> "Host":
        """Boots a host with a fresh system and an empty disk."""
        self.hosts[name] = host = self.new_host(name)
        host.boot()
        return host

    def new_host(self, name: str) -> "Host":
        return Host(self, name)

    def print_journals(self) -> None:
        for host in self.hosts.values():
            if host.is_running():
                print(f"--- journal of {host.name}", host.run("journalctl", "--lines=40", "--unit=entangle", "--unit=haproxy", check=False), sep="\n")


class Host:
    def __init__(self, network: Network, name: str) -> None:
        self.network, self.name = network, name
        self.process: processes.Process | None = None
        directory = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=network.directory))
        self.root, self.disk, upper, work = (directory / part for part in ("root", "disk", "upper", "work"))
        for path in (self.root, self.disk, self.disk / "lost+found", upper, work):
            path.mkdir()
        call("mount", "-t", "overlay", "-o", f"lowerdir={network.image},upperdir={upper},workdir={work}", "overlay", self.root)
        self.path("/etc/hosts").write_text(NAMES)
        self.path("/etc/hostname").write_text(f"{name}\n")

    def path(self, path: str) -> Path:
        """Where the caller finds a file of this host. Those below /var/lib/entangle are on `disk` instead."""
        return self.root / path.lstrip("/")

    def bodies(self) -> list[Path]:
        """The files of the large objects that the member stores."""
        return [file for file in (self.disk / "data/vault").rglob("*") if file.is_file() and file.stat().st_size > 2000]

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def plug_in(self) -> None:
        name, address = self.name, ADDRESSES[self.name]
        ip(f"netns add {name}")
        # With a fixed MAC address, no host has to wait until its ARP entry for a replaced one expires.
        ip(f"link add {name} master switch up type veth peer name eth0 address 02:00:00:00:00:0{address[-1]} netns {name}")
        ip(f"-netns {name} address add {address}/24 dev eth0")
        ip(f"-netns {name} link set eth0 up")
        ip(f"-netns {name} link set lo up")

    def boot(self) -> None:
        name = self.name
        self.plug_in()
        self.relay = Relay(Path("/run/netns", name))
        self.cgroup = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=self.network.cgroup))
        self.cgroup.chmod(0o755)
        unshare = ["unshare", "--mount", "--pid", "--uts", "--ipc", "--fork", "--kill-child"]
        script = ["bash", Path(__file__).with_name("boot.sh"), self.root, self.disk, self.cgroup]
        log = self.network.directory / f"{name}.log"
        self.process = process = processes.spawn(log, [*self.in_network(), *unshare, *script])

        def has_booted() -> bool:
            assert process.poll() is None, f"{name} did not boot: {log.read_text()}"
            # Until this socket exists, a command could still see the caller's root file system.
            listens = Path(f"/proc/{process.pid}/root/run/systemd/private").exists()
            return listens and self.run("systemctl", "is-active", "multi-user.target", check=False) == "active"

        until(f"{name} has booted", has_booted, pause_s=0.3)

    def cut_power(self) -> None:
        """The link goes first, so that peers get silence instead of a reset of their connections."""
        assert self.process
        ip(f"link delete {self.name}")
        (self.cgroup / "cgroup.kill").write_text("1")
        self.process.wait()
        self.relay.close()
        ip(f"netns delete {self.name}")

    @contextlib.contextmanager
    def dropping(self, match: str) -> Iterator[None]:
        """A firewall in this host's network namespace drops the incoming packets that an nftables expression matches."""
        call(*self.in_network(), "nft", f"table inet test {{ chain input {{ type filter hook input priority 0; {match} drop; }}; }}")
        yield
        call(*self.in_network(), "nft", "delete table inet test")

    def in_network(self) -> list[str]:
        """The start of a command that runs a program of the caller in this host's network."""
        return ["nsenter", f"--net=/run/netns/{self.name}"]

    def enter(self, directory: str = "/") -> list[str]:
        """The start of a command that runs on this host, as root."""
        assert self.process
        pid = self.process.pid
        namespaces = [f"--target={pid}", "--net", "--mount", "--uts", "--ipc", f"--pid=/proc/{pid}/ns/pid_for_children"]
        return ["nsenter", *namespaces, "env", "--ignore-environment", f"--chdir={directory}", *ENVIRONMENT]

    def run(self, *command: str, directory: str = "/", check: bool = True) -> str:
        return call(*self.enter(directory), *command, check=check)


class Shell:
    """One Bash in a private directory of a host. Like an operator's, it has no options, and continues after a failure."""

    # Commands arrive on descriptor 3, where ssh and apt cannot consume them as their input. The trap only takes note.
    LOOP = """
        exec 3<&0 4>&1 </dev/null >&2
        trap 'failed=$?' ERR
        while IFS= read -r -d '' commands <&3; do failed=0; eval "$commands" 3<&- 4>&-; echo $? $failed >&4; done
    """

    def __init__(self, host: Host, directory: str) -> None:
        self.host, self.directory, self.files = host, directory, host.path(directory)
        self.files.mkdir(mode=0o700, exist_ok=True)
        self.log = host.root.parent / "shell.transcript"
        command = [*host.enter(directory), "bash", "-c", self.LOOP]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, bufsize=0)

    def run(self, commands: str, fails: bool = False) -> str:
        """Prints and returns the output. No command may fail; with `fails`, the last one must."""
        last, failed, output = self.attempt(commands)
        assert last if fails else not failed, f"the last command above exited with {last}, and the last that failed with {failed}"
        return output

    def close(self) -> None:
        """A host cannot finish its shutdown while a shell from outside is open."""
        self.process.communicate()

    def attempt(self, commands: str) -> tuple[int, int, str]:
        """Returns the exit code of the last command, that of the last that failed, and the output."""
        assert self.process.stdin and self.process.stdout
        print(f"{self.host.name}$ {commands.strip()}")
        offset = self.log.stat().st_size
        self.process.stdin.write(commands.encode() + b"\0")
        has_ended = select.select([self.process.stdout], [], [], COMMAND_TIMEOUT_S)[0]
        output = self.log.read_bytes()[offset:].decode(errors="replace").replace("\r\n", "\n")
        print(output, end="")
        assert has_ended, f"the last command above still runs after {COMMAND_TIMEOUT_S} s"
        codes = os.read(self.process.stdout.fileno(), 100).split()
        assert codes, "the commands above closed the operator's shell"
        last, failed = map(int, codes)
        return last, last or failed, output


def ip(arguments: str) -> None:
    call("ip", *arguments.split())


def call(*command: object, check: bool = True) -> str:
    words = list(map(str, command))
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, check=False)
    assert not (check and done.returncode), f"{' '.join(words)} exited with code {done.returncode}: {done.stderr}{done.stdout}"
    return done.stdout.strip()
