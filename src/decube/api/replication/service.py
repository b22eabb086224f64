"""The operator's view of replication: its state, promotion and demotion."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

import msgspec

from decube.kit.errors import Conflict, Unauthenticated
from decube.model.replication import NOT_REPLICATED, ReplicationState

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.store.protocol import Store


class SentWrite(msgspec.Struct, frozen=True):
    """A replicated write: a key, its new value or None for a deletion, and its lease."""

    key: bytes
    value: bytes | None
    lease: int = 0


class SentRevision(msgspec.Struct, frozen=True):
    """All writes of one revision, as a primary sends them with `ReplicateState`."""

    revision: int
    writes: tuple[SentWrite, ...]


class Replicator(Protocol):
    """The replication of this server's store. `Membership` implements it."""

    def state(self) -> ReplicationState:
        """Return the current state; never blocks."""
        ...

    async def promote(self, *, force: bool = False) -> None:
        """Become the primary of a new term.

        Raises `Conflict` for a primary, and for a standby without a copy of the data unless `force`
        is set.
        """
        ...

    async def demote(self) -> None:
        """Stop writing and follow the next primary. Raises `Conflict` for a standby."""
        ...

    async def apply(self, revisions: Sequence[SentRevision]) -> int:
        """Apply revisions of the primary and return the resulting revision of the store.

        Raises `Conflict`: not a standby, connected to its primary, or a gap (`wanted`).
        """
        ...

    def is_peer_token(self, token: str) -> bool:
        """Return whether this is the token that the peers share."""
        ...


class Roles:
    """Reports and changes a server's replication role. `replicator` is None without one."""

    def __init__(self, store: Store, replicator: Replicator | None) -> None:
        self._store = store
        self._replicator = replicator

    async def state(self) -> ReplicationState:
        """Return the current state. A server without a role has no peers."""
        if self._replicator is None:
            revision = (await self._store.status()).revision
            return msgspec.structs.replace(NOT_REPLICATED, revision=revision)
        return self._replicator.state()

    async def promote(self, *, force: bool = False) -> ReplicationState:
        """Make this standby the primary; see `Replicator.promote`."""
        replicator = self._require_replicator()
        await replicator.promote(force=force)
        return replicator.state()

    async def demote(self) -> ReplicationState:
        """Make this primary a standby; see `Replicator.demote`."""
        replicator = self._require_replicator()
        await replicator.demote()
        return replicator.state()

    async def apply(
        self, revisions: Sequence[SentRevision], *, token: str, term: int = 0
    ) -> ReplicationState:
        """Apply revisions that a primary sent; known revisions are ignored.

        Raises `Unauthenticated`, `Conflict` (an old term; see `Replicator.apply`) and `Invalid`.
        """
        replicator = self._require_replicator()
        if not replicator.is_peer_token(token):
            raise Unauthenticated(
                "send the value of replication.token; this token is a different one"
            )
        own_term = replicator.state().term
        if term and term < own_term:
            raise Conflict(f"term {term} is over: the term is {own_term}", term=own_term)
        await replicator.apply(revisions)
        return replicator.state()

    def _require_replicator(self) -> Replicator:
        if self._replicator is None:
            raise Conflict(
                "this server does not replicate: set replication.role to primary or standby"
            )
        return self._replicator
