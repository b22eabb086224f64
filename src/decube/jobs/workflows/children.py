"""Builds the child run that executes a step on one machine. No I/O.

Secret arguments stay encrypted: a child gets its parent's ciphertext, and `secret_names` selects
what its command sees.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.jobs.definitions.arguments import ALL_VALUES_BYTES_MAX, resolve_arguments
from decube.jobs.definitions.steps import (
    ancestors_of,
    clean_up_steps,
    jobs_named_by,
    task_of_step,
    variables_set_by,
)
from decube.jobs.namespaces import beside
from decube.jobs.runs.dispatch.matching import required_features
from decube.jobs.runs.service import as_workflow, concurrency_limits
from decube.jobs.runs.types import Run, RunRequest, RunSpec
from decube.jobs.types import Job
from decube.jobs.workflows.conditions import FAILED_STATES
from decube.jobs.workflows.gates import approvers_in
from decube.jobs.workflows.inputs import StepInputs
from decube.kit.errors import Invalid
from decube.model.metadata import ObjectMeta
from decube.model.names import Name

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.jobs.runs.types import StepStatus
    from decube.jobs.types import Step
    from decube.jobs.workflows.inputs import Turn

_FAILURE_VARIABLES: Final = ("FAILED_STEP", "FAILED_STEP_STATE", "FAILED_STEP_REASON")


def build_child(
    parent: Run, step: Step, statuses: Mapping[str, StepStatus], turn: Turn, metadata: ObjectMeta
) -> Run:
    """Return a run of a step, which is bound to its machine in a fan-out. Raises `Invalid`."""
    workflow = parent.spec
    inputs = StepInputs(parent, step, statuses, turn)
    spec = RunSpec(
        job=workflow.job,
        task=task_of_step(step, workflow.task, workflow.step_jobs),
        arguments=inputs.variables,
        secret_arguments=workflow.secret_arguments,
        secret_names=workflow.secret_names,
        secret_options=workflow.secret_options,
        user=workflow.user,
        priority=workflow.priority,
        inputs=tuple(inputs.files),
        executor=turn.entry.executor,
        parent=parent.metadata.name,
        step=step.name,
        is_inline=not step.job,
        origin=workflow.step_jobs[step.job].origin if step.job else workflow.origin,
        log_groups=workflow.log_groups,
        approvers=_approvers_of(workflow, step, statuses),
        namespace_uid=workflow.namespace_uid,
    )
    if step.job:
        spec = _as_run_of_job(spec, step.job, parent)
    if step.name in clean_up_steps(workflow.steps):
        spec = _with_failure(spec, workflow, step, _failed_step(workflow, step, statuses))
    size = sum(len(name) + len(value.encode()) for name, value in spec.arguments.items())
    if size > ALL_VALUES_BYTES_MAX:
        raise Invalid(
            f"its variables have {size} bytes, at most {ALL_VALUES_BYTES_MAX} are allowed: pass a "
            "file instead"
        )
    if not spec.is_workflow:
        spec = replace(
            spec,
            features=required_features(spec.task, spec.inputs, spec.secret_options, spec.origin),
        )
    labels = workflow.step_jobs[step.job].labels if step.job else parent.metadata.labels
    return Run(replace(metadata, namespace=parent.metadata.namespace, labels=labels), spec)


def _approvers_of(
    workflow: RunSpec, step: Step, statuses: Mapping[str, StepStatus]
) -> tuple[str, ...]:
    """Return who gave the approvals before a step, and before its workflow."""
    given = [status for status in statuses.values() if approvers_in((status,))]
    earlier = ancestors_of(workflow.steps)[step.name] if given else ()
    own = approvers_in(status for status in given if status.name in earlier)
    return tuple(dict.fromkeys((*workflow.approvers, *own)))


def _failed_step(
    workflow: RunSpec, step: Step, statuses: Mapping[str, StepStatus]
) -> StepStatus | None:
    """Return the failure that a step cleans up after: preferably an earlier, untolerated one."""
    earlier = ancestors_of(workflow.steps)[step.name]
    failed = [
        other
        for other in workflow.steps
        if statuses[other.name].state in FAILED_STATES
        and (other.name in earlier or not other.allow_failure)
    ]
    failed.sort(key=lambda other: (other.name not in earlier, other.allow_failure))
    return statuses[failed[0].name] if failed else None


def _with_failure(
    spec: RunSpec, workflow: RunSpec, step: Step, failed: StepStatus | None
) -> RunSpec:
    """Add the variables that name a failed step. Parameters with their names keep their values."""
    values = (failed.name, failed.state, failed.reason.replace("\0", "")) if failed else ("",) * 3
    variables = dict(zip(_FAILURE_VARIABLES, values, strict=True))
    # A nested workflow that cleans up has inherited them, which holds until it fails itself.
    if failed and workflow.parent:
        own = variables_set_by(step).union(workflow.parameter_types)
        kept = {name: text for name, text in spec.arguments.items() if name in own}
        return replace(spec, arguments=spec.arguments | variables | kept)
    return replace(spec, arguments=variables | spec.arguments)


def _as_run_of_job(spec: RunSpec, name: str, parent: Run) -> RunSpec:
    """Give a step's run the parameters, secrets, limits and receivers of the job that it names."""
    workflow = parent.spec
    named, name = workflow.step_jobs[name], beside(workflow.job, name)
    env_vars = named.spec.env_vars
    declared = {parameter.name for parameter in env_vars.args}
    # These were validated when the workflow was queued.
    secret = tuple(argument for argument in workflow.secret_parameters if argument in declared)
    plain = tuple(parameter for parameter in env_vars.args if parameter.name not in secret)
    job = Job(
        ObjectMeta(name=Name(name), labels=named.labels),
        replace(named.spec, env_vars=replace(env_vars, args=plain)),
    )
    given = {key: value for key, value in spec.arguments.items() if key in declared}
    held = (*workflow.held_limits, *workflow.limits)
    spec = replace(
        spec,
        job=name,
        arguments=resolve_arguments(job, given).plain,
        secret_arguments=workflow.secret_arguments if secret else "",
        secret_names=(*(needed.name for needed in env_vars.secrets), *secret),
        secret_options=env_vars.secret_options,
        inputs=tuple(file for file in spec.inputs if file.variable in ("", *declared)),
        notify=named.spec.notify,
        log_groups=named.spec.log_groups or workflow.log_groups,
        # A limit that an ancestor holds would never be free, so the steps take turns instead.
        limits=dict(
            (f"workflow/{parent.metadata.name}/{limit}", 1) if limit in held else (limit, size)
            for limit, size in concurrency_limits(job, RunRequest(job=name)).items()
        ),
    )
    if not named.spec.steps:
        return spec
    spec = as_workflow(spec, named.spec, jobs_named_by(named.spec.steps, workflow.step_jobs))
    return replace(
        spec,
        machine_labels=workflow.machine_labels,
        secret_parameters=secret,
        held_limits=held,
        earlier_users=workflow.earlier_users,
    )
