"""Executor sessions: each is the key `/decube/executors/NAME`, attached to a store lease.

Every request of an executor is a heartbeat, and any server can renew the lease. From the last one:

    |---- TTL: jobs continue ----|-- margin: the executor stops them --|-- renewal interval --|
    |------------------- the lease that the executor is told ----------|
    |------------------- the store lease, after which the executor is lost -------------------|

To keep busy executors cheap, a server renews the store lease only every sixth of the TTL.
"""

from __future__ import annotations

import contextlib
import math
from typing import TYPE_CHECKING, Final

import msgspec
import structlog
from msgspec.structs import replace

from decube.jobs.protocol import IMAGES_FEATURE, SESSION_OVER, Registration, Runtime
from decube.jobs.runs.dispatch.matching import (
    global_jobs_exclusion,
    no_executor_reason,
    required_labels,
)
from decube.jobs.runs.pause import MigrationPause
from decube.jobs.runs.revisions import UPGRADED_SERVER_LABEL
from decube.kit.errors import AlreadyExists, Conflict, Corrupt, DecubeError, Invalid, NotFound
from decube.model.labels import validate_labels
from decube.model.metadata import ObjectMeta, Resource
from decube.model.namespace_grants import without_grants
from decube.objects.cache import Cache
from decube.objects.codec import Codec
from decube.objects.kind import Kind
from decube.objects.objects import Companions, Objects
from decube.store.types import Compare, CompareOperator, CompareTarget, KeyRange, LeaseId

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store

CAPACITY_MAX: Final = 10_000
TTL_S_DEFAULT: Final = 30
_MARGIN_S_MAX: Final = 20
_RENEWALS_PER_TTL: Final = 6
_REASONS_KEPT_MAX: Final = 4096
_log = structlog.get_logger("decube.jobs")


class ExecutorSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """The capacity, runtime and identity that an executor declared when it registered."""

    capacity: int = 1
    runtime: Runtime = "process"
    version: str = ""
    instance: str = ""
    features: tuple[str, ...] = ()


class ExecutorStatus(msgspec.Struct, frozen=True, omit_defaults=True):
    """An executor's session id, and its TTL in `lease_seconds`.

    `is_resuming` is set until the runs of its earlier sessions have been moved to this one.
    """

    session: str = ""
    lease_seconds: int = TTL_S_DEFAULT
    is_resuming: bool = False
    is_package_replaced: bool = False


class Executor(Resource, frozen=True, rename="camel", omit_defaults=True):
    """A connected executor. Jobs select it by `metadata.labels`, through their `requires`."""

    spec: ExecutorSpec = ExecutorSpec()
    status: ExecutorStatus = ExecutorStatus()


def offered_labels(executor: Executor) -> dict[str, str]:
    """Return the labels by which runs select an executor."""
    metadata = executor.metadata
    labels = {**metadata.labels, UPGRADED_SERVER_LABEL: "true"}
    labels |= global_jobs_exclusion(labels)
    images = () if executor.spec.runtime == "process" else (IMAGES_FEATURE,)
    return required_labels(labels, metadata.name, (*executor.spec.features, *images))


def validate_executor(executor: Executor) -> None:
    """Validate an executor's labels, capacity and instance id. Raises `Invalid`."""
    validate_labels(executor.metadata.labels)
    if not 1 <= executor.spec.capacity <= CAPACITY_MAX:
        raise Invalid(
            f"capacity {executor.spec.capacity} is not between 1 and {CAPACITY_MAX}",
            field="capacity",
        )
    if not executor.spec.instance:
        raise Invalid("instance is empty", field="instance")


EXECUTORS: Final = Kind("executors", "executor", Executor, validate_executor, is_namespaced=False)


