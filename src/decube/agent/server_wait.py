"""Lets a starting agent wait for an API server that is not up or not reachable yet."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.kit.clock import Clock

_RETRIES: Final = BackoffPolicy(initial_s=0.25, max_s=3.0)
_log = structlog.get_logger("decube.agent")


async def retry_until_server_responds[T](request: Callable[[], Awaitable[T]], clock: Clock) -> T:
    """Retry an API request while it raises `Unavailable`, logging each new error message."""
    backoff, logged = Backoff(_RETRIES, clock=clock), ""
    while True:
        try:
            return await request()
        except Unavailable as error:
            if error.message != logged:
                _log.warning("waiting for the server", error=error.message)
            logged = error.message
        await backoff.pause()
