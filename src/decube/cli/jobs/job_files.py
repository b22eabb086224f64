"""Reads job definitions from a file: Octavius' `metadata.json`, or the same as YAML."""

from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from decube.cli.terminal.errors import report
from decube.cli.terminal.inputs import InputFile
from decube.model.job_files import JobFromFile, parse_jobs

JobFile = Annotated[
    Path,
    Parameter(
        name=["--job-path", "--file", "-f"],
        allow_leading_hyphen=True,
        help="JSON or YAML with one or more jobs; - is standard input.",
    ),
]


def read_jobs(file: Path) -> list[JobFromFile]:
    """Read the jobs of a file. Raises `Invalid`. The server checks their fields."""
    from decube.kit.documents.yaml_reader import SCALARS

    source = InputFile.read(file)
    source.require_whole_values(is_strict=False)
    return parse_jobs(source.name, source.documents(SCALARS), report_warning)


def report_warning(message: str, hint: str) -> None:
    """Print a warning about a job file."""
    report(f"warning: {message}", hint)
