"""Helpers for workloads, such as Jobs, that registry strategies and controllers share."""

from __future__ import annotations

from typing import Final

TRACKING_FINALIZER: Final = "batch.kubernetes.io/job-tracking"
"""Keeps a Job's pod until the Job controller has counted it."""
DAEMON_SET_GENERATION: Final = "deprecated.daemonset.template.generation"
"""The annotation that counts the changes of a DaemonSet's pod template."""
REVISION_ANNOTATION: Final = "deployment.kubernetes.io/revision"
TEMPLATE_HASH_LABEL: Final = "pod-template-hash"


def parse_completion_indexes(text: str, completions: int) -> set[int]:
    """Parse a Job's completion indexes, such as `1,3-5`, dropping those beyond `completions`."""
    indexes: set[int] = set()
    for interval in text.split(",") if text else ():
        first, _, last = interval.partition("-")
        indexes.update(range(int(first), min(int(last or first) + 1, completions)))
    return indexes
