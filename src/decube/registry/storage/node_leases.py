"""Keeps the heartbeats of node Leases in memory instead of writing them.

Each node renews its Lease every 10 seconds. Such a renewal is not stored, so the Lease keeps its
`resourceVersion` and no watch event is sent. Reads through `NodeLeaseStore` see the latest
`renewTime`.

The leader decides which nodes are alive, so servers forward their renewals to each other
(`renewal_forwarding.py`). If a node's previous renewal was not forwarded, for whatever reason, a
non-leader stores the next one. So the leader misses at most every second renewal that succeeds,
which is well within the nodes' grace period.

`LeaseRenewalFastPath` also saves the decoding: a request whose bytes differ from the previous
renewal only in `renewTime` is neither decoded nor validated.
"""

from __future__ import annotations

import math
from contextlib import suppress
from hashlib import blake2b
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

import msgspec

from decube.kube.kinds import LEASES
from decube.kube.namespaces import NODE_LEASE_NAMESPACE
from decube.kube.schema import protobuf
from decube.kube.schema.values import SCALAR_NORMALIZERS, JsonUnmarshalError
from decube.store.types import KeyRange, KeyValue, RangeRequest, RangeResult, Txn, TxnResult
from decube.store.wrappers import DelegatingStore, Pending

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube.kit.clock import Clock
    from decube.kube.metadata import Object
    from decube.registry.options import WriteOptions
    from decube.store.protocol import Store

_KEY_PREFIX: Final = LEASES.key(NODE_LEASE_NAMESPACE, "")
_RENEW_TIME: Final = b'"renewTime":"'
_IN_MEMORY_S: Final = 8.0
"""How long a non-leader keeps a renewal to itself: less than the renewal interval."""
_REORDERING_S: Final = 5.0
"""For how long a forwarded renewal can be overtaken by the node's next one."""
_NODES_MAX: Final = 100_000
_LEASE_BYTES_MAX: Final = 16 * 1024
_TIMESTAMP_BYTES: Final = len("2026-01-01T00:00:00.000000Z")
_normalize_timestamp = SCALAR_NORMALIZERS["micro-time"]


class PeerLeaseRenewal(msgspec.Struct, frozen=True, array_like=True):
    """A node heartbeat that one API server forwards to the others instead of storing it.

    `revision` is the store revision of the Lease that was renewed.
    """

    node: str
    revision: int
    # Restricted, because it is spliced into the Lease's JSON.
    renew_time: Annotated[str, msgspec.Meta(pattern=r"\A[0-9T:.Z-]+\Z")]


class _InMemoryLeaseRenewal(NamedTuple):
    """The latest renewal of a node's Lease, which is kept in memory instead of being stored.

    `last_s` is when it arrived. `unforwarded_since_s` is when the oldest renewal not yet sent to
    the other API servers arrived, or infinity if all were sent. Both are monotonic times.
    """

    revision: int
    renew_time: str
    last_s: float
    unforwarded_since_s: float = math.inf

    def supersedes(self, forwarded: PeerLeaseRenewal, now_s: float) -> bool:
        """Return whether a Lease renewal from another API server is a duplicate or out of date."""
        own, other = (self.revision, self.renew_time), (forwarded.revision, forwarded.renew_time)
        # Not forever: a node's clock can be set back, and so can the revisions of a restored etcd.
        return own == other or (own > other and now_s - self.last_s < _REORDERING_S)


