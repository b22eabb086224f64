"""Translates the scheduled tasks of a service into CronJobs."""

from __future__ import annotations

import re
import shlex
from typing import TYPE_CHECKING, Final

from decube.applications.compose.containers import literal, seconds_of
from decube.applications.compose.options import read_service_options
from decube.applications.compose.project import EXTENSION
from decube.applications.compose.values import HiddenValues
from decube.applications.names import (
    APPLICATION_LABEL,
    NO_ENTRYPOINT_ANNOTATION,
    TASK_OF_LABEL,
    labels_of,
    new_object,
    object_name,
)
from decube.applications.task_pods import (
    replace_command,
    task_label,
    task_template,
    why_must_run_alone,
)

if TYPE_CHECKING:
    from decube.applications.compose.options import TaskOptions
    from decube.applications.compose.project import Findings, Service
    from decube.client.kubernetes.resource import Object

_NAME: Final = re.compile(r"[a-z0-9]([-_a-z0-9]*[a-z0-9])?")
_LABEL_LENGTH_MAX: Final = 63
_SCHEDULE: Final = re.compile(r"@[a-z]+|(\S+\s+){4}\S+")
"""Only the form. The server checks the fields and the time zone before it changes anything."""


def translate_tasks(
    service: Service, workload: Object, salt: str, findings: Findings
) -> list[Object]:
    """Return the objects of the tasks, and record on the workload what one-off runs must know."""
    if service.model.get("entrypoint") in ([], [""]) and service.model.get("command"):
        workload["metadata"]["annotations"][NO_ENTRYPOINT_ANNOTATION] = "true"
    objects = []
    for name, task in sorted(read_service_options(service).tasks.items()):
        try:
            objects += _task_objects(service, workload, name, task, salt)
        except ValueError as error:
            findings.error(service.path(f"{EXTENSION}.tasks.{name}"), str(error))
    return objects


def _task_objects(
    service: Service, workload: Object, name: str, task: TaskOptions, salt: str
) -> list[Object]:
    """Return the Secret that hides a task's command, and its CronJob. Raises `ValueError`."""
    label = task_label(service.name, name)
    if not _NAME.fullmatch(name):
        raise ValueError("its name may have lower-case letters, digits, - and _")
    if len(label) > _LABEL_LENGTH_MAX:
        raise ValueError(f"{label} has more than {_LABEL_LENGTH_MAX} characters: shorten its name")
    if not _SCHEDULE.fullmatch(task.schedule):
        raise ValueError(f'"{task.schedule}" is not a schedule like "0 3 * * *" or "@daily"')
    if (timeout_s := seconds_of(task.timeout, 0)) <= 0:
        raise ValueError("its timeout must be positive")
    template = task_template(workload, name)
    container = template["spec"]["containers"][0]
    hidden = HiddenValues(container)
    if words := _words(task.command):
        has_entrypoint = NO_ENTRYPOINT_ANNOTATION not in workload["metadata"]["annotations"]
        replace_command(container, list(map(literal, words)), has_entrypoint=has_entrypoint)
        if EXTENSION in service.keys_with_values:
            hidden.hide_words("args" if has_entrypoint else "command")
    elif reason := why_must_run_alone(workload):
        raise ValueError(
            f"it needs a command: {service.name} must not run twice, because {reason} "
            "(`decube apps exec` runs a command in its container)"
        )
    job = {
        # Without the application's label, a rollout takes these Jobs for none of its own.
        "metadata": {"labels": {TASK_OF_LABEL: service.name}},
        "spec": {"activeDeadlineSeconds": timeout_s, "backoffLimit": 0, "template": template},
    }
    spec = {
        "schedule": task.schedule,
        "timeZone": task.time_zone,
        "concurrencyPolicy": "Forbid",
        "jobTemplate": job,
    }
    labels = labels_of(workload["metadata"]["labels"][APPLICATION_LABEL], label)
    secrets = hidden.create_secrets(label.replace("_", "-"), labels, salt)
    return [*secrets, new_object("CronJob", object_name(label), labels, spec=spec)]


def _words(command: str | tuple[str, ...]) -> list[str]:
    try:
        return shlex.split(command) if isinstance(command, str) else list(command)
    except ValueError as error:
        raise ValueError(f"its command cannot be split into words: {str(error).lower()}") from error
