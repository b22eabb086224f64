"""Computes the choices of parameters, from the cluster's objects or the output of another job.

The server reads them for a job's *reader*: its ServiceAccount, or else its publisher. So they show
the users of a job nothing that it could not print itself. The reader's rights are checked each
time, nothing is cached, and choices that cannot be computed accept no value.
"""

from __future__ import annotations

import asyncio
from datetime import datetime
from typing import TYPE_CHECKING, Final

from decube.access.permissions import Attributes, Permission
from decube.access.users import User, service_account_groups, service_account_user_name
from decube.jobs.choices.machines import listed
from decube.jobs.definitions.arguments import value_error
from decube.jobs.definitions.choice_rules import computed_parameters, publisher_of
from decube.jobs.definitions.service_accounts import account_of
from decube.jobs.definitions.step_items import parse_items
from decube.jobs.namespaces import beside, namespace_of, short_name
from decube.jobs.runs.history import RunQuery
from decube.kit.errors import Corrupt, Denied, Invalid, NotFound, Unauthenticated, Unavailable
from decube.kit.offload import LARGE, offload
from decube.model.names import quoted
from decube.model.selector import parse_selector

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.access.guard import Guard
    from decube.jobs.runs.history import RunHistory
    from decube.jobs.types import ChoiceSource, Job, JobSpec, Parameter
    from decube.kit.clock import Clock
    from decube.model.cluster_objects import ClusterObjects, ListedKind

CHOICES_MAX: Final = 5000
_TIMEOUT_S: Final = 10.0
_NAME_PATH: Final = ".metadata.name"


