"""Creates, reads, updates and deletes job definitions in the store."""

from __future__ import annotations

from contextlib import suppress
from copy import copy
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.guard import OpenGuard
from decube.access.run_tokens import RunTokenHooks
from decube.jobs.admission import AdmittedObjects, NamespaceAdmission
from decube.jobs.definitions.account_policy import AccountPolicy, with_altered_accounts
from decube.jobs.definitions.choice_rules import validate_choice_rules, with_publisher
from decube.jobs.definitions.listing import list_query
from decube.jobs.definitions.managed import managed_error
from decube.jobs.definitions.secrets import JOB_SECRETS
from decube.jobs.definitions.service_accounts import validate_accounts
from decube.jobs.definitions.step_jobs import read_step_jobs
from decube.jobs.definitions.step_validation import steps_weight, validate_steps
from decube.jobs.definitions.validation import (
    parameters_weight,
    validate_definition,
    validate_job,
    validate_qualified_job_name,
)
from decube.jobs.namespaces import GLOBAL, namespace_of, namespace_of_object, short_name
from decube.jobs.types import Job, JobSpec
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import AlreadyExists, Conflict, Corrupt, Denied, Invalid, NotFound
from decube.kit.ids import Ids, RandomIds
from decube.kit.offload import offload
from decube.kit.tasks import cooperative_batches
from decube.model.metadata import ObjectMeta, ResourceVersion, parse_resource_version
from decube.model.names import Name, Namespace
from decube.model.selector import EVERYTHING, Selector
from decube.objects.kind import Kind
from decube.objects.objects import Companions, Objects
from decube.store.pages import READS_PER_TRANSACTION, read_ranges
from decube.store.types import Delete, KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterable

    from decube.access.users import User
    from decube.jobs.definitions.service_accounts import Account
    from decube.jobs.types import Origin
    from decube.objects.codec import UnreadableRows
    from decube.objects.pagination import Page
    from decube.objects.staging import StagedWrites
    from decube.store.protocol import Store

JOBS: Final = Kind(
    "jobs",
    "job",
    Job,
    validate_definition,
    is_namespaced=False,
    check_name=validate_qualified_job_name,
    fields={"namespace": namespace_of_object},
    namespace_of=namespace_of_object,
)
_NO_NAMESPACE: Final = Namespace("")
_PAGE_JOBS: Final = 100
_CLOCK: Final = SystemClock()
_IDS: Final = RandomIds()


def _allow(*_request: object) -> None:
    """Accept every request."""


