"""The error for a change of a job or schedule that a source manages."""

from __future__ import annotations

from decube.kit.errors import Conflict


def managed_error(subject: str, source: str, file: str = "") -> Conflict:
    """Return the error for everybody but the source. `subject` is like "job deploy"."""
    return Conflict(
        f"{subject} is managed by source {source}: change {file or 'it'} in that repository",
        reason="managed",
        hint=f"`decube jobs sources show {source}` names the repository",
    )
