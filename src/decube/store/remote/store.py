"""The store on any etcd v3 endpoints, with the Rust core's gRPC client."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Self

import msgspec

from decube.kit.clock import SystemClock
from decube.kit.errors import Closed, DecubeError, Exhausted, NotFound, Unimplemented
from decube.kit.grpc.status import RpcError
from decube.store.remote import messages as rpc
from decube.store.remote import methods
from decube.store.remote.calls import REQUIRE_LEADER, RpcCaller
from decube.store.remote.connection import Connection
from decube.store.remote.dump import RemoteDump
from decube.store.remote.member import (
    Member,
    version_orders_watch_progress,
)
from decube.store.remote.withdrawal import write_on_full_etcd
from decube.store.types import (
    NO_LEASE,
    QUOTA,
    Alarm,
    LeaseGrant,
    LeaseId,
    LeaseStatus,
    Revision,
    StoreStatus,
    lease_not_found_error,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable

    from decube.kit.clock import Clock
    from decube.store.protocol import StoreDump, Watch
    from decube.store.remote.methods import Method
    from decube.store.remote.options import Metadata, RemoteOptions
    from decube.store.remote.watch import RemoteWatch
    from decube.store.types import (
        Put,
        RangeRequest,
        RangeResult,
        Txn,
        TxnResult,
        WatchRequest,
    )

_SYSTEM_CLOCK = SystemClock()


class RemoteStore:
    """A `Store` on an etcd cluster. It belongs to the event loop that created it."""

    def __init__(self, options: RemoteOptions, clock: Clock = _SYSTEM_CLOCK) -> None:
        self._options = options
        self._clock = clock
        self._connection = Connection(options, clock)
        self._calls = RpcCaller(self._connection, options, clock)
        self._watches: set[RemoteWatch] = set()
        self._withdrawal_lock = asyncio.Lock()

    @classmethod
    async def connect(cls, options: RemoteOptions, clock: Clock = _SYSTEM_CLOCK) -> Self:
        """Create a store and read its status, which fails when no endpoint is reachable.

        Raises `Unavailable` when no endpoint responds within `request_timeout_s`, and `Invalid` for
        certificates that cannot be used.
        """
        store = cls(options, clock)
        try:
            await store.status()
        except BaseException:
            await store.close()
            raise
        return store

    @property
    def connect_count(self) -> int:
        """The number of connections that were opened so far. Each can lead to a restored etcd."""
        return self._connection.connect_count

    async def fail_back(self, probe: RangeRequest, timeout_s: float) -> None:
        """After a failover, use the first endpoint again if it serves a linearizable read."""
        member = self._connection.unused_first_member
        with suppress(RpcError, DecubeError):
            if member is not None and await member.wait_until_connected(timeout_s):
                metadata = await member.session.metadata(timeout_s)
                await member.unary(methods.RANGE, probe, metadata, timeout_s)
                self._connection.fail_back()

    def as_anonymous(self) -> Self:
        """Return a client for the same endpoints, without credentials or client certificate."""
        tls = self._options.tls
        if tls is not None:
            tls = msgspec.structs.replace(tls, cert_file=None, key_file=None)
        options = msgspec.structs.replace(
            self._options, tls=tls, credentials=None, identify=None, patient=False
        )
        return type(self)(options, self._clock)

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read keys; see `Store.range`."""
        return await self._calls.unary(
            methods.RANGE, request, idempotent=True, needs_leader=not request.serializable
        )

    async def txn(self, request: Txn) -> TxnResult:
        """Evaluate a transaction; see `Store.txn`."""
        try:
            return await self._calls.unary(methods.TXN, request)
        except Exhausted as error:
            if not request.withdraws_access or error.details.get("reason") != QUOTA:
                raise
            async with self._withdrawal_lock:
                return await write_on_full_etcd(self, request, error)

    async def send[Request, Response](
        self, method: Method[Request, Response], request: Request
    ) -> Response:
        """Send a raw, idempotent etcd RPC: for calls that `Store` lacks, and for bulk data."""
        return await self._calls.unary(method, request, idempotent=True)

    async def put_repeatedly(self, key: bytes, count: int) -> None:
        """Put an empty value `count` times, which raises the revision by as much.

        After an error, an unknown number of the puts was executed.
        """
        message = rpc.PutRequest(key=key)

        def send(member: Member, metadata: Metadata, timeout_s: float) -> Awaitable[None]:
            return member.repeat(methods.PUT, message, metadata, timeout_s, count)

        await self._calls.run(send, idempotent=False)

    async def put(self, put: Put) -> None:
        """Put a key without a transaction, for values that barely fit etcd's request limit."""
        message = rpc.PutRequest(key=put.key, value=put.value, lease=put.lease)
        await self._calls.unary(methods.PUT, message)

    @asynccontextmanager
    async def watch(self, request: WatchRequest) -> AsyncIterator[Watch]:
        """Open a watch that resumes when its gRPC stream breaks; see `Store.watch`."""
        from decube.store.remote.watch import RemoteWatch  # noqa: PLC0415 - imports protobuf

        self._require_open()
        watch = RemoteWatch(self._connection, self._options, self._clock, request)
        self._watches.add(watch)
        try:
            async with watch:
                yield watch
        finally:
            self._watches.discard(watch)

    def expire_watches(self) -> None:
        """End all watches with `Compacted`, because the caller knows that etcd was restored."""
        for watch in self._watches:
            watch.expire()

    async def lease_grant(self, ttl_s: int, lease_id: LeaseId | None = None) -> LeaseGrant:
        """Grant a lease; see `Store.lease_grant`."""
        message = rpc.LeaseGrantRequest(TTL=ttl_s, ID=lease_id or NO_LEASE)
        granted = await self._calls.unary(methods.LEASE_GRANT, message)
        return LeaseGrant(LeaseId(granted.ID), granted.TTL)

    async def lease_keep_alive(self, lease_id: LeaseId) -> int:
        """Renew a lease; see `Store.lease_keep_alive`."""
        message = rpc.LeaseKeepAliveRequest(ID=lease_id)

        async def renew(
            member: Member, metadata: Metadata, timeout_s: float
        ) -> rpc.LeaseKeepAliveResponse:
            metadata += REQUIRE_LEADER
            with member.stream(methods.LEASE_KEEP_ALIVE, message, metadata, timeout_s) as stream:
                return (await stream.read())[0]

        renewed = await self._calls.run(renew, idempotent=True)
        if renewed.TTL <= 0:
            raise lease_not_found_error(lease_id)
        return renewed.TTL

    async def lease_revoke(self, lease_id: LeaseId) -> Revision:
        """End a lease; see `Store.lease_revoke`."""
        message = rpc.LeaseRevokeRequest(ID=lease_id)
        try:
            revoked = await self._calls.unary(methods.LEASE_REVOKE, message)
        except NotFound as error:
            raise lease_not_found_error(lease_id) from error
        return Revision(revoked.header.revision)

    async def lease_status(self, lease_id: LeaseId, *, with_keys: bool = False) -> LeaseStatus:
        """Read the state of a lease; see `Store.lease_status`."""
        message = rpc.LeaseTimeToLiveRequest(ID=lease_id, keys=with_keys)
        lease = await self._send_leaderless_request(methods.LEASE_TIME_TO_LIVE, message)
        if lease.TTL < 0:
            raise lease_not_found_error(lease_id)
        return LeaseStatus(
            LeaseId(lease.ID), lease.TTL, lease.grantedTTL, tuple(sorted(lease.keys))
        )

    async def leases(self) -> tuple[LeaseId, ...]:
        """List all live leases, in order; see `Store.leases`."""
        listed = await self._send_leaderless_request(methods.LEASE_LEASES, rpc.LeaseLeasesRequest())
        return tuple(sorted(LeaseId(lease.ID) for lease in listed.leases))

    async def compact(self, revision: Revision, *, physical: bool = False) -> None:
        """Delete history; see `Store.compact`. With `physical`, wait until its space is free."""
        message = rpc.CompactionRequest(revision=revision, physical=physical)
        await self._calls.unary(methods.COMPACT, message)

    async def alarms(self) -> tuple[Alarm, ...]:
        """List the alarms that are raised."""
        message = rpc.AlarmRequest(action=rpc.AlarmRequest.GET)
        response = await self._send_leaderless_request(methods.ALARM, message)
        return tuple(
            Alarm(raised.memberID, rpc.AlarmType.Name(raised.alarm)) for raised in response.alarms
        )

    async def arm(self, alarm: Alarm) -> None:
        """Raise an alarm."""
        message = rpc.AlarmRequest(
            action=rpc.AlarmRequest.ACTIVATE,
            memberID=alarm.member_id,
            alarm=rpc.AlarmType.Value(alarm.name),
        )
        await self.send(methods.ALARM, message)

    async def disarm(self, alarm: Alarm) -> None:
        """Disarm an alarm, if it is raised."""
        message = rpc.AlarmRequest(
            action=rpc.AlarmRequest.DEACTIVATE,
            memberID=alarm.member_id,
            alarm=rpc.AlarmType.Value(alarm.name),
        )
        await self._send_leaderless_request(methods.ALARM, message)

    @asynccontextmanager
    async def dump(self, *, history: bool = False) -> AsyncIterator[StoreDump]:
        """Open a dump, which is read page by page; see `Store.dump`."""
        if history:
            raise Unimplemented("etcd does not provide its history: take a dump of the live keys")
        dump = await RemoteDump.open(self, self._clock)
        try:
            yield dump
        finally:
            await dump.close()

    async def status(self) -> StoreStatus:
        """Return the status of the endpoint in use; see `Store.status`."""
        response, program = await self._calls.run(Member.status, idempotent=True)
        return StoreStatus(
            backend=self._options.backend,
            program=program,
            version=response.version,
            revision=Revision(response.header.revision),
            db_size_bytes=response.dbSize,
            db_size_in_use_bytes=response.dbSizeInUse,
            cluster_id=response.header.cluster_id,
            member_id=response.header.member_id,
            term=response.header.raft_term,
            is_full=any("NOSPACE" in error for error in response.errors),
            reports_progress=version_orders_watch_progress(response.version),
        )

    async def close(self) -> None:
        """Close the connections; calls and watches in progress end with `Closed`."""
        self._connection.closed = True
        for watch in tuple(self._watches):
            await watch.close()
        await self._connection.close()

    async def _send_leaderless_request[Request, Response](
        self, method: Method[Request, Response], request: Request
    ) -> Response:
        """Send an idempotent request that a member without a leader can serve."""
        return await self._calls.unary(method, request, idempotent=True, needs_leader=False)

    def _require_open(self) -> None:
        if self._connection.closed:
            raise Closed("the store is closed")
