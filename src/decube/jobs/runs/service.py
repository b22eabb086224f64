"""The user-facing operations on runs: queue, read, cancel and retry."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, Final

import msgspec

from decube.jobs.definitions.steps import (
    in_execution_order,
    max_running_of,
    must_not_overlap,
    parameter_types_of,
)
from decube.jobs.definitions.validation import RECEIVERS_MAX
from decube.jobs.namespaces import namespace_of
from decube.jobs.runs.dispatch.matching import required_features
from decube.jobs.runs.ids import RunIdGenerator
from decube.jobs.runs.requesters import requesters_behind
from decube.jobs.runs.states import awaits_decision, cancel, is_finished, supersede
from decube.jobs.runs.storage import RunUpdate, idempotency_key
from decube.jobs.runs.transactions import BATCH_MAX, RunWrite, in_batches, operations_of
from decube.jobs.runs.types import Run, RunRequest, RunSpec
from decube.jobs.types import NO_CHOICE, PRIORITY_MAX, InputFile, Job, Task
from decube.kit.errors import Conflict, Corrupt, Invalid, NotFound, require
from decube.kit.tasks import cooperative_batches
from decube.model.metadata import ObjectMeta, ResourceVersion
from decube.model.timestamps import rfc3339
from decube.notifications.addresses import parse_webhook_url
from decube.objects.codec import stamped
from decube.objects.objects import NO_COMPANIONS, Companions
from decube.store.types import KeyRange, Put, RangeRequest, RangeResult, Txn, TxnResult, is_absent

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from decube.access.users import User
    from decube.jobs.admission import NamespaceAdmission
    from decube.jobs.definitions.catalog import JobCatalog
    from decube.jobs.runs.storage import RunStorage
    from decube.jobs.types import JobSpec, StepJob
    from decube.kit.clock import Clock
    from decube.model.names import Name
    from decube.objects.objects import Companions
    from decube.store.protocol import Store
    from decube.store.types import Compare, KeyValue, Operation

    RequireAccounts = Callable[[str, JobSpec, Mapping[str, StepJob]], Awaitable[None]]
    AdmitChoices = Callable[[Job, RunSpec], Awaitable[RunSpec]]
    InputsOf = Callable[
        [Job, Mapping[str, str], User, Sequence[InputFile]], Awaitable[tuple[InputFile, ...]]
    ]

IDEMPOTENCY_KEY_LENGTH_MAX: Final = 256
BATCH_RUNS_MAX: Final = 1000
"""The maximum number of runs in one batch request."""
_RUNS_PER_YIELD: Final = 20
_task_fields_of: Final = attrgetter(*Task.__struct_fields__)


async def _no_inputs(*_request: object) -> tuple[InputFile, ...]:
    return ()


async def _without_choices(_job: Job, spec: RunSpec) -> RunSpec:
    return spec


async def _allow(*_request: object) -> None:
    """Accept every request."""


class RunService:
    """Queues, reads, cancels and retries runs.

    `inputs_of` looks up the uploads that the arguments of a job name. `authorize_read` raises
    `Denied` unless a user may read a resource of a run. `require_accounts` raises unless the
    ServiceAccounts of a job and its steps can be used. `admit_choices` checks computed choices,
    and gives a run its machines.
    """

    def __init__(
        self, store: Store, storage: RunStorage, catalog: JobCatalog, clock: Clock
    ) -> None:
        self._store = store
        self._storage = storage
        self._catalog = catalog
        self._clock = clock
        self.new_id = RunIdGenerator(clock).new
        self.admission: NamespaceAdmission | None = None
        self.inputs_of: InputsOf = _no_inputs
        self.authorize_read: Callable[[User, str, str], Awaitable[None]] = _allow
        self.require_accounts: RequireAccounts = _allow
        self.admit_choices: AdmitChoices = _without_choices

    async def queue(
        self,
        user: User,
        request: RunRequest,
        *,
        run_id: Name | None = None,
        companions: Companions = NO_COMPANIONS,
    ) -> Run:
        """Durably queue a run, with `run_id` if that is given.

        `companions` are committed in the same transaction. Raises `Invalid`, `Denied`, `NotFound`,
        and `Conflict` if a comparison of `companions` fails.
        """
        run = await self._build_run(user, request, self._catalog)
        if run_id is not None:
            run = _with_run_id(run, run_id)
        (result,) = await self._store_runs([run], companions)
        return result

    async def queue_all(self, user: User, requests: Sequence[RunRequest]) -> list[Run]:
        """Queue a batch of runs. Nothing is queued if any request is invalid.

        Raises `Conflict`, also without queueing, if an idempotency key was used with other
        arguments.
        """
        if len(requests) > BATCH_RUNS_MAX:
            raise Invalid(
                f"{len(requests)} runs, at most {BATCH_RUNS_MAX} are allowed", field="runs"
            )
        keys = [
            (request.job, request.idempotency_key)
            for request in requests
            if request.idempotency_key
        ]
        if len(set(keys)) < len(keys):
            raise Invalid("two runs have the same idempotency_key", field="idempotency_key")
        catalog = self._catalog.cached()
        drafts: list[Run] = []
        async for chunk in cooperative_batches(requests, _RUNS_PER_YIELD):
            drafts += [await self._build_run(user, request, catalog) for request in chunk]
        await self._validate_idempotency_keys([run for run in drafts if run.spec.idempotency_key])
        return await self._store_runs(drafts)

    async def get(self, run_id: str) -> Run:
        """Read a run. Raises `Invalid` and `NotFound`."""
        return await self._storage.get(run_id)

    async def get_for_retry(self, run_id: str, user: User, *, takes_results: bool) -> Run:
        """Read a run of the user, or one that they may read with all that its retry gets of it.

        Raises `Invalid`, `NotFound` and `Denied`.
        """
        try:
            run = await self.get(run_id)
        except NotFound:
            await self.authorize_read(user, "runs", run_id)
            raise
        if run.spec.user != user.name:
            await self.authorize_read(user, "runs", run_id)
            if run.spec.inputs or takes_results:
                await self.authorize_read(user, "runs/files", run_id)
        return run

    async def cancel(self, run_id: str, user: User, *, is_forced: bool = False) -> Run:
        """Cancel a run. An active run ends once its executor has stopped it. Raises `NotFound`.

        If `is_forced`, a workflow does not clean up.
        """
        transition = partial(cancel, user=user.name, now=self._clock.now(), is_forced=is_forced)
        return await self._storage.update(RunUpdate(run_id, transition))

    async def authorize(self, job: str, user: User) -> None:
        """Raise `NotFound` or `Denied` unless a job and those of its steps admit a user."""
        catalog = self._catalog.cached()
        await catalog.get(job)
        await catalog.authorize(job, user)

    async def find_by_key(self, user: User, job: str, key: str) -> Run | None:
        """Return the run that a user has queued with an idempotency key, if any."""
        if not key:
            return None
        row_key = idempotency_key(RunSpec(job=job, user=user.name, idempotency_key=key))
        rows = (await self._store.range(RangeRequest(range=KeyRange(row_key)))).kvs
        return await self.get(rows[0].value.decode()) if rows else None

    async def require_retryable(self, run: Run) -> None:
        """Raise `Conflict` if a run is a step, is active, or has lost its parameters."""
        run_id, spec = run.metadata.name, run.spec
        if parent := spec.parent:
            top = parent
            with suppress(NotFound):  # the history can have dropped a workflow
                while outer := (await self.get(top)).spec.parent:
                    top = outer
            raise Conflict(
                f"run {run_id} is step {spec.step} of run {parent}: retry the workflow",
                hint=f"`decube jobs retry {top} --from-failed` keeps the steps that succeeded",
            )
        if not is_finished(run) and not awaits_decision(run):
            raise Conflict(f"run {run_id} has not finished: cancel it first")
        if spec.is_recreated:
            raise Conflict(
                f"the parameters of run {run_id} were lost when the store went back in time",
                hint=f"`decube jobs run {spec.job}` starts a new run",
            )

    async def build_retry(self, run: Run, user: User, key: str = "") -> Run:
        """Build a new run with the arguments of an earlier one, and the job's current definition.

        `key` is its idempotency key. Raises like `queue`.
        """
        spec = run.spec
        request = RunRequest(
            job=spec.job,
            arguments=self._decrypted_arguments(run),
            machines=NO_CHOICE if spec.machines == NO_CHOICE else spec.chosen_machines,
            priority=spec.priority,
            callback_url=spec.callback_url,
            idempotency_key=key,
            retry_of=run.metadata.name,
            earlier_users=tuple(dict.fromkeys((*spec.earlier_users, spec.user))),
        )
        return await self._build_run(user, request, self._catalog, spec.inputs)

    async def queue_retry(self, run: Run, draft: Run, user: User) -> Run:
        """Queue the retry of a run. One that awaits a decision after a rollback ends as LOST first.

        Raises `Conflict` if another retry was faster: only one gets the approvals of a workflow.
        """
        if not is_finished(run):
            transition = partial(supersede, user=user.name, now=self._clock.now())
            await self._storage.update(RunUpdate(run.metadata.name, transition))
        companions = await self._storage.retry_marking(run, draft.metadata.name)
        (queued,) = await self._store_runs([draft], companions)
        return queued

    def prepare_record(self, run: Run) -> tuple[Operation, ...]:
        """Return the writes that add a finished run to the history and notify its receivers."""
        return operations_of([self._storage.creation(run)])

    async def limits_of(self, job: str) -> dict[str, int]:
        """Return the concurrency limits of a job; none if the job does not exist."""
        try:
            return concurrency_limits(await self._catalog.get(job), RunRequest(job=job))
        except NotFound, Invalid, Corrupt:
            return {}

    async def _build_run(
        self,
        user: User,
        request: RunRequest,
        catalog: JobCatalog,
        retried: Sequence[InputFile] = (),
    ) -> Run:
        """Validate a request and build its run, without storing it. It may use `retried` files."""
        job = await catalog.get(request.job)
        arguments = await catalog.admit(job, user, request.arguments)
        priority = job.spec.priority if request.priority is None else request.priority
        if not 0 <= priority <= PRIORITY_MAX:
            raise Invalid(
                f"priority {priority} is not between 0 and {PRIORITY_MAX}", field="priority"
            )
        if len(request.idempotency_key) > IDEMPOTENCY_KEY_LENGTH_MAX:
            raise Invalid(
                f"idempotency_key has more than {IDEMPOTENCY_KEY_LENGTH_MAX} characters",
                field="idempotency_key",
            )
        if request.callback_url:
            parse_webhook_url(request.callback_url, "callback_url")
        if request.trigger or request.schedule:
            _reject_files(job, arguments.plain)
        secret, inputs = arguments.secret, await self.inputs_of(job, arguments.plain, user, retried)
        spec = RunSpec(
            job=request.job,
            task=Task(*_task_fields_of(job.spec)),
            arguments=dict(arguments.plain),
            secret_arguments=await catalog.seal(secret),
            secret_names=(*(declared.name for declared in job.spec.env_vars.secrets), *secret),
            secret_options=job.spec.env_vars.secret_options,
            user=user.name,
            priority=priority,
            limits=concurrency_limits(job, request),
            notify=(*job.spec.notify, *request.notify)[:RECEIVERS_MAX],
            idempotency_key=request.idempotency_key,
            callback_url=request.callback_url,
            schedule=request.schedule,
            scheduled_at=request.scheduled_at,
            trigger=request.trigger,
            retry_of=request.retry_of,
            inputs=inputs,
            machines=request.machines,
            features=required_features(job.spec, inputs, job.spec.env_vars.secrets, job.origin),
            origin=job.origin,
            log_groups=job.spec.log_groups,
        )
        if job.spec.steps:
            spec = msgspec.structs.replace(
                as_workflow(spec, job.spec, await catalog.admit_steps(job, user, arguments)),
                secret_parameters=tuple(secret),
                earlier_users=(*request.earlier_users, *requesters_behind(user)),
            )
        await self.require_accounts(request.job, job.spec, spec.step_jobs)
        metadata = ObjectMeta(
            name=self.new_id(),
            namespace=namespace_of(request.job),
            creation_timestamp=rfc3339(self._clock.now()),
            labels=job.metadata.labels,
        )
        return await self._with_choices(job, Run(metadata, spec))

    async def _with_choices(self, job: Job, run: Run) -> Run:
        """Admit a run's choices. A repeated request gets its first run even if they are gone."""
        try:
            return Run(run.metadata, await self.admit_choices(job, run.spec))
        except Invalid:
            if run.spec.idempotency_key:
                for key in (await self._store.range(_read_idempotency_key(run))).kvs:
                    return await self._run_for_idempotency_key(run, key)
            raise

    async def _store_runs(
        self, drafts: Sequence[Run], companions: Companions = NO_COMPANIONS
    ) -> list[Run]:
        """Store new runs. For a repeated idempotency key, return the existing run instead."""
        drafts, compares = await self._admit_to_namespaces(drafts)
        compares += companions.compares
        stored = []
        creations = ((run, self._build_creation(run)) for run in drafts)
        for batch in in_batches(creations, lambda creation: creation[1]):
            nested = operations_of([write for _, write in batch])
            response = await self._store.txn(
                Txn(compares=compares, success=(*nested, *companions.writes))
            )
            if not response.succeeded:
                raise Conflict("the run was not queued: what it depends on has changed")
            for (run, _), result in zip(batch, response.results, strict=False):
                require(isinstance(result, TxnResult), "a nested transaction has its own result")
                if isinstance(result, TxnResult) and result.succeeded:
                    stored.append(stamped(run, ResourceVersion(result.revision)))
                else:
                    stored.append(await self._resolve_create_conflict(run, result))
        return stored

    async def _admit_to_namespaces(
        self, drafts: Sequence[Run]
    ) -> tuple[Sequence[Run], tuple[Compare, ...]]:
        """Return new runs with the uids of their Namespaces, and the conditions for their write."""
        namespaces = {run.metadata.namespace for run in drafts} - {""}
        if self.admission is None or not namespaces:
            return drafts, ()
        uids = {"": ""}
        compares: list[Compare] = []
        for namespace in namespaces:
            own = [run for run in drafts if run.metadata.namespace == namespace]
            admitted = await self.admission.admit(namespace, own)
            uids[namespace] = admitted.uid
            compares += admitted.compares
        replace = msgspec.structs.replace
        runs = [
            replace(run, spec=replace(run.spec, namespace_uid=uids[run.metadata.namespace]))
            for run in drafts
        ]
        return runs, tuple(compares)

    async def _validate_idempotency_keys(self, drafts: Sequence[Run]) -> None:
        """Raise `Conflict` if an idempotency key was used before with other arguments."""
        for start in range(0, len(drafts), BATCH_MAX):
            batch = drafts[start : start + BATCH_MAX]
            reads = tuple(_read_idempotency_key(run) for run in batch)
            response = await self._store.txn(Txn(success=reads))
            for run, result in zip(batch, response.results, strict=True):
                if isinstance(result, RangeResult) and result.kvs:
                    await self._run_for_idempotency_key(run, result.kvs[0])

    def _build_creation(self, run: Run) -> RunWrite:
        creation = self._storage.creation(run)
        if not run.spec.idempotency_key:
            return creation
        key = idempotency_key(run.spec)
        txn = Txn(
            compares=(*creation.txn.compares, is_absent(key)),
            success=(*creation.txn.success, Put(key, run.metadata.name.encode())),
            failure=(_read_idempotency_key(run),),
        )
        return RunWrite(txn, creation.revisions)

    async def _resolve_create_conflict(self, run: Run, result: object) -> Run:
        """Handle a failed create: return the run with this idempotency key, or retry the id."""
        reads = result.results if isinstance(result, TxnResult) else ()
        rows = reads[0].kvs if reads and isinstance(reads[0], RangeResult) else ()
        if not rows:
            # Another server made the same id in this millisecond.
            (stored,) = await self._store_runs([_with_run_id(run, self.new_id())])
            return stored
        return await self._run_for_idempotency_key(run, rows[0])

    async def _run_for_idempotency_key(self, run: Run, key: KeyValue) -> Run:
        """Return the run of an idempotency key. Raises `Conflict` if its arguments differ."""
        existing = await self.get(key.value.decode())
        if self._decrypted_arguments(existing) != self._decrypted_arguments(run):
            raise Conflict(
                f"run {existing.metadata.name} has the same idempotency key and other arguments"
            )
        if existing.spec.machines != run.spec.machines:
            raise Conflict(
                f"run {existing.metadata.name} has the same idempotency key and other machines"
            )
        return existing

    def _decrypted_arguments(self, run: Run) -> dict[str, str]:
        """Return all arguments of a run, with the secret ones decrypted. Raises `KeyMissing`."""
        return {**run.spec.arguments, **self._catalog.open(run.spec.secret_arguments)}


