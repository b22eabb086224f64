"""The REST routes of job definitions: `/api/v1/jobs`.

A job's JSON is flat: the fields of `JobSpec`, next to its name and labels. Requests reject unknown
fields at every level, while stored jobs keep the fields of newer releases.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Annotated, Final, Literal

import msgspec
from msgspec import UNSET, UnsetType

from decube.jobs.api.rest.authentication import JobNamespace, ListedNamespace
from decube.jobs.definitions.step_warnings import message_warnings, step_warnings
from decube.jobs.definitions.steps import max_running_of
from decube.jobs.definitions.validation import VARIABLE_LENGTH_MAX
from decube.jobs.namespaces import namespace_of, qualify
from decube.jobs.types import (
    Approval,
    ChoiceSource,
    EnvVars,
    FanOut,
    ForEach,
    Job,
    JobSpec,
    KubernetesKey,
    MachineRules,
    Notification,
    Origin,
    Parameter,
    Retries,
    SecretName,
    Step,
    StepCondition,
    StepInput,
    VaultKey,
)
from decube.kit.errors import Invalid
from decube.model import labels
from decube.model.names import quoted
from decube.model.selector import parse_selector
from decube.serving.rest.access import set_dry_run, set_object, user_of
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.openapi.schemas import label_map
from decube.serving.rest.parameters import (
    ContinueToken,
    ExpectedVersion,
    LabelSelector,
    Limit,
    Path,
    Query,
    Schema,
)
from decube.serving.rest.permissions import needs
from decube.serving.rest.preconditions import etag_header, read_condition
from decube.serving.rest.responses import Deleted, json_response
from decube.serving.rest.routing import STORE_ERRORS, delete, get, post, put

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.jobs.definitions.service import DefinitionService
    from decube.jobs.schedules.service import ScheduleService
    from decube.jobs.triggers.service import TriggerService

_EXAMPLE_NAME: Final = "hello"
"""The job in the OpenAPI examples, which work when they are sent one after another."""
_EXAMPLE: Final = {
    "name": _EXAMPLE_NAME,
    "description": "Greets somebody",
    "command": ["sh", "-c", 'echo "Hello $name"'],
    "env_vars": {"args": [{"name": "name", "description": "Whom to greet", "required": True}]},
}

JobName = Annotated[
    str,
    Path("The job's name.", schema={"$ref": "#/components/schemas/JobName"}, example=_EXAMPLE_NAME),
]
DryRun = Annotated[bool, Query("Check the request and return the job, but store nothing.")]


class JobChoiceSource(ChoiceSource, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The objects of the cluster, or the output of a job, that are a parameter's choices."""


