"""Every write is flushed before it is answered: what the kernel was asked for by a node under load, in order, tells.

    PYTHONPATH=tests python3 tests/ledger/flush.py path/to/entangle

Needs strace, and to be allowed to use it; ends with 77 where it is not.
"""

import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile

from harness.nodes import Program

# Who answers, what a journal is written with, and what makes it durable.
CALLS = "read,readv,recvfrom,recvmsg,write,writev,sendto,sendmsg,pwrite64,fdatasync,fsync"
JOURNAL = re.compile(r"/journal/segment-\d+>")
# The key stands in the request, and in the command in the journal.
REQUEST = re.compile(r"PUT /[^/ ]+/([^ ?]+) HTTP/1.1")
LINE = re.compile(r"(\d+) +(?:<\.\.\. )?(\w+)(.*)")


def events(trace):
    """What matters of a trace, in order: requests, answers, and writes and flushes of the journal with their ends."""
    begun = {}
    for line in trace:
        if not (found := LINE.match(line)):
            continue
        thread, call, rest = found.groups()
        if "resumed>" in rest:
            rest = begun.pop(thread, "") + rest
        elif rest.endswith("<unfinished ...>"):
            begun[thread] = rest
            if call in ("fdatasync", "fsync") and JOURNAL.search(rest):
                yield "flush begins", thread
            # What is sent is on its way.
            elif "HTTP/1.1 200" in rest:
                yield "answer", None
            continue
        elif call in ("fdatasync", "fsync") and JOURNAL.search(rest):
            yield "flush begins", thread
        if call in ("fdatasync", "fsync") and JOURNAL.search(rest):
            yield ("flushed" if rest.rstrip().endswith("= 0") else "not flushed"), thread
        elif call == "pwrite64" and JOURNAL.search(rest):
            yield "written", rest
        elif (asked := REQUEST.search(rest)) and call in ("read", "readv", "recvfrom", "recvmsg"):
            yield "request", asked.group(1)
        elif "HTTP/1.1 200" in rest and "resumed>" not in rest:
            yield "answer", None


def judge(trace):
    """How many writes of a single client were answered; raises where one was not flushed first."""
    answered, stage, key, covers = 0, None, None, {}
    for event, what in events(trace):
        if event == "request":
            stage, key = "asked", what
        elif event == "written" and stage and key in what:
            stage = "written"
        elif event == "flush begins":
            # One that began before the command was written does not count for it.
            covers[what] = stage == "written"
        elif event == "flushed" and covers.pop(what, False) and stage == "written":
            stage = "durable"
        elif event == "answer" and stage:
            if stage != "durable":
                raise SystemExit(f"write {answered + 1} was answered when it was only {stage}")
            answered, stage = answered + 1, None
    return answered


def try_judge():
    """A judge that calls everything good is none."""
    file = "7</d/journal/segment-0000000000000001>"
    request, write = '1 recvfrom(9, "PUT /b/key HTTP/1.1", 99) = 19', f'2 pwrite64({file}, "a key", 512, 0) = 512'
    flush, answer = f"2 fdatasync({file}) = 0", '1 sendto(9, "HTTP/1.1 200 OK", 15) = 15'
    split = [f"2 fdatasync({file} <unfinished ...>", "2 <... fdatasync resumed>) = 0"]
    assert judge([request, write, flush, answer]) == 1
    assert judge([request, write, *split, answer]) == 1
    early = [[request, write, answer, flush], [request, flush, write, answer], [request, write, split[0], answer, split[1]]]
    other = write.replace("key", "head of the ledger")
    assert judge([request, write, flush, other, answer]) == 1
    early.append([request, other, flush, write, answer])
    for trace in [*early, [request, split[0], write, split[1], answer], [request, answer]]:
        try:
            judge(trace)
        except SystemExit:
            continue
        raise AssertionError(f"not noticed: {trace}")


def main():
    try_judge()
    binary = pathlib.Path(sys.argv[1]).resolve()
    if not shutil.which("strace") or subprocess.run(["strace", "-o", "/dev/null", "true"], capture_output=True, check=False).returncode:
        print("there is no strace here, or it may not be used", file=sys.stderr)
        sys.exit(77)
    # A build with test hooks can be told to answer early (docs/internals/testing.md): that has to be noticed.
    hooks = {name: value for name, value in os.environ.items() if name == "ENTANGLE_FAULTS"}
    with tempfile.TemporaryDirectory(prefix="entangle-flush-") as folder:
        trace = pathlib.Path(folder) / "trace"
        program = Program(pathlib.Path(folder), binary, **hooks)
        program.wrapper = ["strace", "-f", "-y", "-s", "4096", "-e", f"trace={CALLS}", "-o", trace]
        with program.node("data", "--log", "off", start_new_session=True) as node:
            try:
                program.run("bench", "--endpoint", node.account.url, "--clients", "1", "--seconds", "2", "--op", "put", "--size", "100B")
            finally:
                os.killpg(node.process.pid, signal.SIGTERM)
                node.process.wait(60)
        with open(trace, errors="replace") as lines:
            answered = judge(line.rstrip("\n") for line in lines)
    if answered < 20:
        raise SystemExit(f"only {answered} writes were seen: that shows nothing")
    print(f"{answered} writes were each written to the journal, flushed, and only then answered")


if __name__ == "__main__":
    main()
