"""The leader's controller that fetches sources, and publishes each commit in one transaction.

That transaction also writes the source's status, and only if nobody else has synced or changed the
source since the fetch began. So a former leader cannot publish an older commit over a newer one.
A failed sync writes nothing but its cause. All state is in the store.
"""

from __future__ import annotations

import asyncio
import shutil
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from decube.jobs.namespaces import namespace_of
from decube.jobs.scripts import scripts_key
from decube.jobs.sources.types import SOURCES, SyncFailure
from decube.kit.errors import (
    DecubeError,
    Denied,
    Exhausted,
    Internal,
    NotFound,
    Unavailable,
    system_reason,
)
from decube.kit.offload import LARGE, offload
from decube.model.timestamps import rfc3339, rfc3339_micro
from decube.objects.cache import Cache
from decube.objects.codec import Codec
from decube.objects.staging import retry_on_conflict
from decube.reconcile.leader import LeaderController
from decube.store.types import KeyRange, Put, RangeRequest, Txn, has_revision

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.access.users import User
    from decube.config.sections.jobs import GitSettings
    from decube.jobs.sources.contents import Contents
    from decube.jobs.sources.service import SourceService
    from decube.jobs.sources.types import Source
    from decube.kit.clock import Clock
    from decube.objects.cache_storage import Entry
    from decube.objects.staging import StagedWrites
    from decube.store.protocol import Store

_WORKERS: Final = 4
_BUSY_REQUEUE_S: Final = 0.2
_WARNINGS_MAX: Final = 20
_MESSAGE_LENGTH_MAX: Final = 2000
_REASONS: Final = {
    Denied: "OwnerDenied",
    Exhausted: "TooLarge",
    Unavailable: "Unavailable",
    Internal: "Unavailable",
}
_log = structlog.get_logger("decube.jobs.sources")


class _SupersededError(Exception):
    """The source was changed, removed or synced by another server during this sync."""


@dataclass
class _Sync:
    """One sync: the source at its start, and the commit once that is known."""

    source: Source
    commit: str = ""


