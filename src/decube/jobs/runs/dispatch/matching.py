"""Decides which executors can take a run, by comparing one set of labels.

An executor's name and features become labels too, under keys that no real label can have. So the
queue needs no other rule for runs that are bound to a machine or need a newer executor.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.jobs.namespaces import namespace_of
from decube.jobs.protocol import (
    FILES_FEATURE,
    IDENTITY_FEATURE,
    IMAGES_FEATURE,
    OUTPUTS_FEATURE,
    SCRIPTS_FEATURE,
    SECRET_FILES_FEATURE,
)
from decube.jobs.scripts import scripts_of
from decube.model.namespace_grants import EVERYTHING, GRANT_PREFIX, serves, without_grants

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

    from decube.jobs.runs.dispatch.summary import RunSpecSummary
    from decube.jobs.runs.types import RunSpec
    from decube.jobs.types import InputFile, Origin, SecretName, Task

_NAME_KEY: Final = " name"
_FEATURE_PREFIX: Final = " feature "
_TEAMS_ONLY_KEY: Final = " teams only"
_ALL_KEY: Final = GRANT_PREFIX + EVERYTHING
_IMAGES_KEY: Final = _FEATURE_PREFIX + IMAGES_FEATURE
NO_IMAGES_REASON: Final = (
    "it has an image, and no matching executor runs images: start one with `decube executor start "
    "--runtime container`, or remove image_name to run the command on the machine itself"
)


def required_features(
    task: Task, inputs: Sequence[InputFile], secrets: Iterable[SecretName], origin: Origin | None
) -> tuple[str, ...]:
    """Return the features that an executor needs to run a task with these files."""
    features: tuple[str, ...] = (OUTPUTS_FEATURE,) if task.outputs else ()
    if task.service_account:
        features += (IDENTITY_FEATURE,)
    if any(secret.as_file for secret in secrets):
        features += (SECRET_FILES_FEATURE,)
    if scripts_of(origin):
        features += (SCRIPTS_FEATURE,)
    return (*features, FILES_FEATURE) if task.results or inputs else features


def required_labels(
    labels: Mapping[str, str], executor: str, features: Iterable[str]
) -> dict[str, str]:
    """Return the labels that an executor must offer to a run. `executor` "" means any."""
    required = dict(labels)
    for feature in features:
        required[_FEATURE_PREFIX + feature] = ""
    if executor:
        required[_NAME_KEY] = executor
    return required


def labels_required_by(spec: RunSpec | RunSpecSummary) -> dict[str, str]:
    """Return the labels that an executor must offer to get a run."""
    features = (*spec.features, IMAGES_FEATURE) if spec.task.image_name else spec.features
    return required_labels(spec.task.requires, spec.executor, features) | grant_for(spec.job)


def can_execute(offered: Mapping[str, str], task: Task) -> bool:
    """Return whether an executor would honour the image of a task, if that has one."""
    return not task.image_name or _IMAGES_KEY in offered


def grant_for(job: str) -> dict[str, str]:
    """Return the label of the executors that may serve a job's namespace; none for a global job."""
    return {GRANT_PREFIX + namespace: "true"} if (namespace := namespace_of(job)) else {}


def global_jobs_exclusion(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the label that an executor offers if it serves no global jobs."""
    return {} if serves(labels, "") else {_TEAMS_ONLY_KEY: ""}


def matcher(offered: Mapping[str, str]) -> Callable[[Collection[tuple[str, str]]], bool]:
    """Return the test whether an executor can take a run that requires some labels."""
    has_all = set(offered.items()).issuperset
    if offered.get(_ALL_KEY) == "true":
        return lambda required: (
            has_all(required)
            or has_all(label for label in required if not label[0].startswith(GRANT_PREFIX))
        )
    if _TEAMS_ONLY_KEY in offered:
        return lambda required: (
            has_all(required) and any(key.startswith(GRANT_PREFIX) for key, _ in required)
        )
    return has_all


def is_match(required: Mapping[str, str], offered: Mapping[str, str]) -> bool:
    """Return whether an executor can take a run that requires some labels."""
    return matcher(offered)(required.items())


def no_executor_reason(
    required: Mapping[str, str], executors: Mapping[str, Mapping[str, str]]
) -> str:
    """Return why none of the executors, by name, offers the required labels, or "" if one does."""
    if (name := required.get(_NAME_KEY)) and name not in executors:
        return f"executor {name} is not connected"
    candidates = [executors[name]] if name else list(executors.values())
    if any(is_match(required, offered) for offered in candidates):
        return ""
    grants = [key.removeprefix(GRANT_PREFIX) for key in required if key.startswith(GRANT_PREFIX)]
    if not candidates and not grants:
        return "no executor is connected: start one with `decube executor start`"
    for namespace in grants or [""]:
        candidates = [offered for offered in candidates if serves(offered, namespace)]
        if not candidates:
            return _not_served_reason(namespace)
    labels = {key: value for key, value in without_grants(required).items() if key[:1] != " "}
    candidates = [offered for offered in candidates if labels.items() <= offered.items()]
    if not candidates:
        missing = ", ".join(f"{key}={value}" for key, value in sorted(labels.items()))
        subject = f"executor {name} lacks" if name else "no connected executor has"
        return f"{subject} the labels {missing}"
    return _missing_feature_reason(required, candidates, name or "")


def _missing_feature_reason(
    required: Mapping[str, str], candidates: Sequence[Mapping[str, str]], name: str
) -> str:
    if _IMAGES_KEY in required and not any(_IMAGES_KEY in offered for offered in candidates):
        return NO_IMAGES_REASON
    features = ", ".join(
        key.removeprefix(_FEATURE_PREFIX)
        for key in required
        if key.startswith(_FEATURE_PREFIX) and key != _IMAGES_KEY
    )
    subject = f"executor {name} does not support" if name else "no matching executor supports"
    return f"{subject} {features}: upgrade it, or use another runtime"


def _not_served_reason(namespace: str) -> str:
    if not namespace:
        return "the connected executors serve only namespaces: start one for global jobs"
    return (
        f"no connected executor serves the namespace {namespace}: an administrator adds one with "
        f"`decube access tokens create --executor NAME --namespace {namespace}`"
    )
