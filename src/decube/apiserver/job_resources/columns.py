"""The table columns of jobs and runs."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Final

from decube.apiserver.tables.columns import (
    AGE,
    NAME,
    NONE,
    Column,
    field_cell_renderer,
    format_age,
    format_truncated_list,
    item_count_cell_renderer,
)

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.model.job_resources import Document, JobResource

_TEXT_LENGTH_MAX: Final = 80


def _text(name: str, path: str, *, is_wide: bool = False) -> Column:
    """Return a column with the beginning of a text, which may have many lines."""
    read = field_cell_renderer(path, NONE)

    def render(document: Document, now: datetime) -> str:
        text = " ".join(str(read(document, now)).split())
        return text if len(text) <= _TEXT_LENGTH_MAX else f"{text[: _TEXT_LENGTH_MAX - 3]}..."

    return Column(name, render, is_wide=is_wide)


def _parameters(job: Document, _: datetime) -> str:
    parameters = job["spec"].get("env_vars", {}).get("args", ())
    return format_truncated_list((parameter["name"] for parameter in parameters), len(parameters))


def _duration(run: Document, now: datetime) -> str:
    started, finished = run["status"].get("started_at"), run["status"].get("finished_at")
    end = datetime.fromisoformat(finished) if finished else now
    return format_age(started, end) if started else NONE


COLUMNS: Final[Mapping[JobResource, Sequence[Column]]] = {
    "jobs": (
        NAME,
        Column("Steps", item_count_cell_renderer("spec.steps"), "integer"),
        Column("Parameters", _parameters),
        AGE,
        _text("Description", "spec.description"),
        _text("Service Account", "spec.service_account", is_wide=True),
        _text("Image", "spec.image_name", is_wide=True),
    ),
    "runs": (
        NAME,
        _text("Job", "spec.job"),
        _text("State", "status.state"),
        _text("User", "spec.user"),
        Column("Duration", _duration),
        AGE,
        _text("Executor", "status.executor", is_wide=True),
        _text("Exit Code", "status.exit_code", is_wide=True),
        _text("Reason", "status.reason", is_wide=True),
    ),
}