class ComputedChoices:
    """Lists the current choices of parameters, and checks arguments against them.

    The daemon sets `cluster` if the server has the orchestrator.
    """

    def __init__(self, guard: Guard, history: RunHistory, clock: Clock) -> None:
        self._guard = guard
        self.cluster: ClusterObjects | None = None
        self._history = history
        self._clock = clock

    def authorize_publisher(self, user: User | None, name: str, spec: JobSpec) -> None:
        """Check that a user may read all sources of a job. Raises `Denied` and `Invalid`."""
        for parameter, source in computed_parameters(spec):
            field = f"env_vars.args.{parameter.name}.choices_from"
            try:
                action = self._action_for(name, source)
            except Invalid as error:
                raise Invalid(f"{field}: {error.message}", field=field) from error
            if user is None or not self._allows(user, action):
                who = user.name if user else "its publisher"
                raise Denied(f"{field}: {who} may not {action}, which the choices would show")

    async def of_parameter(self, job: Job, parameter: Parameter, source: ChoiceSource) -> list[str]:
        """Return a parameter's choices. Raises `Invalid`, and `Unavailable` if a retry can help."""
        subject = f"the choices of parameter {parameter.name} cannot be computed"
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                values = dict.fromkeys(await self._read(job, source))
        except (Invalid, NotFound, Corrupt) as error:
            raise Invalid(f"{subject}: {error.message}", field=parameter.name) from error
        except TimeoutError as error:
            raise Unavailable(f"{subject}: reading them took over {_TIMEOUT_S:g} s") from error
        if len(values) > CHOICES_MAX:
            raise Invalid(
                f"{subject}: there are {len(values)}, at most {CHOICES_MAX} are allowed",
                field=parameter.name,
            )
        weight = LARGE if parameter.pattern else len(values) // 10
        return await offload(weight, _acceptable, parameter, values)

    async def check(self, job: Job, spec: JobSpec, arguments: Mapping[str, str]) -> None:
        """Raise like `of_parameter`, and `Invalid` for an argument that is not among its choices.

        `spec` is the definition that the run has, which for a step can be older than `job`.
        """
        for parameter, source in computed_parameters(spec):
            if (value := arguments.get(parameter.name)) is None:
                continue
            choices = await self.of_parameter(job, parameter, source)
            if value not in choices:
                origin = _describe(job.metadata.name, source)
                found = listed(choices) if choices else "there are none"
                raise Invalid(
                    f"parameter {parameter.name} must be one of {origin} ({found}), not "
                    f"{quoted(value)}",
                    field=parameter.name,
                )

    async def _read(self, job: Job, source: ChoiceSource) -> list[str]:
        name = job.metadata.name
        action = self._action_for(name, source)
        self._authorize_reader(job, action)
        if source.job:
            return await self._read_output(beside(name, source.job), source)
        selector = parse_selector(source.selector)
        kind = self._find_kind(source)
        return await self._objects().list_field(kind, action.namespace, selector, _path_of(source))

    def _authorize_reader(self, job: Job, action: Attributes) -> None:
        if job.spec.service_account:
            account = account_of(job.metadata.name, job.spec.service_account)
            name, groups = service_account_user_name(*account), account.namespace
            reader = User(name=name, groups=service_account_groups(groups), method="token")
            if not self._allows(reader, action):
                raise Invalid(
                    f"the job's ServiceAccount {account} may not {action}: give it a role"
                )
        elif not self._allows(publisher := publisher_of(job), action):
            raise Invalid(
                f"the job's publisher {publisher.name} may not {action} any more: somebody who may "
                "can publish it again"
            )

    def _allows(self, user: User, action: Attributes) -> bool:
        try:
            if self._guard.is_on:
                self._guard.check(user, action)
        except Denied, Unauthenticated:
            return False
        return True

    def _action_for(self, job: str, source: ChoiceSource) -> Attributes:
        """Return the request that would read a source. Raises `Invalid` if it is out of bounds."""
        own = namespace_of(job)
        if source.job:
            return Attributes(Permission("list", "runs"), own, short_name(source.job))
        kind, namespace = self._find_kind(source), own or source.namespace
        if kind.is_namespaced and not namespace:
            raise Invalid(f"the job is global, so choices_from needs the namespace of {kind}")
        if namespace and not kind.is_namespaced:
            raise Invalid(f"{kind} are not in namespace {namespace}, but cluster-wide")
        if (kind.group, kind.resource) == ("", "secrets") and _path_of(source) != _NAME_PATH:
            raise Invalid("only the names of Secrets can be choices: leave out field")
        self._objects().validate_path(_path_of(source))
        return Attributes(Permission("list", kind.resource, kind.group), namespace)

    def _objects(self) -> ClusterObjects:
        if self.cluster is None:
            raise Invalid(
                "this server has no Kubernetes API: start it with `decube up --orchestrator`"
            )
        return self.cluster

    def _find_kind(self, source: ChoiceSource) -> ListedKind:
        if (kind := self._objects().find_kind(source.kind)) is None:
            raise Invalid(
                f"the cluster stores no kind {quoted(source.kind)}: see `kubectl api-resources`"
            )
        return kind

    async def _read_output(self, job: str, source: ChoiceSource) -> list[str]:
        query = RunQuery(namespace=namespace_of(job), job=job, state="SUCCEEDED", limit=1)
        remedy = f"`decube jobs run {job}` computes them"
        if not (runs := (await self._history.list(query)).runs):
            raise Invalid(f"job {job} has no successful run: {remedy}")
        status, subject = runs[0].status, f"run {runs[0].metadata.name} of job {job}"
        age_s = (self._clock.now() - datetime.fromisoformat(status.finished_at)).total_seconds()
        if 0 < source.max_age_seconds < age_s:
            raise Invalid(f"{subject} is older than {source.max_age_seconds} s: {remedy} again")
        if source.output not in status.outputs:
            raise Invalid(f"{subject} has no output {source.output}")
        subject = f"output {source.output} of {subject}"
        if source.output in (status.masked_outputs or ()):
            raise Invalid(f"{subject} contains a secret")
        return parse_items(subject, status.outputs[source.output], source.separator, "choices_from")


def _acceptable(parameter: Parameter, values: Iterable[str]) -> list[str]:
    """Return the values that also fit the parameter's type and pattern."""
    return [
        text for text in values if text and text.isprintable() and not value_error(parameter, text)
    ]


def _path_of(source: ChoiceSource) -> str:
    return f".{source.field.removeprefix('.')}" if source.field else _NAME_PATH


def _describe(job: str, source: ChoiceSource) -> str:
    if source.job:
        return f"the items of output {source.output} of job {beside(job, source.job)}"
    namespace = namespace_of(job) or source.namespace
    field = f"the {source.field} of " if source.field else ""
    selector = f" with {source.selector}" if source.selector else ""
    return f"{field}the {source.kind}{selector}{namespace and f' in {namespace}'}"
