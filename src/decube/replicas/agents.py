"""Opens links to the agents that have volumes or copies. All methods raise `DecubeError`.

The agent opens the connection, with TLS and its node's certificate. Only a server can ask for one.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, closing, suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unavailable
from decube.replicas.protocol import LINK, ReplicaChannel

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from decube.backups.agent_link import AgentLink
    from decube.replicas.protocol import Message

_DIAL_S_MAX: Final = 10.0
_DIAL_INTERVAL_S: Final = 0.5


class Agents:
    """`dial` gets a node and a query, and returns None if that agent is not connected."""

    def __init__(self, dial: Callable[[str, str], Awaitable[AgentLink | None]]) -> None:
        self._dial = dial

    @asynccontextmanager
    async def connect(self, node: str) -> AsyncIterator[ReplicaChannel]:
        """Open a channel to the agent of a node."""
        agent = f"the agent of node {node}"
        try:
            async with asyncio.timeout(_DIAL_S_MAX):
                while (link := await self._dial(node, LINK)) is None:  # noqa: ASYNC110 - no event
                    await asyncio.sleep(_DIAL_INTERVAL_S)
        except TimeoutError:
            raise Unavailable(f"{agent} is not connected") from None
        with closing(link):
            status = 0
            with suppress(Exception):  # a timeout, a closed link, or whatever an older agent says
                async with asyncio.timeout(_DIAL_S_MAX):
                    status = (await link.read_response_headers())[0]
            if status != HTTPStatus.CREATED:
                raise Unavailable(f"{agent} cannot replicate volumes: is it upgraded?")
            yield ReplicaChannel(link.read, link.write, agent)

    async def ask[T](self, node: str, task: Message, kind: type[T]) -> T:
        """Send a task, and return its one response."""
        async with self.connect(node) as channel:
            return await channel.run(channel.ask(task, kind))
