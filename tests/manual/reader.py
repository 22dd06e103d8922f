"""Follows one page of the manual, or a part of one: runs its blocks in order, and compares their output with the samples."""

import os
import re
import subprocess
import time

import blocks
from harness import polling, processes
from machines import PATIENCE_S, Machines

OPERATOR = "operator"
END_OF_BLOCK = "end-of-block"
HOST = re.compile(r"# On (node-\d)")
# The test carries out these lines itself, because its hosts have neither systemd nor packages.
SERVICE = re.compile(r"^(systemctl [a-z -]+ entangle|dpkg --install .*)\n", re.MULTILINE)
PRELUDE = """
entangle() { "$BUILD" "$@"; }
runuser() { shift 3; "$@"; }
journalctl() { tail -n "${@: -1}" "$LOG"; }
"""


class Reader:
    def __init__(self, page: str, part: list[blocks.Block], machines: Machines) -> None:
        self.page, self.machines, self.blocks = page, machines, part
        self.position = 0
        # Values for the page's placeholders, such as TOKEN.
        self.values: dict[str, str] = {}
        # What the page tells the reader to export.
        self.variables: dict[str, str] = {}
        self.differences: list[str] = []

    def run(self, text: str, code: int = 0, shows: str = "", wait: bool = False) -> str:
        """Runs all blocks up to the next that contains `text`, which must exit with `code` and print `shows`.

        With `wait`, that block is repeated until it does, as by a reader who waits for a state.
        """
        block = self._advance(text)
        deadline = time.monotonic() + (PATIENCE_S if wait else 0)
        while True:
            exited, output = self._execute(block.commands)
            expected = exited == code and shows in output
            if (expected and not block.missing_from(output)) or time.monotonic() > deadline:
                break
            time.sleep(2)
        assert expected, f"{self.page}:{block.line}: expected exit code {code} and {shows!r}, got {exited}:\n{block.commands}{output}"
        return self._compare(output)

    def launch(self, text: str, shows: str) -> None:
        """Like `run`, for a block that keeps running in a terminal of its own. It ends with the test's namespace."""
        block = self._advance(text)
        log = self.machines.directory / f"line-{block.line}.log"
        script = PRELUDE + self._substitute(block.commands, OPERATOR)
        processes.spawn(log, ["bash", "-ec", script], {"BUILD": str(self.machines.binary), "ENTANGLE_LOG": "error"})
        polling.until(f"{self.page}:{block.line} prints {shows!r}", lambda: shows in log.read_text())
        self._compare(self._restore(log.read_text(), OPERATOR))

    def run_in_one_shell(self) -> None:
        """Runs all blocks at once, for blocks that share functions and background jobs."""
        directory = self.machines.directory
        (directory / "bin").mkdir()
        (directory / "bin/entangle").symlink_to(self.machines.binary)
        script = "".join(f"{block.commands}[ $? = 0 ] || exit 1\necho {END_OF_BLOCK}\n" for block in self.blocks)
        variables = {"PATH": f"{directory}/bin:{os.environ['PATH']}", "HOME": str(directory)}
        shell = processes.spawn(directory / "shell.log", ["bash", "-c", script], variables)
        code = shell.wait(3 * PATIENCE_S)
        *outputs, rest = (directory / "shell.log").read_text().split(f"{END_OF_BLOCK}\n")
        for output in outputs:
            self._compare(self._restore(output, OPERATOR))
        assert code == 0, f"{self.page}:{self.blocks[self.position].line}: the block failed:\n{rest}"

    def finish(self) -> None:
        """Runs the remaining blocks."""
        while self.position < len(self.blocks):
            self.run("")

    def _advance(self, text: str) -> blocks.Block:
        assert any(text in block.commands for block in self.blocks[self.position :]), f"{self.page} has no further block with {text!r}"
        while text not in self.blocks[self.position].commands:
            self.run("")
        return self.blocks[self.position]

    def _compare(self, output: str) -> str:
        block = self.blocks[self.position]
        print(f"$ {block.commands}{output}", flush=True)
        if block.sample == "" and os.environ.get("UPDATE_EXPECT"):
            blocks.fill_sample(self.page, block.number, output)
        elif block.sample == "":
            self.differences.append(f"{self.page}:{block.line}: the sample is empty; UPDATE_EXPECT=1 fills it")
        self.differences += [f"{self.page}:{block.line}: not printed: {line}" for line in block.missing_from(output)]
        self.position += 1
        return output

    def _execute(self, commands: str) -> tuple[int, str]:
        host = match[1] if (match := HOST.match(commands)) else OPERATOR
        code, output = 0, ""
        for number, part in enumerate(SERVICE.split(commands)):
            if number % 2:
                self._service(host, part.split())
                continue
            done = subprocess.run(
                ["bash", "-e", "-o", "pipefail", "-c", PRELUDE + self._substitute(part, host)],
                cwd=self.machines.directory,
                env=self._environment(host),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                timeout=3 * PATIENCE_S,
                check=False,
            )
            # A terminal shows only what follows the last carriage return of a line.
            code, output = done.returncode, output + re.sub(r".*\r(?!\n)", "", done.stdout.decode()).replace("\r", "")
            if code:
                break
        return code, self._restore(output, host)

    def _service(self, host: str, words: list[str]) -> None:
        machines = self.machines
        if words[0] == "dpkg":
            machines.builds[host] = machines.packages[words[-1]]
            return
        action = " ".join(words[1:-1])
        assert action in ("start", "stop", "restart", "enable --now"), words
        if action in ("stop", "restart") and host in machines.processes:
            processes.stop(machines.processes.pop(host))
        if action != "stop" and host not in machines.processes:
            machines.start(host)

    def _environment(self, host: str) -> dict[str, str]:
        machines = self.machines
        if host != OPERATOR:
            return processes.environment({"BUILD": str(machines.builds[host]), "LOG": f"{host}.log"})
        # The node that has run longest stands in for the load balancer. Without one, the page starts a node with the defaults.
        url, keys = (machines.url(machines.first), "keys") if machines.processes else ("http://127.0.0.1:9000", "entangle-data-keys")
        aws = {"AWS_ENDPOINT_URL": url, "AWS_SHARED_CREDENTIALS_FILE": f"{keys}/credentials", "AWS_REGION": "us-east-1"}
        return processes.environment(self.variables | aws | {"ENTANGLE_ENDPOINT": url, "ENTANGLE_KEYS": keys, "BUILD": str(machines.binary), "HOME": str(machines.directory)})

    def _substitute(self, commands: str, host: str) -> str:
        for written, real in (self.machines.substitutions(host) | self.values).items():
            commands = commands.replace(written, real)
        return commands

    def _restore(self, output: str, host: str) -> str:
        for written, real in self.machines.substitutions(host).items():
            output = output.replace(real, written)
        directory = str(self.machines.directory)
        return re.sub(re.escape(directory) + r"/hosts/[^/]+", "", output).replace(directory, "/home/admin")