class ExecutorSessions:
    """Opens, renews and ends the sessions of all executors in the cluster.

    `ttl_s` is the TTL of new sessions, and `lease_s` includes the margin for stopping jobs.
    """

    def __init__(
        self,
        store: Store,
        unreadable: UnreadableRows,
        *,
        clock: Clock,
        ids: Ids,
        ttl_s: int = TTL_S_DEFAULT,
    ) -> None:
        self._store = store
        self.ttl_s = ttl_s
        self.lease_s = ttl_s + min(math.ceil(ttl_s / 2), _MARGIN_S_MAX)
        self._clock = clock
        self._ids = ids
        self._objects = Objects(store, EXECUTORS, unreadable, clock=clock, ids=ids)
        codec = Codec(EXECUTORS, unreadable)
        self.cache: Cache[Executor] = Cache(
            store, EXECUTORS.scope(), view=codec.decode, indexes={"session": _index_by_session}
        )
        self.pause = MigrationPause(store)
        self._renewed_at: dict[str, float] = {}
        # Derived from the cache when it had this number of changes.
        self._changes = -1
        self._offers: dict[str, dict[str, str]] = {}
        self._reasons: dict[tuple[tuple[str, str], ...], str] = {}

    def offers(self) -> Mapping[str, Mapping[str, str]]:
        """Return the labels that each connected executor offers, by its name."""
        if self._changes != self.cache.changes:
            self._changes, self._reasons = self.cache.changes, {}
            executors = (entry.view for entry in self.cache.entries())
            self._offers = {item.metadata.name: offered_labels(item) for item in executors}
        return self._offers

    def no_executor_reason(self, required: Mapping[str, str]) -> str:
        """Return why no connected executor offers the required labels, or "" if one does."""
        offers, key = self.offers(), tuple(required.items())
        if key not in self._reasons:
            if len(self._reasons) >= _REASONS_KEPT_MAX:
                self._reasons.clear()
            self._reasons[key] = no_executor_reason(required, offers)
        return self._reasons[key]

    async def open(self, name: str, registration: Registration, lease_s: int) -> Executor:
        """Open a session that lasts at least `lease_s` after each heartbeat.

        Raises `Invalid`, and `AlreadyExists` while another machine is connected under the same
        name.
        """
        await self.pause.check()
        granted_s = self._clock.monotonic_s()
        lease = await self._store.lease_grant(
            lease_s + math.ceil(_lease_renewal_interval_s(self.ttl_s))
        )
        metadata = ObjectMeta(name=EXECUTORS.check_name(name), labels=registration.labels)
        spec = ExecutorSpec(
            capacity=registration.capacity,
            runtime=registration.runtime,
            version=registration.version,
            instance=registration.instance,
            features=registration.features,
        )
        session = self._ids.request_id()
        status = ExecutorStatus(session, self.ttl_s, is_resuming=bool(registration.resumed))
        desired = Executor(metadata, spec, status)
        try:
            executor, old_lease = await self._write_session(desired, Companions(lease=lease.id))
        except BaseException:
            await self._store.lease_revoke(lease.id)
            raise
        if old_lease:
            with contextlib.suppress(NotFound):
                await self._store.lease_revoke(old_lease)
        self._renewed_at[session] = granted_s
        _log.info("an executor is connected", executor=name, capacity=registration.capacity)
        return executor

    async def _write_session(
        self, desired: Executor, companions: Companions
    ) -> tuple[Executor, LeaseId]:
        """Store a session, and return it with the lease of the one that it replaces, or 0.

        It replaces the session of the executor's previous process, which has the same instance id.
        """
        old_lease = LeaseId(0)
        with contextlib.suppress(AlreadyExists):
            return await self._objects.create(desired, companions=companions), old_lease

        def change(current: Executor) -> Executor:
            nonlocal old_lease
            if current.spec.instance != desired.spec.instance:
                raise AlreadyExists(
                    f"another machine is connected as executor {desired.metadata.name}",
                    hint="choose another one with --name, or wait until it is gone",
                )
            old_lease = LeaseId(current.metadata.store_lease)
            return desired

        try:
            executor = await self._objects.update(
                "", desired.metadata.name, change, companions=companions
            )
        except NotFound:  # the previous session has just expired
            executor = await self._objects.create(desired, companions=companions)
        return executor, old_lease

    async def resumed(self, executor: Executor) -> None:
        """Mark an executor as reconnected, so that runs left in its old sessions count as lost."""
        session = executor.status.session

        def change(current: Executor) -> Executor:
            if current.status.session != session:
                return current
            return replace(current, status=replace(current.status, is_resuming=False))

        with contextlib.suppress(NotFound):
            await self._objects.update("", executor.metadata.name, change)

    async def mark_package(self, executor: Executor, *, is_replaced: bool) -> None:
        """Record whether an executor's package was replaced on disk, for the list of problems."""

        def change(current: Executor) -> Executor:
            if current.status.session != executor.status.session:
                return current
            return replace(current, status=replace(current.status, is_package_replaced=is_replaced))

        with contextlib.suppress(DecubeError):  # The next poll retries, as on a full store.
            await self._objects.update("", executor.metadata.name, change)

    async def relabel(self, executor: Executor, labels: dict[str, str]) -> Executor:
        """Give a session other labels, because its token or the reserved labels have changed."""
        name, session = executor.metadata.name, executor.status.session

        def change(current: Executor) -> Executor:
            if current.status.session != session:
                raise session_over(name)
            return replace(current, metadata=replace(current.metadata, labels=labels))

        try:
            relabeled = await self._objects.update("", name, change)
        except NotFound as error:
            raise session_over(name) from error
        if lost := sorted(without_grants(executor.metadata.labels).keys() - labels.keys()):
            _log.warning(
                "an executor lost labels that only a token can grant", executor=name, labels=lost
            )
        return relabeled

    async def is_lost(self, name: str, session: str) -> bool:
        """Return whether an executor's session has ended and the executor is not reconnecting."""
        try:
            executor = await self._objects.get("", name)
        except NotFound, Corrupt:
            return True
        return executor.status.session != session and not executor.status.is_resuming

    async def renew(self, name: str, session: str) -> Executor:
        """Record a heartbeat of a session, and return its executor.

        Raises `Conflict` with the reason `session_over` if it has ended.
        """
        await self.pause.check()
        executor = self.find(session) or await self.read(name, session)
        if executor.metadata.name != name:
            raise session_over(name)
        now = self._clock.monotonic_s()
        interval_s = _lease_renewal_interval_s(executor.status.lease_seconds)
        if now - self._renewed_at.get(session, -math.inf) >= interval_s:
            try:
                await self._store.lease_keep_alive(LeaseId(executor.metadata.store_lease))
            except NotFound as error:
                raise session_over(name) from error
            self._renewed_at[session] = now
        return executor

    @staticmethod
    def is_open(executor: Executor) -> Compare:
        """Return a transaction condition that holds while an executor's session is open."""
        key = KeyRange(EXECUTORS.key(executor.metadata.namespace, executor.metadata.name))
        lease = executor.metadata.store_lease
        return Compare(key, CompareTarget.LEASE, CompareOperator.EQUAL, lease)

    def find(self, session: str) -> Executor | None:
        """Return the executor of a session from the cache, or None."""
        for entry in self.cache.select("session", session):
            return entry.view
        return None

    async def end(self, name: str, session: str) -> None:
        """End the session of an executor that shuts down gracefully."""
        executor = await self.renew(name, session)
        self._renewed_at.pop(session, None)
        await self._store.lease_revoke(LeaseId(executor.metadata.store_lease))

    def forget_ended(self) -> None:
        """Drop the heartbeat timestamps of ended sessions."""
        for session in [session for session in self._renewed_at if self.find(session) is None]:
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


def _lease_renewal_interval_s(ttl_s: int) -> float:
    """Return the minimum interval between renewals of a session's store lease."""
    return ttl_s / _RENEWALS_PER_TTL


def _index_by_session(executor: Executor) -> Iterator[str]:
    yield executor.status.session


def session_over(name: str) -> Conflict:
    """Return the 409 error that tells an executor to register again."""
    return Conflict(f"the session of executor {name} is over: register again", reason=SESSION_OVER)
