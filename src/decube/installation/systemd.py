"""Controls and inspects services through `systemctl` and `journalctl`.

All functions block, and raise `Unavailable` if systemd rejects a request.
"""

from __future__ import annotations

import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable, system_reason
from decube.kit.presence import directory_exists

_BOOTED: Final = Path("/run/systemd/system")
_PROPERTIES: Final = (
    "LoadState,ActiveState,SubState,UnitFileState,NeedDaemonReload,MainPID,NRestarts,"
    "StatusText,ExecMainStatus,ExecMainStartTimestampMonotonic"
)
_TIMEOUT_S: Final = 300
"""Longer than any unit needs to stop."""


@dataclass(frozen=True, kw_only=True)
class UnitStatus:
    """The state of a service."""

    is_loaded: bool
    is_enabled: bool
    needs_reload: bool
    """Its file has changed since systemd read it."""
    state: str
    """`active`, `activating`, `deactivating`, `inactive` or `failed`."""
    is_restarting: bool
    """Its process has exited, and systemd is about to start another."""
    pid: int
    restarts: int
    """The number of automatic restarts since the last requested start."""
    exit_code: int
    message: str
    """The last `STATUS=` that its process has sent."""
    started_at_s: float
    """The Unix time at which its latest process started."""

    @property
    def is_active(self) -> bool:
        """Whether it runs and, if it notifies systemd, is ready."""
        return self.state == "active"

    @property
    def has_exited(self) -> bool:
        """Whether it has no process, for good or until the next restart."""
        return self.is_restarting or self.state in ("inactive", "failed")


def is_booted() -> bool:
    """Return whether systemd manages this machine, like `sd_booted`."""
    return directory_exists(_BOOTED)


def status(unit: str) -> UnitStatus:
    """Return the state of a unit, which need not exist."""
    lines = _run("systemctl", "show", f"--property={_PROPERTIES}", unit).splitlines()
    values = dict(line.partition("=")[::2] for line in lines)
    clock = SystemClock()
    age_s = clock.monotonic_s() - int(values["ExecMainStartTimestampMonotonic"]) / 1e6
    return UnitStatus(
        is_loaded=values["LoadState"] == "loaded",
        is_enabled=values.get("UnitFileState") == "enabled",
        needs_reload=values["NeedDaemonReload"] == "yes",
        state=values["ActiveState"],
        is_restarting=values["SubState"].startswith("auto-restart"),
        pid=int(values["MainPID"]),
        restarts=int(values["NRestarts"]),
        exit_code=int(values["ExecMainStatus"]),
        message=values["StatusText"],
        started_at_s=clock.unix_s() - age_s,
    )


def reload() -> None:
    """Make systemd read the files of all units again."""
    _run("systemctl", "daemon-reload")


def enable(unit: str) -> None:
    """Start a unit at each boot."""
    _run("systemctl", "enable", unit)


def disable(unit: str) -> None:
    """Do not start a unit at boot."""
    _run("systemctl", "disable", unit)


def start(unit: str) -> None:
    """Request the start of a unit. It does not wait: a server may need others to become ready."""
    forget_failure(unit)
    _run("systemctl", "start", "--no-block", unit)


def stop(unit: str) -> None:
    """Stop a unit, and wait until its main process has exited."""
    _run("systemctl", "stop", unit)


def restart(unit: str) -> None:
    """Stop a unit, and request its start. So a later `status` is never that of the old process."""
    stop(unit)
    start(unit)


def kill_main_process(unit: str) -> None:
    """Kill the main process of a unit, if it has one, without letting it clean up."""
    signal_main_process(unit, "KILL")


def signal_main_process(unit: str, signal: str) -> None:
    """Send a signal to the main process of a unit, if it has one."""
    _run("systemctl", "kill", f"--signal={signal}", "--kill-who=main", unit, may_fail=True)


def reboot() -> None:
    """Request an orderly reboot of this machine."""
    _run("systemctl", "reboot")


def kill_remaining_processes(unit: str) -> None:
    """Kill the processes that outlive a unit with `KillMode=process`, if there are any."""
    _run("systemctl", "kill", "--signal=KILL", unit, may_fail=True)


def forget_failure(unit: str) -> None:
    """Remove a unit from the list of failed ones, if it is there."""
    _run("systemctl", "reset-failed", unit, may_fail=True)


def journal(
    unit: str, lines: int = 20, *, since_s: float = 0, with_times: bool = False
) -> list[str]:
    """Return the last messages of a unit, none of them older than the Unix time `since_s`."""
    output = "--output=short-iso" if with_times else "--output=cat"
    options = (f"--unit={unit}", f"--lines={lines}", f"--since=@{int(since_s)}", output)
    return _run("journalctl", "--quiet", "--no-pager", *options, may_fail=True).splitlines()


def create_users(file: Path) -> None:
    """Create the missing users of a file in the format of `sysusers.d`."""
    _run("systemd-sysusers", str(file))


def _run(*command: str, may_fail: bool = False) -> str:
    try:
        done = subprocess.run(  # noqa: S603 - the callers name the programs
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=_TIMEOUT_S,
            check=False,
        )
    except OSError as error:
        raise Unavailable(f"cannot run {command[0]}: {system_reason(error)}", hint="") from error
    except subprocess.TimeoutExpired as error:
        message = f"`{' '.join(command)}` has not finished in {_TIMEOUT_S} seconds"
        raise Unavailable(message, hint="`systemctl list-jobs` shows what it waits for") from error
    if done.returncode and not may_fail:
        raise Unavailable(f"`{' '.join(command)}` failed: {done.stderr.strip()}", hint="")
    return done.stdout