class NodeLeaseStore(DelegatingStore):
    """A store wrapper that keeps node Lease renewals in memory, to save a write per heartbeat.

    Range reads return each node Lease with its latest `renewTime`.
    """

    def __init__(self, store: Store, clock: Clock, is_leader: Callable[[], bool]) -> None:
        super().__init__(store)
        self._clock = clock
        self._is_leader = is_leader
        self._heartbeats: dict[bytes, _InMemoryLeaseRenewal] = {}

    def last_node_heartbeat_time_s(self, node: str) -> float:
        """Return the monotonic time of a node's last in-memory renewal, 0 if it has none."""
        heartbeat = self._heartbeats.get(_KEY_PREFIX + node.encode())
        return 0.0 if heartbeat is None else heartbeat.last_s

    def try_renew_in_memory(
        self, row: KeyValue, new: Object, old: Object, options: WriteOptions
    ) -> bool:
        """Keep an update in memory if it only renews a node Lease. Return whether it was kept."""
        if not row.key.startswith(_KEY_PREFIX) or options.is_dry_run or options.is_applied:
            return False
        if not _is_only_lease_renewal(new, old, options.manager):
            return False
        return self._try_record_renewal_in_memory(
            row.key, row.mod_revision, new["spec"]["renewTime"]
        )

    async def renew_in_memory_if_unchanged(
        self, key: bytes, revision: int, renew_time: str
    ) -> KeyValue | None:
        """Record a node's heartbeat without a write to the store, and return the renewed Lease.

        Returns None if the caller must write to the store, for example if the Lease has changed
        since `revision`.
        """
        result = await self._store.range(RangeRequest(range=KeyRange(key)))
        if not result.kvs or result.kvs[0].mod_revision != revision:
            return None
        return (
            self._with_in_memory_renew_time(result.kvs[0])
            if self._try_record_renewal_in_memory(key, revision, renew_time)
            else None
        )

    def lease_revision_for_renew_time(self, key: bytes, renew_time: str) -> int:
        """Return the store revision of the node Lease that was renewed in memory at `renew_time`.

        Returns 0 if the Lease has no in-memory renewal, or its latest one has a different time.
        """
        heartbeat = self._heartbeats.get(key)
        return (
            heartbeat.revision
            if heartbeat is not None and heartbeat.renew_time == renew_time
            else 0
        )

    def _try_record_renewal_in_memory(self, key: bytes, revision: int, renew_time: str) -> bool:
        """Record a node's Lease renewal in memory. Return False if it must be stored instead.

        It must be stored if an earlier renewal was not forwarded in time to the leader, the API
        server that monitors node health.
        """
        now_s, last = self._clock.monotonic_s(), self._heartbeats.get(key)
        since_s = now_s
        if last is not None and last.revision == revision:
            since_s = min(last.unforwarded_since_s, now_s)
        if now_s - since_s >= _IN_MEMORY_S and not self._is_leader():
            return False
        self._remember_renewal(key, _InMemoryLeaseRenewal(revision, renew_time, now_s, since_s))
        return True

    def _remember_renewal(self, key: bytes, heartbeat: _InMemoryLeaseRenewal) -> None:
        if key not in self._heartbeats and len(self._heartbeats) >= _NODES_MAX:
            # Leases of deleted nodes are the oldest.
            del self._heartbeats[
                min(self._heartbeats, key=lambda key: self._heartbeats[key].last_s)
            ]
        self._heartbeats[key] = heartbeat

    def renewals_to_forward_to_peers(self) -> list[PeerLeaseRenewal]:
        """Return the recent node Lease renewals not yet sent to the other API servers."""
        oldest_s = self._clock.monotonic_s() - _IN_MEMORY_S
        return [
            PeerLeaseRenewal(key.removeprefix(_KEY_PREFIX).decode(), last.revision, last.renew_time)
            for key, last in self._heartbeats.items()
            if last.unforwarded_since_s < math.inf and last.last_s > oldest_s
        ]

    def mark_renewals_forwarded(self, renewals: Iterable[PeerLeaseRenewal]) -> None:
        """Record that these node Lease renewals were sent to the other API servers."""
        for renewal in renewals:
            key = _KEY_PREFIX + renewal.node.encode()
            if self.lease_revision_for_renew_time(key, renewal.renew_time) == renewal.revision:
                self._heartbeats[key] = self._heartbeats[key]._replace(unforwarded_since_s=math.inf)

    def merge_renewals_from_peer(self, renewals: Iterable[PeerLeaseRenewal]) -> None:
        """Record node Lease renewals forwarded by another API server, as if received now."""
        now_s = self._clock.monotonic_s()
        for renewal in renewals:
            key = _KEY_PREFIX + renewal.node.encode()
            last = self._heartbeats.get(key)
            if last is None or not last.supersedes(renewal, now_s):
                self._remember_renewal(
                    key, _InMemoryLeaseRenewal(renewal.revision, renewal.renew_time, now_s)
                )

    def txn(self, request: Txn) -> Pending[TxnResult]:
        """Run a store transaction. Node Leases that it reads lack their in-memory renewals."""
        return self._store.txn(request)

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read a range of keys from the store, giving node Leases their in-memory `renewTime`."""
        return self.with_in_memory_renewals(await self._store.range(request))

    def with_in_memory_renewals(self, result: RangeResult) -> RangeResult:
        """Return a range result with each node Lease's `renewTime` set to its latest heartbeat."""
        # The rows are sorted, so the first and last key tell whether any is a node Lease.
        if (
            not result.kvs
            or not result.kvs[0].key[: len(_KEY_PREFIX)] <= _KEY_PREFIX <= result.kvs[-1].key
        ):
            return result
        return msgspec.structs.replace(
            result, kvs=tuple(map(self._with_in_memory_renew_time, result.kvs))
        )

    def _with_in_memory_renew_time(self, row: KeyValue) -> KeyValue:
        """Return a stored node Lease with the `renewTime` of its last in-memory renewal."""
        heartbeat = self._heartbeats.get(row.key)
        if heartbeat is None or heartbeat.revision != row.mod_revision:
            return row
        start = row.value.rindex(_RENEW_TIME) + len(_RENEW_TIME)
        end = row.value.index(b'"', start)
        value = row.value[:start] + heartbeat.renew_time.encode() + row.value[end:]
        return msgspec.structs.replace(row, value=value)