class JobMachineRules(MachineRules, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """Lets the requester of a run choose its machines."""


class JobParameter(Parameter, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A parameter of a job, passed to it as an environment variable."""

    choices_from: JobChoiceSource | None = None


class JobKubernetesKey(KubernetesKey, frozen=True, forbid_unknown_fields=True):
    """A key of a Kubernetes Secret in the job's namespace."""


class JobVaultKey(VaultKey, frozen=True, forbid_unknown_fields=True):
    """A key of a secret in the server's Vault."""


class JobSecretName(SecretName, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A secret that the job needs."""

    kubernetes: JobKubernetesKey | None = None
    vault: JobVaultKey | None = None


class JobRetries(Retries, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The retry policy of a job's runs."""


class JobNotification(Notification, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A receiver that is notified when a run of the job finishes."""


class JobVariables(EnvVars, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The secrets and parameters that a job receives as environment variables."""

    secrets: tuple[JobSecretName, ...] = ()
    args: tuple[JobParameter, ...] = ()


class JobStepInput(StepInput, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A value or file of an earlier step, or a parameter, that a step takes."""


class JobStepCondition(StepCondition, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A test that must hold for a step to run."""


class JobFanOut(FanOut, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """Runs a step once on each executor that has its labels."""


class JobForEach(ForEach, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """Runs a step once for each item of a list."""


class JobApproval(Approval, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """Makes a step wait for the decision of a member of a group."""

    parameters: tuple[JobParameter, ...] = ()


class JobStep(Step, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A step of a workflow: a command, another job, or an approval."""

    approval: JobApproval | None = None
    conditions: tuple[JobStepCondition, ...] = ()
    fan_out: JobFanOut | None = None
    for_each: JobForEach | None = None
    inputs: tuple[JobStepInput, ...] = ()
    retries: JobRetries | None = None


class JobBody(JobSpec, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The request body that creates or replaces a job. Absent fields get their defaults.

    In an update, `name` must be absent or match the URL, and `resource_version` is a precondition.
    `namespace` must be absent or match that of the query. The last five fields are set by the
    server, and ignored here.
    """

    name: str = ""
    namespace: str = ""
    labels: dict[str, str] = msgspec.field(default_factory=dict)
    env_vars: JobVariables = JobVariables()
    retries: JobRetries = JobRetries()
    notify: tuple[JobNotification, ...] = ()
    steps: tuple[JobStep, ...] = ()
    choose_machines: JobMachineRules | None = None
    resource_version: str = ""
    created_at: str | UnsetType = UNSET
    updated_at: str | UnsetType = UNSET
    uid: str | UnsetType = UNSET
    generation: int | UnsetType = UNSET
    origin: Origin | UnsetType = UNSET

    def qualified_name(self, namespace: str) -> str:
        """Return the job's name in the namespace of a request. Raises `Invalid`."""
        if self.namespace not in ("", namespace):
            raise Invalid(
                f"namespace {quoted(self.namespace)} is not that of the request: give it as the "
                "query parameter namespace too",
                field="namespace",
            )
        return qualify(namespace, self.name)

    def spec(self) -> JobSpec:
        """Convert the body to a `JobSpec` of the stored types, so that specs can be compared."""
        return msgspec.convert(msgspec.to_builtins(self), JobSpec)


class JobView(JobSpec, frozen=True, kw_only=True, omit_defaults=False):
    """A published job, as the API returns it. In a `namespace`, its `name` is `NAMESPACE/NAME`."""

    name: str
    namespace: str | UnsetType = UNSET
    restrict_logs: bool | UnsetType = UNSET  # type: ignore[assignment]
    service_account: str | UnsetType = UNSET  # type: ignore[assignment]
    choose_machines: MachineRules | UnsetType = UNSET  # type: ignore[assignment]
    labels: dict[str, str]
    created_at: str
    updated_at: str
    resource_version: str
    uid: str
    generation: int
    origin: Origin | UnsetType = UNSET


class JobStored(msgspec.Struct, frozen=True):
    """The response to creating or updating a job.

    `warnings` names the schedules and triggers that cannot start this definition, with the reasons,
    and the steps that probably do not do what was meant, such as an approval that guards nothing.
    """

    job: JobView
    success: Literal[True] = True
    warnings: tuple[str, ...] = ()


class JobFound(msgspec.Struct, frozen=True):
    """The response with one job, and the `warnings` about its steps."""

    job: JobView
    found: Literal[True] = True
    warnings: tuple[str, ...] = ()


class JobList(msgspec.Struct, frozen=True):
    """A page of jobs at `resource_version`.

    `count` is the number on this page. `continue` is the token of the next page, or "".
    `unreadable` is the number of omitted keys whose value is not a job, and `unreadable_names`
    contains the first of them.
    """

    jobs: list[JobView]
    count: int
    resource_version: str
    continue_token: str = msgspec.field(name="continue", default="")
    unreadable: int = 0
    unreadable_names: tuple[str, ...] = ()


def job_view_of(job: Job) -> JobView:
    """Convert a stored job to its API representation."""
    metadata = job.metadata
    fields = msgspec.structs.asdict(job.spec)
    # These are absent unless they are set.
    for name in ("restrict_logs", "choose_machines", "service_account"):
        fields[name] = fields[name] or UNSET
    fields |= {"on_lost": job.spec.loss_policy, "max_running": max_running_of(job.spec)}
    return JobView(
        **fields,
        name=metadata.name,
        namespace=namespace_of(metadata.name) or UNSET,
        labels=metadata.labels,
        created_at=metadata.creation_timestamp,
        updated_at=metadata.update_timestamp,
        resource_version=str(metadata.resource_version),
        uid=metadata.uid,
        generation=metadata.generation,
        origin=job.origin or UNSET,
    )


def _without_shown_defaults(spec: JobSpec, stored: JobSpec) -> JobSpec:
    """Leave unset what only the view of the stored job has filled in."""
    replace = msgspec.structs.replace
    if stored.on_lost is None and spec.on_lost == replace(spec, on_lost=None).loss_policy:
        spec = replace(spec, on_lost=None)
    if stored.max_running is None and spec.max_running == max_running_of(stored):
        spec = replace(spec, max_running=None)
    return spec


class JobRoutes:
    """The REST handlers that list, create, read, update and delete job definitions."""

    def __init__(
        self,
        jobs: DefinitionService,
        schedules: ScheduleService,
        triggers: TriggerService,
        unblock: Callable[[str], Awaitable[None]],
    ) -> None:
        self._jobs = jobs
        self._schedules = schedules
        self._triggers = triggers
        self._unblock = unblock

    @get("/api/v1/jobs", needs("list", "jobs"), errors=(410, *STORE_ERRORS))
    async def list_jobs(
        self,
        label_selector: LabelSelector = "",
        limit: Limit = 0,
        continue_token: ContinueToken = "",
        namespace: ListedNamespace = "",
    ) -> JobList:
        """List jobs."""
        page = await self._jobs.list(
            parse_selector(label_selector),
            namespace=namespace,
            limit=limit,
            continue_token=continue_token,
        )
        jobs = [job_view_of(job) for job in page.items]
        return JobList(
            jobs,
            len(jobs),
            str(page.resource_version),
            page.continue_token,
            page.unreadable,
            page.unreadable_names,
        )

    @post(
        "/api/v1/jobs",
        needs("create", "jobs"),
        example=_EXAMPLE,
        status=201,
        response=JobStored,
        etag=True,
        errors=(409, *STORE_ERRORS),
    )
    async def create_job(
        self, scope: Scope, body: JobBody, *, namespace: JobNamespace = "", dry_run: DryRun = False
    ) -> ASGIApp:
        """Publish a job.

        The body is Octavius' `metadata.json`, with more fields.
        """
        set_object(scope, body.name)
        if not body.name:
            raise Invalid("name is required", field="name")
        if body.resource_version not in ("", "0"):
            raise Invalid(
                "resource_version must be empty: a new job has none", field="resource_version"
            )
        if dry_run:
            set_dry_run(scope)
        create = self._jobs.preview_create if dry_run else self._jobs.create
        job = await create(
            body.qualified_name(namespace), body.spec(), body.labels, author=user_of(scope)
        )
        return await self._stored_response(201, job)

    @get(
        "/api/v1/jobs/{name}",
        needs("get", "jobs", name="name"),
        response=JobFound,
        etag=True,
        errors=(404, *STORE_ERRORS),
    )
    async def get_job(self, name: JobName, namespace: JobNamespace = "") -> ASGIApp:
        """Read a job."""
        view = job_view_of(await self._jobs.get(qualify(namespace, name)))
        found = JobFound(view, warnings=(*step_warnings(view.steps), *message_warnings(view)))
        return json_response(200, found, etag_header(view.resource_version))

    @put(
        "/api/v1/jobs/{name}",
        needs("update", "jobs", name="name"),
        example={**_EXAMPLE, "max_running": 1},
        response=JobStored,
        etag=True,
        conditional=True,
        errors=(404, 409, *STORE_ERRORS),
    )
    async def update_job(
        self,
        scope: Scope,
        name: JobName,
        body: JobBody,
        version: ExpectedVersion = "",
        *,
        namespace: JobNamespace = "",
        dry_run: DryRun = False,
    ) -> ASGIApp:
        """Replace the definition of a job.

        Absent fields get their defaults. Runs that exist keep the old definition, except for
        `max_running`. With `resource_version` (in the body or the query) or `If-Match`, the update
        succeeds only at that version.
        """
        name = qualify(namespace, name)
        if body.qualified_name(namespace) not in ("", name):
            raise Invalid(
                f"name {quoted(body.name)} differs from {quoted(name)} in the URL: "
                "it cannot change",
                field="name",
            )
        condition = read_condition(scope, version, body.resource_version)
        if dry_run:
            set_dry_run(scope)
        update = self._jobs.preview_update if dry_run else self._jobs.update

        async def write(expected: str) -> Job:
            spec = body.spec()
            if body.generation is not UNSET:  # It is a response that was sent back.
                spec = _without_shown_defaults(spec, (await self._jobs.get(name)).spec)
            return await update(
                name, spec, body.labels, resource_version=expected, author=user_of(scope)
            )

        job = await condition.write("job", partial(self._jobs.get, name), write)
        return await self._stored_response(200, job)

    @delete(
        "/api/v1/jobs/{name}",
        needs("delete", "jobs", name="name"),
        conditional=True,
        errors=(409, *STORE_ERRORS),
    )
    async def delete_job(
        self,
        scope: Scope,
        name: JobName,
        version: ExpectedVersion = "",
        namespace: JobNamespace = "",
    ) -> Deleted:
        """Delete a job with its secrets.

        Runs that exist continue; one that still needs a secret of the job fails. `deleted` is false
        if the job did not exist.
        """
        name, condition = qualify(namespace, name), read_condition(scope, version)

        async def write(expected: str) -> bool:
            return await self._jobs.delete(name, resource_version=expected)

        is_deleted = await condition.write("job", partial(self._jobs.get, name), write)
        await self._unblock(name)  # fails the runs that wait for one of its secrets
        return Deleted(is_deleted)

    async def _stored_response(self, status: int, job: Job) -> ASGIApp:
        view = job_view_of(job)
        warnings = (
            *step_warnings(job.spec.steps),
            *message_warnings(job.spec),
            *await self._schedules.warnings_for(job),
            *await self._triggers.warnings_for(job),
        )
        body = JobStored(view, warnings=warnings)
        return json_response(status, body, etag_header(view.resource_version))


def refine_job_schemas(schemas: dict[str, Schema]) -> None:
    """Add the patterns of job names, labels and variable names to the OpenAPI schemas."""
    value = {"pattern": f"^{labels.VALUE_PATTERN}$", "maxLength": labels.NAME_LENGTH_MAX}
    schemas["JobName"] = {"type": "string", "minLength": 1, **value}
    schemas["JobBody"]["properties"]["labels"] |= label_map({"type": "string", **value})
    variable = {"pattern": "^[A-Za-z_][A-Za-z0-9_]*$", "maxLength": VARIABLE_LENGTH_MAX}
    for schema_name in ("JobParameter", "JobSecretName"):
        schemas[schema_name]["properties"]["name"] |= variable
