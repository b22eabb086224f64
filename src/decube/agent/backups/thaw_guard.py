"""The program that freezes cgroups, and thaws them whatever becomes of the agent.

    thaw_guard.py LIMIT_S FILE...      each FILE is a `cgroup.freeze` or a `freezer.state`

    <- ready    -> any byte    <- frozen    -> end of input    <- held SECONDS | expired SECONDS

It thaws at the end of its input, which the agent's death also causes, at the limit, and on SIGTERM.
Only `held` says that all cgroups were frozen until the end of the input. It imports only the
standard library, so that it is small and starts at once.
"""

from __future__ import annotations

import os
import select
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path

_POLL_S = 0.001
_CGROUPS = Path("/sys/fs/cgroup")
_V2_FILE = "cgroup.freeze"


def set_frozen(file: Path, *, is_frozen: bool) -> None:
    """Begin to freeze a cgroup, or thaw it. One that is gone has no process."""
    states = ("0", "1") if file.name == _V2_FILE else ("THAWED", "FROZEN")
    try:
        file.write_text(states[is_frozen])
    except OSError:
        if file.exists():
            raise


def thaw(files: list[Path]) -> None:
    """Thaw cgroups. One failure does not keep the others frozen."""
    for file in files:
        with suppress(OSError):
            set_frozen(file, is_frozen=False)


def _is_frozen(file: Path) -> bool:
    try:
        if file.name == _V2_FILE:
            return "frozen 1" in file.with_name("cgroup.events").read_text()
        return file.read_text().strip() == "FROZEN"
    except OSError:
        return not file.exists()


def _hold(files: list[Path], deadline_s: float) -> bool:
    """Freeze, and return whether that has lasted until the end of the input."""
    pending = files
    while pending:
        for file in pending:  # cgroup v1 can miss a process, until it is asked again.
            set_frozen(file, is_frozen=True)
        if _has_input_ended(_POLL_S) or time.monotonic() > deadline_s:
            return False
        pending = [file for file in pending if not _is_frozen(file)]
    _say("frozen")
    return _has_input_ended(deadline_s - time.monotonic()) and all(map(_is_frozen, files))


def _has_input_ended(timeout_s: float) -> bool:
    return bool(select.select([0], [], [], max(timeout_s, 0))[0])


def _say(line: str) -> None:
    with suppress(BrokenPipeError):
        os.write(1, f"{line}\n".encode())


def _outlive_the_agent() -> None:
    """Leave the cgroup of the agent's unit, all of whose processes systemd may kill at once."""
    for hierarchy in (_CGROUPS, _CGROUPS / "unified", _CGROUPS / "systemd"):
        # In a container, the top of cgroup v2 takes no processes.
        for cgroup in (hierarchy, hierarchy / "init.scope"):
            with suppress(OSError), (cgroup / "cgroup.procs").open("r+b", buffering=0) as file:
                file.write(b"0")
                break
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("-1000")


def _main(limit_s: float, files: list[Path]) -> None:
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(1))
    _outlive_the_agent()
    _say("ready")
    if not os.read(0, 1):
        return
    began_s = time.monotonic()
    try:
        is_held = _hold(files, began_s + limit_s)
    finally:
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        thaw(files)
    _say(f"{'held' if is_held else 'expired'} {time.monotonic() - began_s}")


if __name__ == "__main__":
    _main(float(sys.argv[1]), [Path(argument) for argument in sys.argv[2:]])
