"""Logs when the store stops writing, is full, or cannot maintain its files.

The task polls the embedded store every second and logs each change once. A store that stopped
writing recovers when it is opened again. So the server exits one minute later, for its service
manager to restart it. Until then reads work, and metrics show the reason.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

import structlog

from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import DecubeError
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.store.types import QUOTA_HINT

if TYPE_CHECKING:
    from collections.abc import Callable

    StoreErrors = Callable[[], tuple[str | None, str | None]]

POLL_INTERVAL_S = 1.0
STOPPED_GRACE_S = 60.0
FAILURE_REPORTED_S = 60.0
_MAINTENANCE_FAILED = "a checkpoint or the maintenance of the log failed"
_SYSTEM_CLOCK = SystemClock()

_log = structlog.get_logger("decube.store")


async def monitor_store(
    store_errors: StoreErrors,
    alarm: Callable[[], str],
    clock: Clock = _SYSTEM_CLOCK,
    report_problem: Callable[[str], None] = lambda _: None,
) -> None:
    """Log the store's errors and alarms until it is closed.

    `store_errors` is `EmbeddedStore.storage_errors`.
    `alarm` returns the name of the raised alarm, or "".
    `report_problem` gets a failure of the maintenance for a minute, and otherwise "".
    Raises `StartFailure` a minute after the store stopped writing.
    """
    logged: tuple[str | None, str | None] = (None, None)
    raised_alarm = ""
    exit_at_s, failed_at_s = math.inf, -math.inf
    while True:
        try:
            write_error, maintenance_error = store_errors()
        except DecubeError:
            return
        if write_error and write_error != logged[0]:
            _log.error(
                "the store takes no more writes: the server exits in a minute, to be restarted",
                reason=write_error,
            )
            exit_at_s = clock.monotonic_s() + STOPPED_GRACE_S
        if maintenance_error and maintenance_error != logged[1]:
            _log.warning(_MAINTENANCE_FAILED, reason=maintenance_error)
            failed_at_s = clock.monotonic_s()
        is_recent = clock.monotonic_s() - failed_at_s < FAILURE_REPORTED_S
        report_problem(f"{_MAINTENANCE_FAILED}: {maintenance_error}" if is_recent else "")
        logged = (write_error, maintenance_error)
        raised_alarm = _log_alarm(raised_alarm, alarm())
        if write_error and clock.monotonic_s() >= exit_at_s:
            raise StartFailure(
                write_error,
                ExitCode.STORE_STOPPED,
                hint="check the disk, then start the server again: it recovers all acknowledged "
                "writes from its files",
            )
        await clock.sleep(POLL_INTERVAL_S)


def _log_alarm(old: str, new: str) -> str:
    """Log that an alarm was raised or disarmed; return the current one."""
    if new and new != old:
        _log.error(
            "the store has reached etcd.quota_backend_bytes: writes that need space are rejected",
            alarm=new,
            hint=QUOTA_HINT,
        )
    elif old and not new:
        _log.info("the alarm was disarmed: all writes are accepted again", alarm=old)
    return new