class SourceSyncer:
    """Syncs the sources that are due. `directory` holds the temporary repositories."""

    def __init__(
        self,
        store: Store,
        sources: SourceService,
        settings: GitSettings,
        directory: Path,
        clock: Clock,
    ) -> None:
        self._store = store
        self._sources = sources
        self._settings = settings
        self._directory = directory
        self._clock = clock
        self._busy_namespaces: set[str] = set()

    async def run(self, is_leader: Callable[[], bool]) -> None:
        """Sync while this server is the leader, until cancelled."""
        # A crash can have left a key there.
        await asyncio.to_thread(shutil.rmtree, self._directory, ignore_errors=True)
        decode = Codec(SOURCES, self._sources.services.unreadable).decode
        await LeaderController(
            name="job-sources",
            open_cache=lambda: Cache(self._store, SOURCES.scope(), view=decode, clock=self._clock),
            reconcile=self._reconcile,
            is_leader=is_leader,
            workers=_WORKERS,
            clock=self._clock,
        ).run()

    async def _reconcile(self, entry: Entry[Source]) -> float | None:
        """Sync a source if it is due. Writing its status triggers the next reconcile."""
        if delay_s := self._seconds_until_due(entry.view):
            return delay_s
        name = entry.view.metadata.name
        # The slow hosts of one team must not occupy all workers.
        if (namespace := namespace_of(name)) in self._busy_namespaces:
            return _BUSY_REQUEUE_S
        self._busy_namespaces.add(namespace)
        try:
            with suppress(NotFound, _SupersededError):
                source = await self._sources.get(name)  # the cache can lack the last sync
                if not self._seconds_until_due(source):
                    await self._sync_or_record_failure(_Sync(source))
        finally:
            self._busy_namespaces.discard(namespace)
        return None

    def _seconds_until_due(self, source: Source) -> float:
        if source.is_pending:
            return 0.0
        age = self._clock.now() - datetime.fromisoformat(source.status.checked_at)
        return max(0.0, source.spec.interval_seconds - abs(age.total_seconds()))

    async def _sync_or_record_failure(self, sync: _Sync) -> None:
        try:
            await self._sync(sync)
        except DecubeError as error:
            await self._record_failure(sync, error)
        except _SupersededError:
            raise
        except Exception:  # noqa: BLE001 - a bug must reach the source's status too
            _log.exception("a sync failed", source=sync.source.metadata.name)
            await self._record_failure(sync, Internal("the sync failed: see the leader's log"))

    async def _sync(self, sync: _Sync) -> None:
        source = sync.source
        owner = await self._sources.services.owners.current(source.spec.owner)
        self._sources.authorize_owner(source.metadata.name, owner)
        if (contents := await self._fetch(sync)) is None:
            await self._record_no_change(source)
            return
        await retry_on_conflict(lambda: self._publish(sync, contents, owner))

    async def _fetch(self, sync: _Sync) -> Contents | None:
        """Return the contents of the source's commit; None if they are published already."""
        from decube.jobs.sources.contents import read_contents  # noqa: PLC0415 - slow imports
        from decube.jobs.sources.git import open_repository  # noqa: PLC0415

        source, spec, timeout = sync.source, sync.source.spec, self._settings.timeout
        credential = self._sources.credential_of(spec)
        try:
            async with (
                asyncio.timeout(timeout.seconds),
                open_repository(spec, credential, self._settings, self._directory) as repository,
            ):
                ref = await repository.resolve(spec.ref)
                is_settled = not source.is_pending and source.status.failure is None
                if is_settled and ref.commit == source.status.commit:
                    return None
                sync.commit = await repository.fetch(ref)
                tree = await repository.read(sync.commit, spec.path)
        except TimeoutError as error:
            message = f"the fetch took longer than the {timeout.seconds:g}s of jobs.git.timeout"
            raise Unavailable(message, reason="Unreachable") from error
        except OSError as error:
            raise Unavailable(f"the server cannot run git: {system_reason(error)}") from error
        return await offload(LARGE, read_contents, source, tree)

    async def _publish(self, sync: _Sync, contents: Contents, owner: User) -> None:
        source, name = sync.source, sync.source.metadata.name
        stage = self._sources.new_stage()
        publication = self._sources.new_publication(stage, name, owner)
        await publication.publish(source, sync.commit, contents)
        is_new = sync.commit != source.status.commit

        def published(current: Source) -> Source:
            checked = self._checked(source, current)
            status = replace(
                checked.status,
                commit=sync.commit,
                synced_at=rfc3339(self._clock.now()) if is_new else current.status.synced_at,
                jobs=tuple(sorted(contents.jobs)),
                schedules=tuple(sorted(contents.schedules)),
                left=tuple(publication.left),
                warnings=(*contents.warnings, *publication.warnings)[:_WARNINGS_MAX],
            )
            return replace(checked, status=status)

        await self._sources.objects.staged_in(stage).update("", name, published)
        if contents.scripts is not None:
            put = Put(scripts_key(name, contents.scripts.sha256), contents.archive)
            await self._store_scripts(namespace_of(name), put, stage)
        await stage.commit()
        await self._sources.announce(publication, owner, f"source {name}, commit {sync.commit}")
        if is_new:
            _log.info("a commit was published", source=name, commit=sync.commit)

    async def _store_scripts(self, namespace: str, put: Put, stage: StagedWrites) -> None:
        """Store an archive, which is too large for the commit's request, and make that need it.

        It is invisible until the commit, and is swept if that fails.
        """
        read = RangeRequest(range=KeyRange(put.key), keys_only=True)
        if rows := (await self._store.range(read)).kvs:
            revision = rows[0].mod_revision
        else:
            if namespace:
                await self._sources.admission.quotas.admit_object(namespace, len(put.value))
            revision = (
                await self._store.txn(replace(stage.transaction(), success=(put,)))
            ).revision
        await stage.txn(Txn(compares=(has_revision(put.key, revision),)))

    async def _record_no_change(self, source: Source) -> None:
        name, sources = source.metadata.name, self._sources
        publication = sources.new_publication(sources.new_stage(), name, source.spec.owner)
        left = await publication.remaining(source.status.left)

        def unchanged(current: Source) -> Source:
            checked = self._checked(source, current)
            return replace(checked, status=replace(checked.status, left=left))

        await sources.objects.update("", name, unchanged)

    async def _record_failure(self, sync: _Sync, error: DecubeError) -> None:
        source, old = sync.source, sync.source.status.failure
        reason = str(error.details.get("reason", ""))
        if not reason[:1].isupper():
            kinds = (text for kind, text in _REASONS.items() if isinstance(error, kind))
            reason = next(kinds, "InvalidCommit")
        message = error.message[:_MESSAGE_LENGTH_MAX]
        since = old.since if old else rfc3339(self._clock.now())
        failure = SyncFailure(reason, message, since, sync.commit)
        await self._sources.objects.update(
            "", source.metadata.name, lambda current: self._checked(source, current, failure)
        )
        if failure != old:
            _log.warning("a source was not synced", source=source.metadata.name, error=message)

    def _checked(
        self, began: Source, current: Source, failure: SyncFailure | None = None
    ) -> Source:
        """Return a source after a sync that started with the version `began`."""
        if _identity_of(current) != _identity_of(began):
            raise _SupersededError
        status = replace(
            current.status,
            checked_at=rfc3339_micro(self._clock.now()),
            generation=began.metadata.generation,
            requests_served=began.status.requests,
            failure=failure,
        )
        return replace(current, status=status)


def _identity_of(source: Source) -> object:
    return source.metadata.uid, source.metadata.generation, source.status.checked_at
