"""Logs when the store stops writing, is full, or cannot maintain its files.

The task looks at the embedded store every second and logs each change once. A store that stopped
writing recovers when it is opened again. So the server exits one minute later, for its service
manager to restart it. Until then reads work, and metrics show the reason.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

import structlog

from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.store.limits import QUOTA_HINT

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kit.clock import Clock

    StoreErrors = Callable[[], tuple[str | None, str | None]]

POLL_INTERVAL_S = 1.0
STOPPED_GRACE_S = 60.0
_SYSTEM_CLOCK = SystemClock()

_log = structlog.get_logger("decube.store")


async def monitor_store(
    troubles: StoreErrors, alarm: Callable[[], str], clock: Clock = _SYSTEM_CLOCK
) -> None:
    """Log troubles until the store is closed. `troubles` is the method of the embedded store.

    `alarm` returns the name of the alarm that is raised, "" for none.

    Raises `StartFailure` a minute after the store stopped writing.
    """
    logged: tuple[str | None, str | None] = (None, None)
    raised = ""
    ends_s = math.inf
    while True:
        try:
            latched, upkeep = troubles()
        except DecubeError:
            return
        if latched and latched != logged[0]:
            _log.error(
                "the store takes no more writes: the server exits in a minute, to be restarted",
                reason=latched,
            )
            ends_s = clock.monotonic_s() + STOPPED_GRACE_S
        if upkeep and upkeep != logged[1]:
            _log.warning("a checkpoint or the maintenance of the log failed", reason=upkeep)
        logged = (latched, upkeep)
        raised = _log_alarm(raised, alarm())
        if latched and clock.monotonic_s() >= ends_s:
            raise StartFailure(
                latched,
                ExitCode.STORE_STOPPED,
                hint="check the disk, then start the server again: it recovers all acknowledged "
                "writes from its files",
            )
        await clock.sleep(POLL_INTERVAL_S)


def _log_alarm(before: str, now: str) -> str:
    """Log that an alarm was raised or disarmed; return the current one."""
    if now and now != before:
        _log.error(
            "the store has reached etcd.quota_backend_bytes: writes that need room are refused",
            alarm=now,
            hint=QUOTA_HINT,
        )
    elif before and not now:
        _log.info("the alarm was disarmed: all writes are accepted again", alarm=before)
    return now
