"""Parses job files, for commands and for servers: Octavius' `metadata.json`, or YAML."""

import math
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.kit.errors import AlreadyExists, Conflict, Invalid, NotFound
from decube.model.names import quoted
from decube.model.qualified_names import namespace_of, qualify, short_name

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

_EMPTY_FIELD_HINTS: Final = {
    "fan_out": "write `fan_out: {}` to run on all matching machines, or remove it to run on one",
    "for_each": "write `for_each: {items: [a, b]}`, or remove it to run once",
    "approval": "write `approval: {groups: [GROUP]}`, or remove it to run without an approval",
}
"""The fields of a step that change what it does merely by being present."""


class JobFromFile(NamedTuple):
    """A job definition from a file, and its location there for error messages."""

    job: dict[str, Any]
    location: str

    @property
    def name(self) -> str:
        """The qualified name of the job. Raises `Invalid`."""
        name = str(self.job["name"])
        return qualify(str(self.job.get("namespace") or namespace_of(name)), name)

    @property
    def lacks_namespace(self) -> bool:
        """Whether the job has no namespace, but names a ServiceAccount as only a team's job can."""
        steps = self.job.get("steps")
        parts = [self.job, *(steps if isinstance(steps, list) else ())]
        accounts = (part.get("service_account") for part in parts if isinstance(part, dict))
        is_relative = any(account and "/" not in str(account) for account in accounts)
        return is_relative and not namespace_of(self.name)

    def in_namespace(self, namespace: str) -> JobFromFile:
        """Return the job in `--namespace`, unless the file contradicts. Raises `Invalid`."""
        with self.prefix_errors_with_source():
            if namespace and (own := namespace_of(self.name)) not in ("", namespace):
                message = f"the job has the namespace {own}, but --namespace is {namespace}"
                raise Invalid(message, field="namespace", hint="leave out one of them")
        return self._replace(job={**self.job, "namespace": namespace}) if namespace else self

    @contextmanager
    def prefix_errors_with_source(self) -> Iterator[None]:
        """Prefix the messages of errors with the job's location in the file."""
        try:
            yield
        except (Invalid, AlreadyExists, Conflict, NotFound) as error:
            if self.location:
                error.message = f"{self.location}: {error.message}"
            raise


def is_job_document(document: object) -> bool:
    """Return whether a document defines jobs, and is not a manifest with a missing field."""
    jobs = _extract_jobs(document)
    return bool(jobs) and all(
        isinstance(job, dict)
        and job.keys().isdisjoint(("apiVersion", "kind"))
        and not job.keys().isdisjoint(("command", "image_name", "steps"))
        for job in jobs
    )


def parse_jobs(
    name: str, documents: Sequence[Any], warn: Callable[[str, str], None]
) -> list[JobFromFile]:
    """Return the jobs of a file's documents, whose scalars are unresolved.

    `warn` takes a message and a hint. Raises `Invalid`.
    """
    from decube.model.job_yaml import resolve_scalars  # noqa: PLC0415 - it imports YAML

    try:
        definitions = [
            job
            for document in documents
            for job in _extract_jobs(resolve_scalars(document, name, warn))
        ]
    except ValueError as error:
        raise Invalid(f"{name} is neither YAML nor JSON: {error}", field="file") from error
    if not definitions or not all(isinstance(job, dict) for job in definitions):
        raise Invalid(
            f"{name} does not contain a job: write name: ..., image_name: ... or command: [...]",
            field="file",
        )
    jobs = []
    for number, job in enumerate(definitions, start=1):
        label = f"job {number} ({job['name']})" if job.get("name") else f"job {number}"
        location = f"{name}, {label}" if len(definitions) > 1 else name
        jobs.append(
            JobFromFile({key: value for key, value in job.items() if value is not None}, location)
        )
        with jobs[-1].prefix_errors_with_source():
            if job.keys() >= {"apiVersion", "kind"} and "name" not in job:
                message = "this is a Kubernetes manifest, not a job"
                raise Invalid(message, field="file", hint="`decube apply -f FILE` accepts both")
            _validate_json_types(jobs[-1].job, "")
            if not isinstance(job.get("name"), str) or not job["name"]:
                raise Invalid("name is missing", field="name")
            _validate_name(jobs[-1].name)
            _validate_command(job, "command")
            _validate_steps(job.get("steps"))
    return jobs


def _validate_name(name: str) -> None:
    """Reject what cannot be part of a route. The server checks the rest."""
    if not short_name(name) or "/" in short_name(name):
        raise Invalid(f"name {quoted(name)} is neither NAME nor NAMESPACE/NAME", field="name")


def _validate_steps(steps: object) -> None:
    """Reject the mistakes in steps that are typical of YAML. The server checks the rest."""
    for index, step in enumerate(steps if isinstance(steps, list) else ()):
        if not isinstance(step, dict):
            continue
        _validate_command(step, f"steps[{index}].command")
        for name, hint in _EMPTY_FIELD_HINTS.items():
            if name in step and step[name] is None:
                field = f"steps[{index}].{name}"
                message = f"{field} has no value, which YAML reads as null: it would have no effect"
                raise Invalid(message, field=field, hint=hint)


def _validate_command(task: dict[str, Any], field: str) -> None:
    if isinstance(task.get("command"), str):
        raise Invalid(
            f"{field}: expected a list, got text",
            field=field,
            hint="write `command: [echo, hello]`, or for a shell `command: [sh, -c, 'ls | wc']`",
        )


def _extract_jobs(document: Any) -> list[Any]:  # noqa: ANN401 - what YAML holds
    """Return the jobs of a document: a single job, a list as in Proctor, or a list in `jobs`."""
    jobs = document.get("jobs") if isinstance(document, dict) else document
    return jobs if isinstance(jobs, list) else [document]


def _validate_json_types(value: Any, field: str) -> None:  # noqa: ANN401
    """Reject YAML values that JSON cannot represent, such as dates."""
    if isinstance(value, dict):
        for key, element in value.items():
            _validate_json_types(element, f"{field}.{key}" if field else key)
    elif isinstance(value, list):
        for element in value:
            _validate_json_types(element, field)
    elif not (value is None or isinstance(value, str | int) or _is_number(value)):
        raise Invalid(f"{field} has {value}, which is not text: write it in quotes", field=field)


def _is_number(value: object) -> bool:
    return isinstance(value, float) and math.isfinite(value)
