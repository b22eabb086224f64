"""Recognizes the next renewal of a node lease by its text.

A node sends its whole lease every ten seconds, and only the time in it differs. The first renewal
of a stored lease is read and compared like any update. If the next one has the same text apart from
the time, it means the same, so it is neither decoded nor checked again.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.parts.orchestrator.model.kinds import LEASES
from decube.parts.orchestrator.model.schema.values import PLAIN, WrongType
from decube.parts.orchestrator.registry.node_leases import RENEW_TIME
from decube.parts.orchestrator.registry.rows import decode

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.node_leases import NodeLeases
    from decube.parts.orchestrator.registry.options import WriteOptions

_KNOWN_MAX: Final = 100_000
_TIME_BYTES: Final = len("2026-01-01T00:00:00.000000Z")
_read_time = PLAIN["micro-time"]


class Renewal(NamedTuple):
    """A renewal as a client sent it: its time, and a digest of everything else."""

    time: str
    digest: bytes


class RepeatedRenewals:
    """Remembers the last renewal of each lease, with the revision of the lease."""

    def __init__(self, leases: NodeLeases) -> None:
        self._leases = leases
        self._known: dict[bytes, tuple[int, bytes]] = {}

    async def answer(self, key: bytes, sent: Renewal) -> Object | None:
        """Return the renewed lease; None if the request must be served like others.

        Its fields have the same order as in other answers, because clients send it back like that.
        """
        revision, digest = self._known.get(key, (0, b""))
        if digest != sent.digest:
            return None
        row = await self._leases.renew_again(key, revision, sent.time)
        return None if row is None else decode(LEASES, row.value, row.mod_revision)

    def note(self, key: bytes, sent: Renewal) -> None:
        """Remember a request that was served, if it only renewed the lease."""
        if revision := self._leases.revision_renewed_at(key, sent.time):
            if len(self._known) >= _KNOWN_MAX:
                self._known.clear()
            self._known[key] = (revision, sent.digest)


def read_renewal(content: bytes, content_type: str, options: WriteOptions) -> Renewal | None:
    """Find the time in the text of a lease. None if it is not written as usual."""
    start = content.find(RENEW_TIME) + len(RENEW_TIME)
    end = start + _TIME_BYTES
    if start < len(RENEW_TIME) or RENEW_TIME in content[end:] or options.is_dry_run:
        return None
    time = content[start:end].decode("latin-1")
    try:
        if _read_time(time) != time:
            return None
    except WrongType:
        return None
    how = f"{content_type}\0{options.manager}\0{options.validation}".encode()
    return Renewal(time, blake2b(b"\0".join((how, content[:start], content[end:]))).digest())