def _is_only_lease_renewal(new: Object, old: Object, manager: str) -> bool:
    """Return whether only `spec.renewTime` changed, and the field manager already owns it."""
    spec, old_spec = new["spec"], old["spec"]
    if not spec.get("renewTime") or not old_spec.get("renewTime"):
        return False
    if {**spec, "renewTime": old_spec["renewTime"]} != old_spec:
        return False
    metadata, old_metadata = new["metadata"], old["metadata"]
    entries = old_metadata.get("managedFields", [])
    if metadata.get("managedFields", entries) != entries or not any(
        entry.get("manager") == (manager or "unknown")
        and entry.get("operation") == "Update"
        and "f:renewTime" in entry["fieldsV1"].get("f:spec", {})
        for entry in entries
    ):
        return False
    server_fields = {"resourceVersion": old_metadata["resourceVersion"], "managedFields": entries}
    return {**metadata, **server_fields} == {**old_metadata, "managedFields": entries}


class HashedLeaseRenewRequest(NamedTuple):
    """A node's Lease update, reduced to its `renewTime` and a hash of the rest of the request."""

    renew_time: str
    digest: bytes


class LeaseRenewalFastPath:
    """Recognizes repeated node Lease renewals by a hash of the request, to skip decoding them."""

    def __init__(self, leases: NodeLeaseStore) -> None:
        self._leases = leases
        self._previous: dict[bytes, tuple[int, bytes]] = {}

    async def try_renew_without_decoding(
        self, key: bytes, request: HashedLeaseRenewRequest
    ) -> KeyValue | None:
        """Renew a node's Lease in memory if only `renewTime` differs from the previous request.

        Returns the renewed Lease, or None if the request must be handled as a regular update.
        """
        revision, digest = self._previous.get(key, (0, b""))
        if digest != request.digest:
            return None
        return await self._leases.renew_in_memory_if_unchanged(key, revision, request.renew_time)

    def remember_request_hash(self, key: bytes, request: HashedLeaseRenewRequest) -> None:
        """Remember the hash of a request that only renewed a Lease, to recognize repetitions."""
        if revision := self._leases.lease_revision_for_renew_time(key, request.renew_time):
            if len(self._previous) >= _NODES_MAX:
                self._previous.clear()
            self._previous[key] = (revision, request.digest)


def hash_lease_renew_request(
    content: bytes, content_type: str, options: WriteOptions
) -> HashedLeaseRenewRequest | None:
    """Return a Lease update's `renewTime`, and a hash of the rest of the request.

    Returns None for a dry run, or unless the body has exactly one `renewTime` in canonical form.
    """
    if content_type == protobuf.MEDIA_TYPE and len(content) <= _LEASE_BYTES_MAX:
        with suppress(ValueError, KeyError):
            content = protobuf.protobuf_to_json(content)
    start = content.find(_RENEW_TIME) + len(_RENEW_TIME)
    end = start + _TIMESTAMP_BYTES
    if start < len(_RENEW_TIME) or _RENEW_TIME in content[end:] or options.is_dry_run:
        return None
    renew_time = content[start:end].decode("latin-1")
    try:
        if _normalize_timestamp(renew_time) != renew_time:
            return None
    except JsonUnmarshalError:
        return None
    parameters = f"{content_type}\0{options.manager}\0{options.validation}".encode()
    return HashedLeaseRenewRequest(
        renew_time, blake2b(b"\0".join((parameters, content[:start], content[end:]))).digest()
    )
