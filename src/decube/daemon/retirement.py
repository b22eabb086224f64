"""Retires a machine's executor and server, and locks out its users.

`apiserver/handlers/retirement.py` calls this, and handles the Node, its pods and the join tokens.
Every step can be repeated.
"""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.access.retired_machines import MACHINE_USER_PREFIXES, raise_generation, read_generation
from decube.alerts.storage import dismiss_server
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import NotFound, Unavailable
from decube.model.joining import OnlyCopies, Retirement
from decube.objects.kind import ROOT
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection

    from decube.access.authentication.bearer_tokens.service import BearerTokens
    from decube.access.authentication.bearer_tokens.types import Token
    from decube.access.control import AccessControl
    from decube.offsite_copies.part import CopiesPart
    from decube.server_state import NodeState
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

_EXECUTOR_SESSIONS: Final = f"{ROOT}executors/"
_SYSTEM_CLOCK: Final = SystemClock()


class MachineRemover:
    """The part of a retirement outside of Kubernetes. All methods raise `DecubeError`."""

    def __init__(
        self, node: NodeState, store: Store, access: AccessControl, clock: Clock = _SYSTEM_CLOCK
    ) -> None:
        self._node = node
        self._store = store
        self._access = access
        self._clock = clock
        self.remove_from_plan: Callable[[str], Awaitable[None]] | None = None
        self.copies: CopiesPart | None = None

    async def generation(self, name: str) -> int:
        """Return the generation for the certificate of a machine that joins now."""
        return await read_generation(self._store, name)

    async def inspect(self, name: str) -> Retirement:
        """Return a machine's roles and tokens. Raises `Conflict` if its server cannot be spared."""
        servers = self._node.servers
        is_server = servers is not None and await servers.remove(name, dry_run=True)
        return Retirement(
            name=name,
            was_retired=bool(await self.generation(name)),
            is_server=is_server,
            remaining_servers=len(servers.hosts) - 1 if servers and is_server else 0,
            uses_postgres=is_server and self._node.settings.store.uses_postgres,
            is_executor=await read_executor_session(self._store, name) is not None,
            tokens=tuple(token.metadata.name for token in await self._tokens_of(name)),
            only_copies=await self.copies.find_only_copies(name) if self.copies else OnlyCopies(),
        )

    async def save_only_copies(self, name: str) -> None:
        """Copy a machine's backups and images to others. Raises `Conflict` if one would be lost."""
        if self.copies is not None:
            await self.copies.save_only_copies(name)

    async def lock_out(self, name: str) -> None:
        """End the tokens and certificates of a machine's users, and its executor's session."""
        for token in await self._tokens_of(name):
            await bearer_tokens(self._access).revoke(token.metadata.name)
        generation = max(await self.generation(name) + 1, math.floor(self._clock.unix_s()) + 1)
        if self._access.revocations is not None:
            await self._access.revocations.add_machine(name, generation)
        await raise_generation(self._store, name, generation)
        if self._access.authenticator is not None:
            await self._access.authenticator.compare()
        # The tokens of its runs end with the session.
        if (session := await read_executor_session(self._store, name)) and session.lease:
            with suppress(NotFound):
                await self._store.lease_revoke(session.lease)
        await _forget_executor(self._store, name)
        # The plan would stop at its silence, or give its orders to a successor.
        if self.remove_from_plan is not None:
            await self.remove_from_plan(name)

    async def remove_server(self, name: str) -> None:
        """Remove a machine from etcd and from the list of servers, if it is a server."""
        if self._node.servers is not None:
            await self._node.servers.remove(name, dry_run=False)
        await dismiss_server(self._store, name)

    async def _tokens_of(self, name: str) -> list[Token]:
        return await list_tokens(self._access, [prefix + name for prefix in MACHINE_USER_PREFIXES])


async def _forget_executor(store: Store, name: str) -> None:
    """Keep fan-outs from waiting for a machine. A server without jobs must not import them."""
    from decube.jobs.runs.dispatch.known_executors import KNOWN_EXECUTORS  # noqa: PLC0415

    await KNOWN_EXECUTORS.row(name).discard(store)


def bearer_tokens(access: AccessControl) -> BearerTokens:
    """Return a server's tokens. Raises `Unavailable`."""
    if access.authenticator is None:
        raise Unavailable("the tokens are not loaded yet")
    return access.authenticator.tokens


async def list_tokens(access: AccessControl, users: Collection[str]) -> list[Token]:
    """Return the bearer tokens of some users. Raises `DecubeError`."""
    tokens: list[Token] = []
    continue_token = ""
    while True:
        page = await bearer_tokens(access).list(continue_token=continue_token)
        tokens += [token for token in page.items if token.spec.user in users]
        if not (continue_token := page.continue_token):
            return tokens


async def read_executor_session(store: Store, name: str) -> KeyValue | None:
    """Return the row of a connected executor. Store errors propagate."""
    request = RangeRequest(range=KeyRange(f"{_EXECUTOR_SESSIONS}{name}".encode()))
    return next(iter((await store.range(request)).kvs), None)
