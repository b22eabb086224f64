"""Executors as they are stored, at `/decube/executors/NAME` on a store lease."""

from __future__ import annotations

import contextlib
import math
from typing import TYPE_CHECKING, Final

import msgspec
import structlog
from msgspec.structs import replace

from decube.kit.errors import AlreadyExists, Conflict, Corrupt, Invalid, NotFound
from decube.model.labels import check_labels
from decube.model.metadata import ObjectMeta, Resource
from decube.objects.cache import Cache
from decube.objects.codec import Codec
from decube.objects.companions import Companions
from decube.objects.kind import Kind
from decube.objects.objects import Objects
from decube.parts.jobs.protocol import Runtime
from decube.store.types import Compare, CompareOperator, CompareTarget, KeyRange, LeaseId

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.objects.unreadable import UnreadableRows
    from decube.parts.jobs.protocol import Registration
    from decube.store.protocol import Store

CAPACITY_MAX: Final = 10_000
LEASE_S_DEFAULT: Final = 30
SESSION_OVER: Final = "session_over"
_RENEWAL_SHARE: Final = 6
_log = structlog.get_logger("decube.jobs")


class ExecutorSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a process of the executor said about itself."""

    capacity: int = 1
    runtime: Runtime = "process"
    version: str = ""
    instance: str = ""


class ExecutorStatus(msgspec.Struct, frozen=True, omit_defaults=True):
    """Its session, which ends with the key, and the time that it lasts after each request.

    While `is_resuming`, its server has not found out yet which runs of earlier sessions go on.
    """

    session: str = ""
    lease_seconds: int = LEASE_S_DEFAULT
    is_resuming: bool = False


class Executor(Resource, frozen=True, rename="camel", omit_defaults=True):
    """An executor that is connected. `metadata.labels` are those that jobs can require."""

    spec: ExecutorSpec = ExecutorSpec()
    status: ExecutorStatus = ExecutorStatus()


def check_executor(executor: Executor) -> None:
    """Raise `Invalid` if an executor breaks a rule."""
    check_labels(executor.metadata.labels)
    if not 1 <= executor.spec.capacity <= CAPACITY_MAX:
        raise Invalid(
            f"capacity {executor.spec.capacity} is not between 1 and {CAPACITY_MAX}",
            field="capacity",
        )
    if not executor.spec.instance:
        raise Invalid("instance is empty", field="instance")


EXECUTORS: Final = Kind("executors", "executor", Executor, check_executor, is_namespaced=False)


# MERGED The sessions of executors: each is a key on a store lease, which every server can renew.
# MERGED
# MERGED A session is renewed in the store only after a share of its time, so that busy executors cost
# MERGED little. The store lease is longer by this share than what executors are told.


class Sessions:
    """The executors that are connected to any server of the store.

    A new session lasts `lease_s` after each request.
    """

    def __init__(
        self,
        store: Store,
        unreadable: UnreadableRows,
        *,
        clock: Clock,
        ids: Ids,
        lease_s: int = LEASE_S_DEFAULT,
    ) -> None:
        self._store = store
        self.lease_s = lease_s
        self._clock = clock
        self._ids = ids
        self._objects = Objects(store, EXECUTORS, unreadable, clock=clock, ids=ids)
        codec = Codec(EXECUTORS, unreadable)
        self.cache: Cache[Executor] = Cache(
            store, EXECUTORS.scope(), view=codec.decode, indexes={"session": _session}
        )
        self._renewed_at: dict[str, float] = {}

    async def open(self, name: str, registration: Registration) -> Executor:
        """Begin a session.

        Raises `Invalid`, and `AlreadyExists` while another process has the name.
        """
        granted_s = self._clock.monotonic_s()
        lease = await self._store.lease_grant(self.lease_s + math.ceil(_renewal_s(self.lease_s)))
        metadata = ObjectMeta(name=EXECUTORS.check_name(name), labels=registration.labels)
        spec = ExecutorSpec(
            capacity=registration.capacity,
            runtime=registration.runtime,
            version=registration.version,
            instance=registration.instance,
        )
        session = self._ids.request_id()
        status = ExecutorStatus(session, self.lease_s, is_resuming=bool(registration.resumed))
        wanted = Executor(metadata, spec, status)
        companions = Companions(lease=lease.id)
        try:
            executor = await self._objects.create(wanted, companions=companions)
        except AlreadyExists:
            executor = await self._take_over(wanted, companions)
        except BaseException:
            await self._store.lease_revoke(lease.id)
            raise
        self._renewed_at[session] = granted_s
        _log.info("an executor is connected", executor=name, capacity=registration.capacity)
        return executor

    async def _take_over(self, wanted: Executor, companions: Companions) -> Executor:
        """Replace the session of an earlier process with the same instance."""
        before = LeaseId(0)

        def change(current: Executor) -> Executor:
            nonlocal before
            if current.spec.instance != wanted.spec.instance:
                raise AlreadyExists(
                    f"another machine is connected as executor {wanted.metadata.name}",
                    hint="choose another one with --name, or wait until it is gone",
                )
            before = LeaseId(current.metadata.store_lease)
            return wanted

        try:
            executor = await self._objects.update(
                "", wanted.metadata.name, change, companions=companions
            )
        except BaseException:
            await self._store.lease_revoke(companions.lease)
            raise
        with contextlib.suppress(NotFound):
            await self._store.lease_revoke(before)
        return executor

    async def resumed(self, executor: Executor) -> None:
        """Record that the runs of earlier sessions which do not go on are lost."""
        session = executor.status.session

        def change(current: Executor) -> Executor:
            if current.status.session != session:
                return current
            return replace(current, status=replace(current.status, is_resuming=False))

        with contextlib.suppress(NotFound):
            await self._objects.update("", executor.metadata.name, change)

    async def is_lost(self, name: str, session: str) -> bool:
        """Return whether the runs of a session have no executor any more, as the store has it."""
        try:
            executor = await self._objects.get("", name)
        except (NotFound, Corrupt):
            return True
        return executor.status.session != session and not executor.status.is_resuming

    async def renew(self, name: str, session: str) -> Executor:
        """Return the executor of a session, and renew it.

        Raises `Conflict` with the reason `session_over` if it has ended.
        """
        executor = self.find(session) or await self.read(name, session)
        if executor.metadata.name != name:
            raise session_over(name)
        now = self._clock.monotonic_s()
        interval_s = _renewal_s(executor.status.lease_seconds)
        if now - self._renewed_at.get(session, -math.inf) >= interval_s:
            try:
                await self._store.lease_keep_alive(LeaseId(executor.metadata.store_lease))
            except NotFound as error:
                raise session_over(name) from error
            self._renewed_at[session] = now
        return executor

    @staticmethod
    def is_open(executor: Executor) -> Compare:
        """Return the condition that a session has not ended, for a transaction."""
        key = KeyRange(EXECUTORS.key(executor.metadata.namespace, executor.metadata.name))
        lease = executor.metadata.store_lease
        return Compare(key, CompareTarget.LEASE, CompareOperator.EQUAL, lease)

    def find(self, session: str) -> Executor | None:
        """Return the executor of a session as this server knows it."""
        for entry in self.cache.select("session", session):
            return entry.view
        return None

    async def end(self, name: str, session: str) -> None:
        """End a session whose executor stops in order."""
        executor = await self.renew(name, session)
        self._renewed_at.pop(session, None)
        await self._store.lease_revoke(LeaseId(executor.metadata.store_lease))

    def forget_ended(self) -> None:
        """Forget the times of sessions that are over."""
        for session in [one for one in self._renewed_at if self.find(one) is None]:
            del self._renewed_at[session]

    async def read(self, name: str, session: str) -> Executor:
        """Read the executor of a session from the store. Raises `Conflict` if it has ended."""
        try:
            executor = await self._objects.get("", name)
        except (NotFound, Corrupt) as error:
            raise session_over(name) from error
        if executor.status.session != session:
            raise session_over(name)
        return executor


def _renewal_s(lease_s: int) -> float:
    """Return the interval at which a server renews a session in the store."""
    return lease_s / _RENEWAL_SHARE


def _session(executor: Executor) -> Iterator[str]:
    yield executor.status.session


def session_over(name: str) -> Conflict:
    """Return the error after which an executor registers again."""
    return Conflict(f"the session of executor {name} is over: register again", reason=SESSION_OVER)