class DefinitionService:
    """CRUD operations on job definitions.

    A job with a ServiceAccount can be written only with an `author` whom `accounts` authorizes.
    `authorize_choices` raises unless the author may read what its computed choices show.
    """

    def __init__(
        self,
        store: Store,
        unreadable: UnreadableRows,
        *,
        clock: Clock = _CLOCK,
        ids: Ids = _IDS,
        admission: NamespaceAdmission | None = None,
    ) -> None:
        self.authorize_sources: Callable[[Job, User], None] | None = None
        self._store = store
        self._source = ""
        self._objects = AdmittedObjects(store, JOBS, unreadable, clock=clock, ids=ids)
        self._objects.admission = self._admission = admission
        self._secrets = Objects(store, JOB_SECRETS, unreadable, clock=clock, ids=ids)
        self.accounts = AccountPolicy(OpenGuard(), RunTokenHooks())
        self.authorize_choices: Callable[[User | None, str, JobSpec], None] = _allow

    def for_source(self, source: str, stage: StagedWrites) -> DefinitionService:
        """Return the service through which a source stages the changes of a commit."""
        staged = copy(self)
        staged._source = source  # noqa: SLF001 - its own class
        staged._objects = self._objects.staged_in(stage)  # noqa: SLF001
        staged._secrets = self._secrets.staged_in(stage)  # noqa: SLF001
        return staged

    async def set_origin(
        self, name: str, origin: Origin, *, expected: ResourceVersion | None = None
    ) -> None:
        """Record where a job comes from. Raises `NotFound`, `Conflict` and `Corrupt`."""

        def change(job: Job) -> Job:
            return job if job.origin == origin else msgspec.structs.replace(job, origin=origin)

        await self._objects.update(_NO_NAMESPACE, name, change, expected=expected)

    async def create(
        self, name: str, spec: JobSpec, labels: dict[str, str], *, author: User | None = None
    ) -> Job:
        """Publish a job. Raises `Invalid` and `AlreadyExists`."""
        job = Job(ObjectMeta(name=Name(name), labels=labels), spec)
        job = _with_definition(job, job, author, await self._validate(job, author))
        # A job never gets the secrets of a deleted one with the same name.
        leftovers = Delete(KeyRange(self._secrets.key(_NO_NAMESPACE, name)))
        return await self._objects.create(job, companions=Companions(writes=(leftovers,)))

    async def get(self, name: str) -> Job:
        """Read a job. Raises `NotFound`, `Invalid` and `Corrupt`."""
        try:
            return await self._objects.get(_NO_NAMESPACE, name)
        except NotFound as error:
            option = f" -n {namespace}" if (namespace := namespace_of(name)) else ""
            error.details = {"hint": f"`decube jobs list{option}` shows the published jobs"}
            raise

    async def list(
        self,
        selector: Selector = EVERYTHING,
        *,
        namespace: str = GLOBAL,
        limit: int = 0,
        continue_token: str = "",
    ) -> Page[Job]:
        """Read a page of a namespace's jobs; `*` is all. Raises `Invalid` and `Compacted`."""
        return await self._objects.list(list_query(namespace, selector, limit, continue_token))

    async def scan(self) -> AsyncIterator[Job]:
        """Yield all global jobs, reading one page at a time."""
        async for jobs in self._objects.pages():
            for job in jobs:
                if not job.metadata.namespace:
                    yield job

    async def possible_workflows(self, names: Iterable[str]) -> set[str]:
        """Return those of the named jobs that may have steps, without decoding any."""
        found: set[str] = set()
        async for batch in cooperative_batches(names, READS_PER_TRANSACTION):
            reads = [RangeRequest(range=KeyRange(f"{JOBS.root}{name}".encode())) for name in batch]
            for name, read in zip(batch, await read_ranges(self._store, reads), strict=True):
                if read.kvs and b'"steps"' in read.kvs[0].value:
                    found.add(name)
        return found

    async def update(
        self,
        name: str,
        spec: JobSpec,
        labels: dict[str, str],
        *,
        resource_version: str = "",
        author: User | None = None,
    ) -> Job:
        """Replace the definition of a job, only at `resource_version` if that is given.

        Queued runs keep the old definition, except for `max_running`. Raises `NotFound`,
        `Conflict`, `Invalid` and `Corrupt`.
        """
        expected = parse_resource_version(resource_version) if resource_version else None
        new = Job(ObjectMeta(name=Name(name), labels=labels), spec)
        altered = await self._validate(new, author)

        if self._admission is not None and (namespace := namespace_of(name)):
            old = (await self.get(name)).spec
            growth = len(msgspec.json.encode(spec)) - len(msgspec.json.encode(old))
            if growth > 0:
                await self._admission.quotas.admit_object(namespace, growth)

        def change(job: Job) -> Job:
            self._reject_managed(job)
            self.accounts.authorize_replacement(author, name, job.spec)
            return _with_definition(job, new, author, altered)

        return await self._objects.update(_NO_NAMESPACE, name, change, expected=expected)

    async def preview_create(
        self, name: str, spec: JobSpec, labels: dict[str, str], *, author: User | None = None
    ) -> Job:
        """Return the job that `create` would store, or raise its error."""
        job = Job(ObjectMeta(name=Name(name), labels=labels), spec)
        await self._validate(job, author)
        if self._admission is not None:
            await self._admission.admit(namespace_of(name))
        with suppress(NotFound):
            await self.get(name)
            raise AlreadyExists(f"job {name} already exists")
        return job

    async def preview_update(
        self,
        name: str,
        spec: JobSpec,
        labels: dict[str, str],
        *,
        resource_version: str = "",
        author: User | None = None,
    ) -> Job:
        """Return the job that `update` would store, at its old version, or raise its error."""
        expected = parse_resource_version(resource_version) if resource_version else None
        new = Job(ObjectMeta(name=Name(name), labels=labels), spec)
        altered = await self._validate(new, author)
        job = await self.get(name)
        if expected is not None and expected != job.metadata.resource_version:
            raise Conflict(f"job {name} is not at resource version {resource_version}")
        self._reject_managed(job)
        self.accounts.authorize_replacement(author, name, job.spec)
        return _with_definition(job, new, author, altered)

    async def delete(self, name: str, *, resource_version: str = "") -> bool:
        """Delete a job with its secrets. Return whether it existed.

        Its runs continue, except those that still need a secret. Raises `Conflict` and `Invalid`.
        """
        expected = parse_resource_version(resource_version) if resource_version else None
        secrets_version = await self._secrets_resource_version(name)
        is_deleted = await self._objects.delete(
            _NO_NAMESPACE, name, expected=expected, check=self._reject_managed
        )
        if is_deleted and secrets_version is not None:
            # A conflict means that they belong to a new job of the same name by now.
            with suppress(Conflict):
                await self._secrets.delete(_NO_NAMESPACE, name, expected=secrets_version)
        return is_deleted

    async def authorize_secrets(self, name: str, author: User) -> None:
        """Check that a user may change the secrets of a job, which can choose what it executes."""
        with suppress(NotFound):
            self.accounts.authorize_replacement(author, name, (await self.get(name)).spec)

    async def authorize_shared_secret(self, name: str, author: User) -> None:
        """Like `authorize_secrets`, for all jobs that use a shared secret."""
        token = ""
        while True:
            page = await self.list(
                namespace=namespace_of(name), limit=_PAGE_JOBS, continue_token=token
            )
            for job in page.items:
                if any(secret.shared == short_name(name) for secret in job.spec.env_vars.secrets):
                    self.accounts.authorize_replacement(author, job.metadata.name, job.spec)
            if not (token := page.continue_token):
                return

    async def _validate(self, job: Job, author: User | None) -> set[Account]:
        """Validate a job, and return the accounts that it alters. Raises `Invalid`, `Denied`."""
        name, spec = job.metadata.name, job.spec
        await offload(len(job.metadata.labels) + parameters_weight(spec), validate_job, job)
        await offload(steps_weight(spec), validate_steps, spec)
        validate_accounts(name, spec)
        if any(secret.source for secret in spec.env_vars.secrets):
            if author is None or self.authorize_sources is None:
                raise Denied(f"job {name} has secrets from elsewhere: only a user can change it")
            self.authorize_sources(job, author)
        validate_choice_rules(name, spec)
        self.authorize_choices(author, name, spec)
        jobs = await read_step_jobs(name, spec, self.get) if spec.steps else {}
        return self.accounts.authorize_change(author, name, spec, jobs)

    def _reject_managed(self, job: Job) -> None:
        origin = job.origin
        if origin is not None and origin.state == "managed" and origin.source != self._source:
            raise managed_error(f"job {job.metadata.name}", origin.source, origin.file)

    async def _secrets_resource_version(self, name: str) -> ResourceVersion | None:
        try:
            secrets = await self._secrets.get(_NO_NAMESPACE, name)
        except NotFound, Corrupt, Invalid:
            return None
        return secrets.metadata.resource_version


def _with_definition(job: Job, new: Job, author: User | None, altered: set[Account]) -> Job:
    spec, labels = new.spec, new.metadata.labels
    annotations = with_publisher(job.metadata.annotations, spec, author)
    annotations = with_altered_accounts(annotations, altered)
    metadata = msgspec.structs.replace(job.metadata, labels=labels, annotations=annotations)
    return msgspec.structs.replace(job, metadata=metadata, spec=spec, origin=None)
