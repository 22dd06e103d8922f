"""Waiting for a condition. The deadline only ends a run that hangs."""

import http.client
import subprocess
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
TIMEOUT_S = 90
# How requests and commands fail while a server starts.
UNAVAILABLE = (OSError, http.client.HTTPException, subprocess.CalledProcessError)


def until(
    what: str,
    condition: Callable[[], T | None],
    seconds: float = TIMEOUT_S,
    pause_s: float = 0.1,
    ignoring: tuple[type[Exception], ...] = (),
) -> T:
    """Returns the first true result. An exception ends the wait, unless `ignoring` names it."""
    deadline = time.monotonic() + seconds
    while True:
        cause = ""
        try:
            if result := condition():
                return result
        except ignoring as error:
            cause = f": {error}"
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out after {seconds:g} s waiting until {what}{cause}")
        time.sleep(pause_s)


def eventually(what: str, condition: Callable[[], T | None], seconds: float = TIMEOUT_S, pause_s: float = 0.1) -> T:
    """Like `until`, for a server that may refuse connections and commands meanwhile."""
    return until(what, condition, seconds, pause_s, UNAVAILABLE)
