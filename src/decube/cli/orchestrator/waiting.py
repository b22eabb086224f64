"""Waits until objects are in a state, with progress on a terminal."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, NamedTuple

from decube.cli.orchestrator.cluster import Session
from decube.cli.progress import progress_bar
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ApiResource


class Awaited(NamedTuple):
    """An object, and what must become true about it. It gets None if the object does not exist."""

    kind: "ApiResource"
    namespace: str
    name: str
    is_met: Callable[[dict[str, Any] | None], bool]

    @property
    def reference(self) -> str:
        """The object as people type it."""
        return self.kind.reference(self.name)


async def each_met(
    session: Session, waits: Sequence[Awaited], state: str, limit_s: float
) -> AsyncIterator[Awaited]:
    """Yield each object when its state is reached, in order.

    Raises `Unavailable` if that takes longer than the limit for all of them.
    """
    deadline_s = asyncio.get_running_loop().time() + limit_s
    with progress_bar(f"waiting until {state}", in_bytes=False) as show:
        for number, one in enumerate(waits):
            show(number, len(waits))
            try:
                async with asyncio.timeout_at(deadline_s):
                    await _met(session, one)
            except TimeoutError as error:
                raise Unavailable(
                    f"{one.reference} is not {state} after {limit_s:g} s",
                    hint=f"`decube describe {one.reference}` shows why; --timeout waits longer",
                ) from error
            yield one


async def _met(session: Session, one: Awaited) -> None:
    from decube.client.kubernetes.informer import watch_object

    found = watch_object(session.api, one.kind.resource, one.namespace, one.name)
    async with aclosing(found):
        async for item in found:
            if one.is_met(item):
                return
