"""The REST routes of runs: `/api/v1/runs`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import msgspec
from msgspec import UNSET, UnsetType

from decube.jobs.api.rest.authentication import JobNamespace, ListedNamespace
from decube.jobs.namespaces import namespace_of, qualify
from decube.jobs.runs.history import RunQuery
from decube.jobs.runs.states import awaited_approvals
from decube.jobs.runs.types import Attempt, Run, RunRequest, State
from decube.jobs.types import NO_CHOICE, MachineChoice, StoredFile
from decube.jobs.workflows.retry_plan import PlannedStep
from decube.jobs.workflows.time_limit import deadline_of_run
from decube.kit.errors import Invalid
from decube.model.names import ALL_NAMESPACES, quoted
from decube.model.selector import parse_selector
from decube.serving.rest.access import set_object, user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.parameters import ContinueToken, LabelSelector, Limit, Path, Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import STORE_ERRORS, get, post
from decube.serving.rest.streams import interruptible

if TYPE_CHECKING:
    from decube.jobs.api.services import JobServices
    from decube.serving.rest.routing import RestStreams
WAIT_S_MAX: Final = 60
_EXAMPLE: Final = {"job": "hello", "arguments": {"name": "Ann"}}

RUN_ID_SCHEMA: Final = {"type": "string", "pattern": "^[1-9][0-9]{18}$"}
RunId = Annotated[str, Path("The run's id, 19 digits.", name="id", schema=RUN_ID_SCHEMA)]
StateFilter = Annotated[
    str,
    Query(
        "Only runs in this state, such as `RUNNING`. `IN_DOUBT`: runs that wait for a decision. "
        "`AWAITING_APPROVAL`: workflows with a step that awaits approval.",
        strip=True,
    ),
]
FromFailed = Annotated[bool, Query("Reuse the results of the steps that have succeeded.")]
FromStep = Annotated[
    str, Query("Run this step and those after it again, and reuse the other successes.")
]
IdempotencyKey = Annotated[
    str, Query("Repeating a request with this key returns the run that the first one queued.")
]
Force = Annotated[bool, Query("Also cancel the steps of a workflow that have `when: always`.")]
WaitSeconds = Annotated[
    int,
    Query(
        "Respond when the run has finished or the server stops, or after this many seconds.",
        maximum=WAIT_S_MAX,
    ),
]


class RunCreation(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The request body that queues a run.

    Repeating an `idempotency_key` returns the first run. A null `priority` means the job's. The
    result is posted to `callback_url`. `machines` needs a job with `choose_machines`.
    """

    job: str
    arguments: dict[str, str] = {}
    machines: MachineChoice = NO_CHOICE
    priority: int | None = None
    idempotency_key: str = ""
    callback_url: str = ""

    def request(self, namespace: str) -> RunRequest:
        """Convert the body to the service's `RunRequest`. Raises `Invalid`."""
        return RunRequest(
            job=qualify(namespace, self.job, "job"),
            arguments=self.arguments,
            machines=self.machines,
            priority=self.priority,
            idempotency_key=self.idempotency_key,
            callback_url=self.callback_url,
        )


