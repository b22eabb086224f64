"""Selects the result files of one run as the inputs of another. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import NotFound
from decube.model.names import quoted
from decube.parts.jobs.file_names import selects
from decube.parts.jobs.types import InputFile

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.parts.jobs.runs.types import Run


def take_files(producer: Run, patterns: Sequence[str], prefix: str = "") -> tuple[InputFile, ...]:
    """Return the files of a finished run that the patterns select, below the directory `prefix`.

    Raises `NotFound` if a pattern selects nothing.
    """
    run_id, files = producer.metadata.name, producer.status.files
    for pattern in patterns:
        if not any(selects(pattern, file.name) for file in files):
            raise NotFound(f"run {run_id} has no file {quoted(pattern)}")
    return tuple(
        InputFile(f"{prefix}/{file.name}" if prefix else file.name, file, run_id)
        for file in files
        if any(selects(pattern, file.name) for pattern in patterns)
    )


def is_declared(pattern: str, results: Sequence[str]) -> bool:
    """Return whether a pattern can select a file of a task with these `results`."""
    return any(selects(result, pattern) or selects(pattern, result) for result in results)
