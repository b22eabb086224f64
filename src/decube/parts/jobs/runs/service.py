"""What users do with runs: queue, find, cancel, and start again."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Conflict, Corrupt, Invalid, NotFound, require
from decube.kit.portions import in_portions
from decube.model.metadata import ObjectMeta, ResourceVersion
from decube.model.timestamps import rfc3339
from decube.objects.codec import stamped
from decube.objects.companions import NO_COMPANIONS
from decube.parts.jobs.definitions.validation import RECEIVERS_MAX
from decube.parts.jobs.definitions.webhook_urls import read_url
from decube.parts.jobs.runs.ids import RunIds
from decube.parts.jobs.runs.states import awaits_decision, cancelled, is_finished, superseded
from decube.parts.jobs.runs.storage import (
    BATCH_MAX,
    RUNS,
    Change,
    idempotency_key,
    in_batches,
    is_absent,
)
from decube.parts.jobs.runs.types import Run, RunRequest, RunSpec
from decube.parts.jobs.types import PRIORITY_MAX, Task
from decube.store.types import (
    KeyRange,
    Put,
    RangeRequest,
    RangeResult,
    Txn,
    TxnResult,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.model.names import Name
    from decube.objects.companions import Companions
    from decube.parts.jobs.definitions.catalog import Catalogue
    from decube.parts.jobs.runs.storage import RunRows
    from decube.parts.jobs.types import Job
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, Operation

KEY_LENGTH_MAX: Final = 256
REQUESTS_MAX: Final = 1000
"""Runs in one request."""
_DRAFTS_AT_ONCE: Final = 20


class Runs:
    """The runs of all jobs."""

    def __init__(self, store: Store, rows: RunRows, catalogue: Catalogue, clock: Clock) -> None:
        self._store = store
        self._rows = rows
        self._catalogue = catalogue
        self._clock = clock
        self.new_id = RunIds(clock).new

    async def queue(
        self,
        user: User,
        request: RunRequest,
        *,
        run_id: Name | None = None,
        companions: Companions = NO_COMPANIONS,
    ) -> Run:
        """Queue a run, with this id if one is given. It is durable when this returns.

        Raises `Invalid`, `Denied`, `NotFound`, and `Conflict` if a compare of `companions` fails.
        """
        run = await self._draft(user, request)
        if run_id is not None:
            run = _with_id(run, run_id)
        (result,) = await self._store_runs([run], companions)
        return result

    async def queue_all(self, user: User, requests: Sequence[RunRequest]) -> list[Run]:
        """Queue many runs. Nothing is queued if one request is invalid.

        Nor if an earlier run has one of the keys and other arguments, which raises `Conflict`.
        """
        if len(requests) > REQUESTS_MAX:
            raise Invalid(f"{len(requests)} runs, at most {REQUESTS_MAX} are allowed", field="runs")
        keys = [(one.job, one.idempotency_key) for one in requests if one.idempotency_key]
        if len(set(keys)) < len(keys):
            raise Invalid("two runs have the same idempotency_key", field="idempotency_key")
        jobs: dict[str, Job] = {}
        drafts: list[Run] = []
        async for portion in in_portions(requests, _DRAFTS_AT_ONCE):
            drafts += [await self._draft(user, request, jobs) for request in portion]
        await self._check_keys([run for run in drafts if run.spec.idempotency_key])
        return await self._store_runs(drafts)

    async def get(self, run_id: str) -> Run:
        """Read a run. Raises `Invalid` and `NotFound`."""
        return await self._rows.get(run_id)

    async def cancel(self, run_id: str, user: User) -> Run:
        """Cancel a run. If an executor has it, that stops it first. Raises `NotFound`."""
        change = partial(cancelled, user=user.name, now=self._clock.now())
        return await self._rows.change(Change(run_id, change))

    async def retry(self, run_id: str, user: User) -> Run:
        """Queue a finished run again, as the job is published now. Raises like `queue`.

        A run that waits for a decision ends as LOST. The new one has its own id and log.
        """
        run = await self.get(run_id)
        if not is_finished(run) and not awaits_decision(run):
            raise Conflict(f"run {run_id} has not finished: cancel it first")
        spec = run.spec
        if spec.is_recreated:
            raise Conflict(
                f"the parameters of run {run_id} were lost when the store went back in time",
                hint=f"`decube jobs execute {spec.job}` starts a new run",
            )
        request = RunRequest(
            job=spec.job,
            arguments=self._arguments_of(run),
            priority=spec.priority,
            callback_url=spec.callback_url,
            retry_of=run_id,
        )
        draft = await self._draft(user, request)
        if not is_finished(run):
            end = partial(superseded, user=user.name, now=self._clock.now())
            await self._rows.change(Change(run_id, end))
        (queued,) = await self._store_runs([draft])
        return queued

    async def limits_of(self, job: str) -> dict[str, int]:
        """Return the limits that a run of a job counts for; none if it is not published."""
        try:
            return _limits(await self._catalogue.get(job), RunRequest(job=job))
        except (NotFound, Invalid, Corrupt):
            return {}

    async def _draft(
        self, user: User, request: RunRequest, jobs: dict[str, Job] | None = None
    ) -> Run:
        """Check a request and return its run."""
        jobs = {} if jobs is None else jobs
        job = jobs.get(request.job) or await self._catalogue.get(request.job)
        jobs[request.job] = job
        arguments = await self._catalogue.check(job, user, request.arguments)
        priority = job.spec.priority if request.priority is None else request.priority
        if not 0 <= priority <= PRIORITY_MAX:
            raise Invalid(
                f"priority {priority} is not between 0 and {PRIORITY_MAX}", field="priority"
            )
        if len(request.idempotency_key) > KEY_LENGTH_MAX:
            raise Invalid(
                f"idempotency_key has more than {KEY_LENGTH_MAX} characters",
                field="idempotency_key",
            )
        if request.callback_url:
            read_url(request.callback_url, "callback_url")
        secret = arguments.secret
        spec = RunSpec(
            job=request.job,
            task=_task(job),
            arguments=dict(arguments.plain),
            secret_arguments=await self._catalogue.seal(secret),
            secret_names=(*(one.name for one in job.spec.env_vars.secrets), *secret),
            user=user.name,
            priority=priority,
            limits=_limits(job, request),
            notify=(*job.spec.notify, *request.notify)[:RECEIVERS_MAX],
            idempotency_key=request.idempotency_key,
            callback_url=request.callback_url,
            schedule=request.schedule,
            scheduled_at=request.scheduled_at,
            retry_of=request.retry_of,
        )
        metadata = ObjectMeta(
            name=self.new_id(),
            creation_timestamp=rfc3339(self._clock.now()),
            labels=job.metadata.labels,
        )
        return Run(metadata, spec)

    async def _store_runs(
        self, drafts: Sequence[Run], companions: Companions = NO_COMPANIONS
    ) -> list[Run]:
        """Store runs. Returns an earlier run with the same idempotency key."""
        stored = []
        creations = ((run, self._creation(run)) for run in drafts)
        for batch in in_batches(creations, lambda creation: creation[1]):
            nested = tuple(txn for _, txn in batch)
            answer = await self._store.txn(
                Txn(compares=companions.compares, success=(*nested, *companions.writes))
            )
            if not answer.succeeded:
                raise Conflict("the run was not queued: what it depends on has changed")
            for (run, _), result in zip(batch, answer.results, strict=False):
                require(isinstance(result, TxnResult), "a nested transaction has its own result")
                if isinstance(result, TxnResult) and result.succeeded:
                    stored.append(stamped(run, ResourceVersion(result.revision)))
                else:
                    stored.append(await self._earlier(run, result))
        return stored

    async def _check_keys(self, drafts: Sequence[Run]) -> None:
        """Raise `Conflict` if an earlier run has the same idempotency key and other arguments."""
        for start in range(0, len(drafts), BATCH_MAX):
            some = drafts[start : start + BATCH_MAX]
            reads = tuple(_read_key(run) for run in some)
            answer = await self._store.txn(Txn(success=reads))
            for run, found in zip(some, answer.results, strict=True):
                if isinstance(found, RangeResult) and found.kvs:
                    await self._same(run, found.kvs[0])

    def _creation(self, run: Run) -> Txn:
        key = RUNS.key(run.metadata.namespace, run.metadata.name)
        writes: list[Operation] = [Put(key, self._rows.codec.encode(run))]
        compares = [is_absent(key)]
        reads: tuple[Operation, ...] = ()
        if run.spec.idempotency_key:
            name = idempotency_key(run.spec)
            compares.append(is_absent(name))
            writes.append(Put(name, run.metadata.name.encode()))
            reads = (_read_key(run),)
        return Txn(compares=tuple(compares), success=tuple(writes), failure=reads)

    async def _earlier(self, run: Run, result: object) -> Run:
        """Return the run that an earlier request with the same key queued."""
        reads = result.results if isinstance(result, TxnResult) else ()
        rows = reads[0].kvs if reads and isinstance(reads[0], RangeResult) else ()
        if not rows:
            # Another server made the same id in this millisecond.
            (stored,) = await self._store_runs([_with_id(run, self.new_id())])
            return stored
        return await self._same(run, rows[0])

    async def _same(self, run: Run, key: KeyValue) -> Run:
        """Return the run that an idempotency key names. Raises `Conflict` if it is another one."""
        earlier = await self.get(key.value.decode())
        if self._arguments_of(earlier) != self._arguments_of(run):
            raise Conflict(
                f"run {earlier.metadata.name} has the same idempotency key and other arguments"
            )
        return earlier

    def _arguments_of(self, run: Run) -> dict[str, str]:
        """Return all arguments, also the secret ones. Raises `KeyMissing`."""
        return {**run.spec.arguments, **self._catalogue.open(run.spec.secret_arguments)}


def _read_key(run: Run) -> RangeRequest:
    return RangeRequest(range=KeyRange(idempotency_key(run.spec)))


def _with_id(run: Run, run_id: Name) -> Run:
    metadata = msgspec.structs.replace(run.metadata, name=run_id)
    return msgspec.structs.replace(run, metadata=metadata)


def _task(job: Job) -> Task:
    spec = job.spec
    return Task(**{name: getattr(spec, name) for name in Task.__struct_fields__})


def _limits(job: Job, request: RunRequest) -> dict[str, int]:
    """Return the limits that a run of the job counts for, by name."""
    spec, limits = job.spec, {}
    if request.is_alone:
        limits[f"schedule/{request.schedule}"] = 1
    if spec.max_running:
        limits[f"job/{job.metadata.name}"] = spec.max_running
    for label, number in spec.max_running_by_label.items():
        if label in job.metadata.labels:
            limits[f"label/{label}={job.metadata.labels[label]}"] = number
    return limits