def _reject_files(job: Job, arguments: Mapping[str, str]) -> None:
    """Keep a webhook from naming its owner's uploads, after a parameter has become a file."""
    for parameter in job.spec.env_vars.args:
        if parameter.type == "file" and parameter.name in arguments:
            raise Invalid(
                f"parameter {parameter.name} is a file, which no schedule or trigger can give",
                field=parameter.name,
            )


def _read_idempotency_key(run: Run) -> RangeRequest:
    return RangeRequest(range=KeyRange(idempotency_key(run.spec)))


def _with_run_id(run: Run, run_id: Name) -> Run:
    metadata = msgspec.structs.replace(run.metadata, name=run_id)
    return msgspec.structs.replace(run, metadata=metadata)


def as_workflow(spec: RunSpec, workflow: JobSpec, jobs: dict[str, StepJob]) -> RunSpec:
    """Give a run the definition of a workflow, and of the `jobs` that its steps name."""
    limits = spec.limits
    is_unlimited = workflow.max_running is None and not must_not_overlap(workflow)
    if is_unlimited and any(must_not_overlap(job.spec) for job in jobs.values()):
        limits = {**limits, f"nesting/{spec.job}": 1}
    return msgspec.structs.replace(
        spec,
        limits=limits,
        is_workflow=True,
        steps=in_execution_order(workflow.steps),
        step_jobs=jobs,
        parameter_types=parameter_types_of(workflow),
        workflow_timeout_seconds=workflow.workflow_timeout_seconds,
    )


def concurrency_limits(job: Job, request: RunRequest) -> dict[str, int]:
    """Return the concurrency limits that apply to a run of a job, by name."""
    spec, limits = job.spec, {}
    if request.is_alone:
        limits[f"schedule/{request.schedule}"] = 1
    if max_running := max_running_of(spec):
        limits[f"job/{job.metadata.name}"] = max_running
    # One team must not be able to fill a limit of another.
    scope = f" in {namespace}" if (namespace := namespace_of(job.metadata.name)) else ""
    for label, limit in spec.max_running_by_label.items():
        if label in job.metadata.labels:
            limits[f"label/{label}={job.metadata.labels[label]}{scope}"] = limit
    return limits
