"""Turns the files of a commit into jobs, schedules and the archive of their scripts. No I/O.

Patterns alone decide which files are definitions. Were it their content, a job with a typing error
would count as a script, and so as removed. Jobs are parsed as by `decube jobs create`.
"""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec
from msgspec import UNSET

from decube.jobs.api.rest.jobs import JobBody
from decube.jobs.api.rest.schedules import ScheduleCreation
from decube.jobs.definitions.step_jobs import validate_job_with_scripts
from decube.jobs.file_names import selects
from decube.jobs.namespaces import beside, namespace_of, qualify, short_name
from decube.jobs.scripts import pack_scripts
from decube.kit.documents.lost_text import find_lost_text
from decube.kit.documents.yaml_reader import SCALARS, parse_documents
from decube.kit.errors import DecubeError, Exhausted, Invalid, Unavailable
from decube.kit.text import decode
from decube.model.job_files import parse_jobs
from decube.model.job_yaml import resolve_scalars
from decube.serving.rest.bodies import explain_validation_error

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from decube.jobs.scripts import Script
    from decube.jobs.sources.git import Tree
    from decube.jobs.sources.types import Source
    from decube.jobs.types import JobSpec, StoredFile

DEFINITIONS_MAX: Final = 100
"""Jobs and schedules together. A commit is one transaction."""
_DEFINITION_BYTES_MAX: Final = 1 << 20
_SCHEDULE_STRINGS: Final = frozenset(
    {"name", "job", "cron", "time_zone", "at", "arguments", "machines"}
)


class JobDefinition(NamedTuple):
    """A job, and its file below the source's path."""

    spec: JobSpec
    labels: dict[str, str]
    file: str


class ScheduleDefinition(NamedTuple):
    """A schedule, and its file below the source's path."""

    creation: ScheduleCreation
    file: str


@dataclass
class Contents:
    """What a commit defines, by qualified name. Each job comes after those that it names."""

    jobs: dict[str, JobDefinition] = field(default_factory=dict)
    schedules: dict[str, ScheduleDefinition] = field(default_factory=dict)
    scripts: StoredFile | None = None
    archive: bytes = b""
    warnings: list[str] = field(default_factory=list)


@contextmanager
def errors_of(location: str) -> Iterator[None]:
    """Prefix the message of an error with the file or object that has caused it."""
    try:
        yield
    except DecubeError as error:
        if not isinstance(error, Unavailable):
            error.message = f"{location}: {error.message}"
        raise


def read_contents(source: Source, tree: Tree) -> Contents:
    """Parse the files of a commit. Raises `Invalid` and `Exhausted`."""
    patterns, contents = source.spec.definitions, Contents()
    pruned_directories = _directories_of(patterns) if source.spec.prune else ()
    for name, kind in tree.skipped.items():
        if _is_definition(name, patterns):
            raise Invalid(f"{name} is {kind}, which is not followed: commit the file itself")
        if _is_definition(name, pruned_directories):
            raise Invalid(
                f"{name} is {kind}, which is not followed, and can hide definitions that would be "
                "pruned: commit its files, or choose patterns that do not match it"
            )
        contents.warnings.append(f"{name} is {kind}, which runs do not get")
    files = [file for file in tree.files if _is_definition(file.name, patterns)]
    if sum(len(file.content) for file in files) > _DEFINITION_BYTES_MAX:
        raise Exhausted(f"the definitions have more than {_DEFINITION_BYTES_MAX} bytes")
    for file in files:
        _FileReader(source.metadata.name, file.name, contents).read(file)
    if not contents.jobs and not contents.schedules:
        raise Invalid(
            f"no file of the path matches {', '.join(patterns)} and has a job or a schedule",
            reason="NoDefinitions",
        )
    contents.jobs = _in_order_of_use(contents.jobs)
    if scripts := [file for file in tree.files if not _is_definition(file.name, patterns)]:
        contents.scripts, contents.archive = pack_scripts(scripts)
        for name, job in contents.jobs.items():
            with errors_of(f"{job.file}, job {short_name(name)}"):
                validate_job_with_scripts(job.spec)
    return contents


def _is_definition(name: str, patterns: Iterable[str]) -> bool:
    """Match a file like a shell: `*` crosses no slash, and skips hidden files."""
    parts = name.split("/")
    return any(
        len(globs := pattern.split("/")) == len(parts)
        and selects(pattern, name)
        and all(glob[0] == "." for glob, part in zip(globs, parts, strict=True) if part[0] == ".")
        for pattern in patterns
    )


