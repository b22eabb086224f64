"""The user-facing operations on sources: add, change, request a sync, and remove.

Whoever can push to a repository publishes as the owner of its source. So each change makes its user
the owner, and a credential is never sent to another URL than the one that it was given for.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from decube.access.permissions import Permission
from decube.jobs.admission import AdmittedObjects
from decube.jobs.definitions.listing import list_query
from decube.jobs.namespaces import GLOBAL, namespace_of
from decube.jobs.sources.credentials import normalize_text, select_credential
from decube.jobs.sources.types import SOURCES, Source, SourceSettings, SourceSpec
from decube.jobs.sources.urls import normalize_path, parse_git_url
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, Exhausted, NotFound
from decube.kit.ids import RandomIds
from decube.model.metadata import ObjectMeta
from decube.objects.staging import StagedWrites, retry_on_conflict

if TYPE_CHECKING:
    from decube.access.guard import Guard
    from decube.access.users import User
    from decube.jobs.admission import NamespaceAdmission
    from decube.jobs.api.services import JobServices
    from decube.jobs.choices.service import ChoiceService
    from decube.jobs.sources.publication import Publication
    from decube.objects.pagination import Page
    from decube.store.protocol import Store

SOURCES_MAX: Final = 50
"""In one namespace."""
# No parameter can have this name, so the encrypted arguments of a run are no credential.
_CREDENTIAL: Final = "credential of a source"
_POLL_S: Final = 0.05
_POLL_S_MAX: Final = 0.5
_OK: Final = 200


class SourceChange(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A partial update of a source. Absent fields keep their values.

    `ref` is a branch, a tag or a commit; "" is the default branch. The files below the directory
    `path` that match a pattern of `definitions` have jobs and schedules; all others are scripts.
    With `prune`, a job or schedule that has left the repository is deleted. `adopt` has patterns of
    the names that the source may take over from users.

    HTTPS can have a `token`, its `username`, and a `ca` in PEM format. SSH needs `ssh_key` and
    `known_hosts`. A new `url` drops the stored token or key.
    """

    url: str | UnsetType = UNSET
    ref: str | UnsetType = UNSET
    path: str | UnsetType = UNSET
    definitions: tuple[str, ...] | UnsetType = UNSET
    interval_seconds: int | UnsetType = UNSET
    prune: bool | UnsetType = UNSET
    adopt: tuple[str, ...] | UnsetType = UNSET
    username: str | UnsetType = UNSET
    known_hosts: str | UnsetType = UNSET
    ca: str | UnsetType = UNSET
    token: str | UnsetType = UNSET
    ssh_key: str | UnsetType = UNSET

    def __repr__(self) -> str:
        return "SourceChange()"


