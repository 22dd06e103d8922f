"""Runs nodes under callgrind, which counts nothing until `control` turns it on."""

import ctypes
import platform
import struct
import subprocess
from pathlib import Path

from harness import nodes


def program(work: Path, *flags: str, **variables: str) -> nodes.Program:
    """The counts go to files in `work` whose names begin with `counted`."""
    hide_auxiliary_vector()
    # Without this setting, the program may restart itself outside valgrind.
    counted = nodes.Program(work, MIMALLOC_ALLOW_THP="0")
    counted.variables |= variables
    # Without fair scheduling, a polling thread of the storage engine can starve the thread that it waits for.
    counted.wrapper = ["valgrind", "-q", "--fair-sched=try", "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={work}/counted", *flags]
    return counted


def control(server: nodes.Server, command: str) -> None:
    subprocess.run(["callgrind_control", command, str(server.process.pid)], capture_output=True, check=True)


def hide_auxiliary_vector() -> None:
    """Makes prctl(PR_GET_AUXV) fail in this process and its children, as it does before Linux 6.4.

    Otherwise rustix finds the vDSO that valgrind has unmapped, and the node crashes when it reads the clock.
    """
    prctl_number = {"x86_64": 157, "aarch64": 167}[platform.machine()]
    load, jump_if_equal, finish = 0x20, 0x15, 0x06
    steps = [
        (load, 0, 0, 0),  # the number of the system call
        (jump_if_equal, 0, 3, prctl_number),
        (load, 0, 0, 16),  # its first argument
        (jump_if_equal, 0, 1, 0x41555856),  # PR_GET_AUXV
        (finish, 0, 0, 0x50000 | 22),  # EINVAL
        (finish, 0, 0, 0x7FFF0000),  # allow
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    prctl, zero = ctypes.CDLL(None, use_errno=True).prctl, ctypes.c_ulong(0)
    no_new_privileges, set_seccomp, filter_mode = 38, 22, ctypes.c_ulong(2)
    if prctl(no_new_privileges, ctypes.c_ulong(1), zero, zero, zero) or prctl(set_seccomp, filter_mode, program, zero, zero):
        raise OSError(ctypes.get_errno(), "cannot install a seccomp filter")
