"""Keeps the renewals of node leases in memory.

Each node renews its lease every 10 seconds, only to show that it is alive. Such a renewal writes
nothing, so the lease keeps its resource version and no watch hears of it. Whoever reads a lease
through this store gets the latest time.

The leader decides which nodes are alive. The other servers therefore store every second renewal,
which is enough for the grace period of nodes.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.parts.orchestrator.model.kinds import LEASES
from decube.parts.orchestrator.model.schema.values import SCALAR_READERS, WrongType
from decube.parts.orchestrator.registry.storage.rows import decode
from decube.store.delegating import DelegatingStore
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.options import WriteOptions
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, RangeResult

NODE_LEASE_NAMESPACE: Final = "kube-node-lease"
_ROOT: Final = LEASES.key(NODE_LEASE_NAMESPACE, "")
RENEW_TIME: Final = b'"renewTime":"'
_IN_MEMORY_S: Final = 8.0
"""How long a server that does not lead keeps renewals for itself: less than the usual interval."""
_NODES_MAX: Final = 100_000


class _Renewal(NamedTuple):
    """The last renewal of a lease that was stored at a revision. `since_s` is that of the first."""

    revision: int
    time: str
    since_s: float
    last_s: float


class NodeLeaseStore(DelegatingStore):
    """A store that has the renewals. All servers of the API read through it."""

    def __init__(self, store: Store, clock: Clock, is_leader: Callable[[], bool]) -> None:
        super().__init__(store)
        self._clock = clock
        self._is_leader = is_leader
        self._renewals: dict[bytes, _Renewal] = {}

    def last_renewal_s(self, node: str) -> float:
        """Return when this server last kept a renewal, on the monotonic clock; 0 for never."""
        found = self._renewals.get(_ROOT + node.encode())
        return 0.0 if found is None else found.last_s

    def renew(self, row: KeyValue, after: Object, before: Object, options: WriteOptions) -> bool:
        """Keep a changed object, if it is a node lease that was only renewed. Says whether it is.

        The objects have their stored form. The client has to own the time already.
        """
        if not row.key.startswith(_ROOT) or options.is_dry_run or options.is_applied:
            return False
        if not _is_renewal(after, before, options.manager):
            return False
        return self._keep(row.key, row.mod_revision, after["spec"]["renewTime"])

    async def renew_again(self, key: bytes, revision: int, time: str) -> KeyValue | None:
        """Keep another renewal of a lease that is still at a revision, and return its row."""
        found = await self._store.range(RangeRequest(range=KeyRange(key)))
        if not found.kvs or found.kvs[0].mod_revision != revision:
            return None
        return self._current(found.kvs[0]) if self._keep(key, revision, time) else None

    def revision_renewed_at(self, key: bytes, time: str) -> int:
        """Return the revision of the lease whose last renewal has a time; 0 for another time."""
        known = self._renewals.get(key)
        return known.revision if known is not None and known.time == time else 0

    def _keep(self, key: bytes, revision: int, time: str) -> bool:
        """Keep a renewal. Return False if it must be stored, so that the leader gets it."""
        now_s, known = self._clock.monotonic_s(), self._renewals.get(key)
        is_first = known is None or known.revision != revision
        since_s = now_s if known is None or is_first else known.since_s
        if now_s - since_s >= _IN_MEMORY_S and not self._is_leader():
            return False
        if known is None and len(self._renewals) >= _NODES_MAX:
            # Leases of deleted nodes are the oldest.
            del self._renewals[min(self._renewals, key=lambda key: self._renewals[key].last_s)]
        self._renewals[key] = _Renewal(revision, time, since_s, now_s)
        return True

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read keys; see `Store.range`."""
        found = await self._store.range(request)
        # The rows are in order.
        if not found.kvs or not found.kvs[0].key[: len(_ROOT)] <= _ROOT <= found.kvs[-1].key:
            return found
        return msgspec.structs.replace(found, kvs=tuple(map(self._current, found.kvs)))

    def _current(self, row: KeyValue) -> KeyValue:
        """Return a row with the time of its last renewal."""
        known = self._renewals.get(row.key)
        if known is None or known.revision != row.mod_revision:
            return row
        start = row.value.rindex(RENEW_TIME) + len(RENEW_TIME)
        end = row.value.index(b'"', start)
        value = row.value[:start] + known.time.encode() + row.value[end:]
        return msgspec.structs.replace(row, value=value)


def _is_renewal(after: Object, before: Object, manager: str) -> bool:
    """Return whether only the time differs, which the client owns already."""
    spec, old = after["spec"], before["spec"]
    if not spec.get("renewTime") or not old.get("renewTime"):
        return False
    if {**spec, "renewTime": old["renewTime"]} != old:
        return False
    metadata, known = after["metadata"], before["metadata"]
    entries = known.get("managedFields", [])
    if metadata.get("managedFields", entries) != entries or not any(
        one.get("manager") == (manager or "unknown")
        and one.get("operation") == "Update"
        and "f:renewTime" in one["fieldsV1"].get("f:spec", {})
        for one in entries
    ):
        return False
    given = {"resourceVersion": known["resourceVersion"], "managedFields": entries}
    return {**metadata, **given} == {**known, "managedFields": entries}


# MERGED Recognizes the next renewal of a node lease by its text.
# MERGED
# MERGED A node sends its whole lease every ten seconds, and only the time in it differs. The first renewal
# MERGED of a stored lease is read and compared like any update. If the next one has the same text apart from
# MERGED the time, it means the same, so it is neither decoded nor checked again.

_KNOWN_MAX: Final = 100_000
_TIME_BYTES: Final = len("2026-01-01T00:00:00.000000Z")
_read_time = SCALAR_READERS["micro-time"]


class Renewal(NamedTuple):
    """A renewal as a client sent it: its time, and a digest of everything else."""

    time: str
    digest: bytes


class RenewalCache:
    """Remembers the last renewal of each lease, with the revision of the lease."""

    def __init__(self, leases: NodeLeaseStore) -> None:
        self._leases = leases
        self._known: dict[bytes, tuple[int, bytes]] = {}

    async def renew(self, key: bytes, sent: Renewal) -> Object | None:
        """Return the renewed lease; None if the request must be served like others.

        Its fields have the same order as in other answers, because clients send it back like that.
        """
        revision, digest = self._known.get(key, (0, b""))
        if digest != sent.digest:
            return None
        row = await self._leases.renew_again(key, revision, sent.time)
        return None if row is None else decode(LEASES, row.value, row.mod_revision)

    def remember(self, key: bytes, sent: Renewal) -> None:
        """Remember a request that was served, if it only renewed the lease."""
        if revision := self._leases.revision_renewed_at(key, sent.time):
            if len(self._known) >= _KNOWN_MAX:
                self._known.clear()
            self._known[key] = (revision, sent.digest)


def parse_renewal(content: bytes, content_type: str, options: WriteOptions) -> Renewal | None:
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