def _directories_of(patterns: Sequence[str]) -> set[str]:
    """Return the patterns of the directories that can contain definitions."""
    return {str(parent) for glob in patterns for parent in PurePosixPath(glob).parents[:-1]}


class _FileReader:
    """Adds the definitions of one file to the contents of a commit."""

    def __init__(self, source: str, file: str, contents: Contents) -> None:
        self._namespace = namespace_of(source)
        self._file = file
        self._contents = contents

    def read(self, file: Script) -> None:
        try:
            text = decode(file.content)
            documents = parse_documents(text, SCALARS, is_request=True)
        except ValueError as error:
            raise Invalid(f"{file.name} is neither YAML nor JSON: {error}") from error
        for lost in find_lost_text(text):
            message = f"{file.name}:{lost.line}: the value {lost.problem} in YAML"
            if not lost.may_be_meant:
                raise Invalid(f"{message}: write it in single quotes")
            self._contents.warnings.append(message)
        if not documents:
            raise Invalid(f"{file.name} is empty: delete the file to remove its jobs")
        for document in documents:
            self._read_document(document)

    def _read_document(self, document: object) -> None:
        if isinstance(document, dict) and ("schedules" in document or "jobs" in document):
            document = dict(document)
            with errors_of(self._file):
                self._add_schedules(document.pop("schedules", []))
                if unknown := document.keys() - {"jobs"}:
                    raise Invalid(
                        f"only jobs and schedules can be in one document, not {min(unknown)}: "
                        "separate them by a line with ---"
                    )
            if not document:
                return
        for found in parse_jobs(self._file, [document], self._warn):
            with errors_of(found.location):
                body = _convert(found.job, JobBody)
                if namespace_of(found.name) not in ("", self._namespace):
                    raise Invalid(f"job {found.name} is not in the namespace of the source")
                name = qualify(self._namespace, short_name(found.name))
                self._require_room("job", name, self._contents.jobs.get(name))
                self._contents.jobs[name] = JobDefinition(body.spec(), body.labels, self._file)

    def _add_schedules(self, listed: object) -> None:
        if not isinstance(listed, list):
            raise Invalid("schedules is not a list")
        for number, fields in enumerate(listed, start=1):
            with errors_of(f"schedule {number}"):
                try:
                    resolved = resolve_scalars(fields, self._file, self._warn, _SCHEDULE_STRINGS)
                except ValueError as error:
                    raise Invalid(str(error)) from error
                creation = _convert(resolved, ScheduleCreation)
                if creation.at is not UNSET or not creation.cron or not creation.job:
                    raise Invalid("it needs a job and a cron expression, and cannot have `at`")
                name = qualify(self._namespace, creation.name)
                self._require_room("schedule", name, self._contents.schedules.get(name))
                self._contents.schedules[name] = ScheduleDefinition(creation, self._file)

    def _require_room(
        self, noun: str, name: str, earlier: JobDefinition | ScheduleDefinition | None
    ) -> None:
        if earlier is not None:
            raise Invalid(f"{noun} {name} is also in {earlier.file}")
        if len(self._contents.jobs) + len(self._contents.schedules) >= DEFINITIONS_MAX:
            raise Exhausted(
                f"a source has at most {DEFINITIONS_MAX} jobs and schedules: add one for each "
                "directory"
            )

    def _warn(self, message: str, hint: str) -> None:
        self._contents.warnings.append(f"{message}: {hint}")


def _convert[Body: msgspec.Struct](
    fields: Any,  # noqa: ANN401 - what YAML holds
    body_type: type[Body],
) -> Body:
    """Decode a definition as the REST API does, with its messages. Raises `Invalid`."""
    try:
        body = msgspec.json.encode(fields)
    except (TypeError, ValueError, OverflowError) as error:
        raise Invalid(f"a value cannot be read: {error}") from error
    try:
        return msgspec.json.decode(body, type=body_type)
    except msgspec.ValidationError as error:
        message, name = explain_validation_error(str(error), body_type, body)
        raise Invalid(message, field=name) from error


def _in_order_of_use(jobs: dict[str, JobDefinition]) -> dict[str, JobDefinition]:
    needs = {}
    for name, job in jobs.items():
        with errors_of(job.file):
            needs[name] = [beside(name, step.job) for step in job.spec.steps if step.job]
    try:
        return {
            name: jobs[name] for name in TopologicalSorter(needs).static_order() if name in jobs
        }
    except CycleError as error:
        raise Invalid(f"jobs have a cycle: {' runs '.join(reversed(error.args[1]))}") from error
