"""A run that has ended, with texts that try to be more than text."""

from __future__ import annotations

from typing import Any

from decube.jobs.runs.types import Run, RunSpec, RunStatus
from decube.model.metadata import ObjectMeta
from decube.model.names import Name

REASON = "<!channel> & @all\r\nBcc: eve@example.com"


def ended_run(number: int = 1, state: Any = "FAILED", **spec: Any) -> Run:  # noqa: ANN401
    """Return a run of the job `backup`."""
    return Run(
        ObjectMeta(name=Name(f"{10**18 + number}"), creation_timestamp="2026-01-01T11:00:00Z"),
        RunSpec(job="backup", user="ada", **spec),
        RunStatus(
            state=state,
            attempt=1,
            finished_at="2026-01-01T12:00:00.000000Z",
            exit_code=0 if state == "SUCCEEDED" else 3,
            reason=REASON,
        ),
    )
