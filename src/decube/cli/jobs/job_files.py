"""The jobs of a file: Octavius' `metadata.json`, the same as YAML, or several of them."""

import math
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Any, NamedTuple

from cyclopts import Parameter

from decube.cli.documents import read_documents
from decube.cli.nouns import Object
from decube.kit.errors import AlreadyExists, Conflict, Invalid, NotFound

JobFile = Annotated[
    Path,
    Parameter(
        name=["--job-path", "--file", "-f"],
        allow_leading_hyphen=True,
        help="JSON or YAML with one or more jobs; - is standard input.",
    ),
]


class FileJob(NamedTuple):
    """A job, and its place in the file for messages."""

    job: Object
    place: str

    @contextmanager
    def named_in_errors(self) -> Iterator[None]:
        """Add the place of the job to the message of an error."""
        try:
            yield
        except (Invalid, AlreadyExists, Conflict, NotFound) as error:
            if self.place:
                error.message = f"{self.place}: {error.message}"
            raise


def read_jobs(file: Path) -> list[FileJob]:
    """Read the jobs of a file. Raises `Invalid`. The server checks their fields."""
    from decube.cli.jobs.job_yaml import typed
    from decube.kit.yaml_documents import SCALARS

    name, documents = read_documents(file, SCALARS)
    try:
        found = [job for document in documents for job in _jobs_in(typed(document))]
    except ValueError as error:
        raise Invalid(f"{name} is neither YAML nor JSON: {error}", field="file") from error
    if not found or not all(isinstance(job, dict) for job in found):
        raise Invalid(
            f"{name} does not contain a job: write name: ..., image_name: ... or command: [...]",
            field="file",
        )
    jobs = []
    for number, job in enumerate(found, start=1):
        place = f"{name}, job {number} ({job.get('name')})" if len(found) > 1 else name
        jobs.append(FileJob({key: value for key, value in job.items() if value is not None}, place))
        with jobs[-1].named_in_errors():
            _check_types(jobs[-1].job, "")
            if not isinstance(job.get("name"), str) or not job["name"]:
                raise Invalid("name is missing", field="name")
    return jobs


def _jobs_in(document: Any) -> list[Any]:  # noqa: ANN401 - what YAML holds
    """Return the jobs of a document: one, a list as for Proctor, or a list below `jobs`."""
    several = document.get("jobs") if isinstance(document, dict) else document
    return several if isinstance(several, list) else [document]


def _check_types(value: Any, field: str) -> None:  # noqa: ANN401
    """Refuse what JSON does not have, such as a date."""
    if isinstance(value, dict):
        for key, item in value.items():
            inner = f"{field}.{key}" if field else str(key)
            if not isinstance(key, str):
                raise Invalid(f"the name {inner} is not text: write it in quotes", field=inner)
            _check_types(item, inner)
    elif isinstance(value, list):
        for item in value:
            _check_types(item, field)
    elif not (value is None or isinstance(value, str | int) or _is_number(value)):
        raise Invalid(f"{field} has {value}, which is not text: write it in quotes", field=field)


def _is_number(value: object) -> bool:
    return isinstance(value, float) and math.isfinite(value)
