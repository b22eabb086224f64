"""Simulated containers end like the real ones of well-known programs."""

from __future__ import annotations

import math
from typing import Any

import pytest

from decube.agent.simulation.exit_prediction import PredictedContainerExit, predict_pod_exit


def container(*command: str, image: str = "busybox") -> dict[str, Any]:
    return {"name": "a", "image": image, "command": list(command)}


@pytest.mark.parametrize(
    ("item", "end"),
    [
        (container("sleep", "300"), PredictedContainerExit(300)),
        (container("/bin/sh", "-c", "sleep 1.5m"), PredictedContainerExit(90)),
        (container("sleep", "infinity"), PredictedContainerExit(math.inf)),
        (container("/bin/true"), PredictedContainerExit(1)),
        (container("false"), PredictedContainerExit(1, 1)),
        (container("sh", "-c", "exit 42"), PredictedContainerExit(1, 42)),
        ({**container("sh"), "args": ["-c", "exit 3"]}, PredictedContainerExit(1, 3)),
        (container(image="registry.k8s.io/pause:3.10"), PredictedContainerExit(math.inf)),
        (container(), None),
        (container("sh", "-c", "sleep 5 && exit 1"), None),
        (container("sh", "-c", "exit $CODE"), None),
        (container("sh", "-c", "echo 'a"), None),
        (container("exit"), None),
    ],
)
def test_known_programs_end_when_they_do_on_real_nodes(
    item: dict[str, Any], end: PredictedContainerExit | None
) -> None:
    assert predict_pod_exit({"spec": {"containers": [item]}}) == end


def test_a_pod_ends_with_its_last_container() -> None:
    both = [container("sleep", "5"), container("false")]
    assert predict_pod_exit({"spec": {"containers": both}}) == PredictedContainerExit(5, 1)
    assert predict_pod_exit({"spec": {"containers": [*both, container("serve")]}}) is None