class RunBatch(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The request body that queues several runs. If one is invalid, none is queued."""

    runs: tuple[RunCreation, ...]


class RunView(msgspec.Struct, frozen=True, kw_only=True):
    """A run as the API returns it, without its secret arguments.

    `attempt` is the number of the current attempt; `attempts` lists the earlier ones. A run that
    `is_workflow` has steps instead of a log; the run of a `step` has it as its `parent`. In a
    `namespace`, `job`, `schedule` and `trigger` are `NAMESPACE/NAME`.

    `awaiting_approval` names the steps on which somebody can decide now. A workflow with a time
    limit has a `deadline` once it has started. `machines` are those that were chosen at its start.
    A run of a job from Git has its `source` and `commit`. `retried_as` is its latest retry.
    """

    id: str
    job: str
    state: State
    user: str
    created_at: str
    arguments: dict[str, str]
    priority: int
    attempt: int
    executor: str
    started_at: str
    finished_at: str
    exit_code: int | None
    reason: str
    cancelled_by: str
    schedule: str
    scheduled_at: str
    trigger: str
    retry_of: str
    labels: dict[str, str]
    attempts: tuple[Attempt, ...]
    outputs: dict[str, str]
    files: tuple[StoredFile, ...]
    resource_version: str
    is_workflow: bool
    parent: str
    step: str
    awaiting_approval: list[str]
    deadline: str
    retried_as: str | UnsetType = UNSET
    source: str | UnsetType = UNSET
    commit: str | UnsetType = UNSET
    namespace: str | UnsetType = UNSET
    machines: MachineChoice | UnsetType = UNSET


class RunFound(msgspec.Struct, frozen=True):
    """The response with one run."""

    run: RunView


class RetryPlan(msgspec.Struct, frozen=True):
    """The steps of a retry, in the job's current definition. Only workflows have steps."""

    steps: list[PlannedStep]


class RunsQueued(msgspec.Struct, frozen=True):
    """The ids of queued runs, in the order of the request."""

    ids: list[str]


class RunList(msgspec.Struct, frozen=True):
    """A page of runs, newest first. `continue` is the token of the next page, or ""."""

    runs: list[RunView]
    count: int
    continue_token: str = msgspec.field(name="continue", default="")


def run_view_of(run: Run) -> RunView:
    """Convert a stored run to its API representation."""
    meta, spec, status = run.metadata, run.spec, run.status
    return RunView(
        id=meta.name,
        job=spec.job,
        state=status.state,
        user=spec.user,
        created_at=meta.creation_timestamp,
        arguments=spec.arguments,
        priority=spec.priority,
        attempt=status.attempt,
        executor=status.executor,
        started_at=status.started_at,
        finished_at=status.finished_at,
        exit_code=status.exit_code,
        reason=status.reason,
        cancelled_by=status.cancelled_by,
        schedule=spec.schedule,
        scheduled_at=spec.scheduled_at,
        trigger=spec.trigger,
        retry_of=spec.retry_of,
        retried_as=status.retried_as or UNSET,
        labels=meta.labels,
        attempts=status.attempts,
        outputs=status.outputs,
        files=status.files,
        resource_version=str(meta.resource_version),
        is_workflow=spec.is_workflow,
        parent=spec.parent,
        step=spec.step,
        awaiting_approval=awaited_approvals(run),
        deadline=deadline_of_run(run) if spec.is_workflow else "",
        namespace=namespace_of(spec.job) or UNSET,
        machines=choice_view_of(spec.chosen_machines),
        source=spec.origin.source if spec.origin else UNSET,
        commit=spec.origin.commit if spec.origin else UNSET,
    )


def choice_view_of(choice: MachineChoice) -> MachineChoice | UnsetType:
    """Return a choice of machines for a response, which leaves out an empty one."""
    return UNSET if choice == NO_CHOICE else choice


def scoped(query: RunQuery) -> RunQuery:
    """Return a client's query with the names of its namespace qualified. Raises `Invalid`."""
    if query.namespace == ALL_NAMESPACES:
        return query
    if query.parent and not query.namespace:  # The request was authorized for that run.
        return msgspec.structs.replace(query, namespace=ALL_NAMESPACES)
    return msgspec.structs.replace(
        query,
        job=qualify(query.namespace, query.job, "job"),
        schedule=qualify(query.namespace, query.schedule, "schedule"),
    )


class RunRoutes:
    """The REST handlers that list, create, read, cancel and retry the runs of jobs."""

    def __init__(self, services: JobServices, streams: RestStreams) -> None:
        self._runs = services.runs
        self._workflows = services.workflows
        self._history = services.history
        self._dispatcher = services.dispatcher
        self._streams = streams

    @get("/api/v1/runs", needs("list", "runs"), errors=STORE_ERRORS)
    async def list_runs(
        self,
        *,
        namespace: ListedNamespace = "",
        label_selector: LabelSelector = "",
        job: Annotated[str, Query("Only runs of this job.")] = "",
        user: Annotated[str, Query("Only runs of this user.")] = "",
        state: StateFilter = "",
        schedule: Annotated[str, Query("Only runs of this schedule.")] = "",
        parent: Annotated[str, Query("Only the runs of the steps of this run.", strip=True)] = "",
        limit: Limit = 0,
        continue_token: ContinueToken = "",
    ) -> RunList:
        """List runs.

        The newest first. A page with fewer than `limit` runs can still have a successor. The
        runs of a workflow's own commands are listed only with `parent`.
        """
        query = RunQuery(
            namespace=namespace,
            selector=parse_selector(label_selector),
            job=job,
            user=user,
            state=state.upper(),
            schedule=schedule,
            parent=parent,
            limit=limit,
            before=continue_token,
        )
        page = await self._history.list(scoped(query))
        return RunList([self._to_run_view(run) for run in page.runs], len(page.runs), page.before)

    @post(
        "/api/v1/runs",
        needs("create", "runs"),
        example=_EXAMPLE,
        status=201,
        errors=(404, 409, *STORE_ERRORS),
    )
    async def create_run(
        self, scope: Scope, body: RunCreation, namespace: JobNamespace = ""
    ) -> RunFound:
        """Run a job.

        The run is queued durably before the response. All arguments are validated first.
        """
        run = await self._runs.queue(user_of(scope), body.request(namespace))
        set_object(scope, run.metadata.name)
        return RunFound(self._to_run_view(run))

    @post(
        "/api/v1/runs/batch",
        needs("create", "runs"),
        example={"runs": [_EXAMPLE]},
        status=201,
        errors=(404, 409, *STORE_ERRORS),
    )
    async def create_runs(
        self, scope: Scope, body: RunBatch, namespace: JobNamespace = ""
    ) -> RunsQueued:
        """Queue a batch of runs.

        If one run is invalid, none is queued.
        """
        requests = [run.request(namespace) for run in body.runs]
        runs = await self._runs.queue_all(user_of(scope), requests)
        return RunsQueued([run.metadata.name for run in runs])

    @get("/api/v1/runs/{id}", needs("get", "runs", name="id"), errors=(404, *STORE_ERRORS))
    async def get_run(self, scope: Scope, run_id: RunId, wait: WaitSeconds = 0) -> RunFound:
        """Read a run."""
        if wait > WAIT_S_MAX:
            raise Invalid(
                f"wait {quoted(str(wait))} is longer than {WAIT_S_MAX} seconds", field="wait"
            )
        if wait:
            with interruptible() as end, self._streams.drain.calls(end):
                await self._dispatcher.wait_until_finished(run_id, wait)
            await self._streams.recheck(scope)
        return RunFound(self._to_run_view(await self._runs.get(run_id)))

    @post(
        "/api/v1/runs/{id}/cancel",
        needs("update", "runs", name="id"),
        errors=(404, 409, *STORE_ERRORS),
    )
    async def cancel_run(self, scope: Scope, run_id: RunId, *, force: Force = False) -> RunFound:
        """Cancel a run.

        An active run ends once its executor has stopped it. A workflow stops all its steps and then
        runs those with `when: always`, unless `force` is set. The request can safely be repeated.
        """
        run = await self._runs.cancel(run_id, user_of(scope), is_forced=force)
        return RunFound(self._to_run_view(run))

    @post(
        "/api/v1/runs/{id}/retry",
        needs("create", "runs"),
        status=201,
        errors=(404, 409, *STORE_ERRORS),
    )
    async def retry_run(
        self,
        scope: Scope,
        run_id: RunId,
        *,
        from_failed: FromFailed = False,
        from_step: FromStep = "",
        idempotency_key: IdempotencyKey = "",
    ) -> RunFound:
        """Retry a finished run, as a new run.

        A run in doubt that waits for a decision ends as `LOST` first. The run of another user
        also needs the permission to read it, and its files if the new run gets any.
        """
        run = await self._workflows.retry(
            run_id,
            user_of(scope),
            is_from_failed=from_failed,
            from_step=from_step,
            idempotency_key=idempotency_key,
        )
        set_object(scope, run.metadata.name)
        return RunFound(self._to_run_view(run))

    @get("/api/v1/runs/{id}/retry-plan", needs("create", "runs"), errors=(404, 409, *STORE_ERRORS))
    async def plan_run_retry(
        self,
        scope: Scope,
        run_id: RunId,
        *,
        from_failed: FromFailed = False,
        from_step: FromStep = "",
    ) -> RetryPlan:
        """Say what a retry would reuse, and what it would run again.

        It fails as that retry would, and changes nothing.
        """
        steps = await self._workflows.plan_retry(
            run_id, user_of(scope), is_from_failed=from_failed, from_step=from_step
        )
        return RetryPlan(steps)

    def _to_run_view(self, run: Run) -> RunView:
        return run_view_of(self._dispatcher.with_pending_reason(run))
