"""The application as a whole."""

from __future__ import annotations

import asyncio
import gc
from typing import TYPE_CHECKING, Any, cast

from decube.daemon.server import Application
from decube.serving.part import Part

if TYPE_CHECKING:
    from decube.access.control import AccessControl


class Slow(Part):
    """A part that never gets ready."""

    async def wait_until_ready(self) -> None:
        await asyncio.Event().wait()


async def test_a_stop_ends_the_wait_for_slow_parts() -> None:
    """The server logged an error of asyncio when it was stopped during its start."""
    errors: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    stop = asyncio.Event()
    stop.set()
    await Application((Slow(),), (), cast("AccessControl", None)).wait_until_ready(stop)
    for _ in range(5):  # until the cancelled tasks have ended
        await asyncio.sleep(0)
    gc.collect()
    assert not errors