class SourceService:
    """Manages sources on behalf of users. The leader's `SourceSyncer` does the rest."""

    def __init__(
        self,
        store: Store,
        services: JobServices,
        choices: ChoiceService,
        admission: NamespaceAdmission,
        guard: Guard,
    ) -> None:
        self.objects = AdmittedObjects(
            store, SOURCES, services.unreadable, clock=SystemClock(), ids=RandomIds()
        )
        self.objects.admission = self.admission = admission
        self._choices = choices
        self.services = services
        self._store = store
        self._guard = guard

    async def create(self, name: str, change: SourceChange, user: User) -> Source:
        """Add a source. Raises `Invalid`, `AlreadyExists`, `Denied` and `Exhausted`."""
        draft = await self._changed(Source(ObjectMeta(name=SOURCES.check_name(name))), change, user)
        existing = await self.list(SOURCES_MAX, namespace=namespace_of(name))
        if len(existing.items) >= SOURCES_MAX:
            raise Exhausted(f"a namespace has at most {SOURCES_MAX} sources: remove one")
        return await self.objects.create(draft)

    async def get(self, name: str) -> Source:
        """Read a source. Raises `NotFound`."""
        return await self.objects.get("", name)

    async def list(
        self, limit: int = 0, continue_token: str = "", *, namespace: str = GLOBAL
    ) -> Page[Source]:
        """Read a page of the sources of a namespace, or with `*` of all."""
        return await self.objects.list(
            list_query(namespace, limit=limit, continue_token=continue_token)
        )

    async def update(self, name: str, change: SourceChange, user: User) -> Source:
        """Change a source, and sync it. `user` becomes its owner. Raises like `create`."""
        old = await self.get(name)
        spec = (await self._changed(old, change, user)).spec

        def apply(current: Source) -> Source:
            if current.spec != old.spec:
                raise Conflict(f"source {name} has just been changed: try again")
            return replace(_with_request(current), spec=spec)

        return await self.objects.update("", name, apply)

    async def request_sync(self, name: str) -> Source:
        """Ask the leader to fetch and publish a source now. Raises `NotFound`."""
        return await self.objects.update("", name, _with_request)

    async def wait_until_synced(self, source: Source, wait_s: float) -> Source:
        """Return a source once the leader has served this version of it, or after `wait_s`."""
        generation, requests, delay_s = source.metadata.generation, source.status.requests, _POLL_S
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                while (
                    source.status.generation < generation
                    or source.status.requests_served < requests
                ):
                    await asyncio.sleep(delay_s)
                    source = await self.get(source.metadata.name)
                    delay_s = min(1.5 * delay_s, _POLL_S_MAX)
        return source

    async def delete(self, name: str, user: User, *, deletes_jobs: bool) -> bool:
        """Remove a source, and release or delete what it has published. Return whether it existed.

        Raises `Denied`, and `Conflict` if others keep changing it.
        """
        return await retry_on_conflict(lambda: self._delete(name, user, deletes_jobs=deletes_jobs))

    async def _delete(self, name: str, user: User, *, deletes_jobs: bool) -> bool:
        stage = self.new_stage()
        if not await self.objects.staged_in(stage).delete("", name):
            return False
        publication = self.new_publication(stage, name, user)
        await publication.withdraw(is_deleted=deletes_jobs)
        await stage.commit()
        await self.announce(publication, user, f"with source {name}")
        return True

    def new_stage(self) -> StagedWrites:
        """Return a stage for one transaction."""
        return StagedWrites(self._store)

    def new_publication(self, stage: StagedWrites, name: str, user: User) -> Publication:
        """Return an empty publication of a source."""
        from decube.jobs.sources.publication import Publication  # noqa: PLC0415 - imports YAML

        return Publication(self.services, self._choices, stage, name, user)

    async def announce(self, publication: Publication, user: User, reason: str) -> None:
        """Audit a committed publication, and fail the runs that wait for a deleted job's secret."""
        for action in publication.actions:
            if (log := self._guard.audit) is not None:
                entry = log.Entry(
                    request_id=RandomIds().request_id(),
                    user=user,
                    address="",
                    action=action,
                    is_allowed=True,
                    status=_OK,
                    reason=reason,
                )
                log.record(entry)
            if action.permission == Permission("delete", "jobs"):
                name = f"{action.namespace}/{action.name}".removeprefix("/")
                with suppress(NotFound):
                    await self.services.dispatcher.unblock(name)

    def authorize_owner(self, name: str, user: User) -> None:
        """Raise `Denied` unless a user may publish jobs in the namespace of a source."""
        scope = f"{namespace}/" if (namespace := namespace_of(name)) else ""
        self.services.access.authorize(user, Permission("create", "jobs"), scope)

    def credential_of(self, spec: SourceSpec) -> str:
        """Decrypt the token or key of a source; "" if it has none. Raises `KeyMissing`."""
        return self.services.catalog.open(spec.credential).get(_CREDENTIAL, "")

    async def _changed(self, source: Source, change: SourceChange, user: User) -> Source:
        """Return a source with a validated change."""
        self.authorize_owner(source.metadata.name, user)
        old, names = source.spec, SourceSettings.__struct_fields__
        given = {name: value for name in names if (value := getattr(change, name)) is not UNSET}
        is_ssh = parse_git_url(given.get("url", old.url)).scheme == "ssh"
        unused = dict.fromkeys(("username", "ca") if is_ssh else ("known_hosts",), "")
        owned = replace(old, user=user.name, groups=user.groups, method=user.method)
        spec = replace(owned, **(unused | given))
        spec = replace(
            spec, path=normalize_path(spec.path), known_hosts=normalize_text(spec.known_hosts)
        )
        SOURCES.check(replace(source, spec=spec))
        token, key = change.token or "", change.ssh_key or ""
        if spec.url == old.url and change.token is UNSET and change.ssh_key is UNSET:
            kept = self.credential_of(old)
            token, key = ("", kept) if is_ssh else (kept, "")
        credential = select_credential(spec, token, key)
        sealed = await self.services.catalog.seal({_CREDENTIAL: credential} if credential else {})
        return replace(source, spec=replace(spec, credential=sealed))


def _with_request(source: Source) -> Source:
    return replace(source, status=replace(source.status, requests=source.status.requests + 1))
