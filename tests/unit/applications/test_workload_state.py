"""What a rollout concludes from a workload and its pods."""

from __future__ import annotations

import pytest

from decube.applications.names import RESTARTS_ANNOTATION
from decube.applications.workload_state import judge


@pytest.mark.parametrize(
    ("restarts", "earlier", "expected"),
    [
        (0, 0, ("waiting", "starting")),
        (7, 7, ("waiting", "starting")),
        (2, 0, ("waiting", "exited with code 3; restart 2 of 4")),
        (5, 0, ("failed", "it exits with code 3")),
    ],
)
def test_restarts_are_shown_before_they_fail_a_rollout(
    restarts: int, earlier: int, expected: tuple[str, str]
) -> None:
    """A service with `restart` crashed for minutes while the command said only "starting"."""
    metadata = {"generation": 1, "annotations": {RESTARTS_ANNOTATION: "4"}}
    last = {"terminated": {"exitCode": 3}} if restarts else {}
    status = {"name": "main", "ready": False, "restartCount": restarts, "state": {}}
    pod = {
        "metadata": {"name": "web-1", "uid": "1"},
        "status": {"containerStatuses": [status | {"lastState": last}]},
    }
    assert (
        judge({"kind": "Deployment", "metadata": metadata}, [pod], {"1": earlier})[:2] == expected
    )
