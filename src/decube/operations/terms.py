"""Runs work while this server leads. A part imports this, and its runner only when it is needed."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from decube.kit.errors import DecubeError
from decube.kit.tasks import cancel_and_wait
from decube.store.pages import has_rows
from decube.store.types import KeyRange, WatchRequest

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from decube.kit.clock import Clock
    from decube.store.protocol import Store

_ROLE_POLL_S: Final = 0.5
_RETRY_S: Final = 1.0


async def run_in_each_term(
    work: Callable[[], Coroutine[Any, Any, None]], is_leader: Callable[[], bool], clock: Clock
) -> None:
    """Start work whenever this server becomes the leader, and cancel it at the end of the term.

    Ends only when the work does, and raises its error.
    """
    while True:
        while not is_leader():
            await clock.sleep(_ROLE_POLL_S)
        term = asyncio.create_task(work(), name="operations-leader")
        try:
            while is_leader():
                if (await asyncio.wait([term], timeout=_ROLE_POLL_S))[0]:
                    return term.result()
        finally:
            await cancel_and_wait(term)


async def wait_for_first_row(store: Store, prefix: bytes, clock: Clock) -> None:
    """Return once a feature has an operation. Until then, it needs no runner."""
    rows = KeyRange.prefix(prefix)
    while True:
        with suppress(DecubeError):  # The store's failure has its own reports.
            async with store.watch(WatchRequest(range=rows)) as watch:
                if await has_rows(store, rows, serializable=False):
                    return
                async for batch in watch:
                    if batch.events:
                        return
        await clock.sleep(_RETRY_S)
