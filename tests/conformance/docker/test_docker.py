"""Generated Compose projects behave on DeCube as on a real Docker Engine."""

from __future__ import annotations

import os
from itertools import batched
from typing import TYPE_CHECKING, Final

import pytest
from tests.conformance.docker.batch import Batch
from tests.conformance.docker.generator import PROJECT_COUNT, generate
from tests.conformance.docker.outside import Images
from tests.conformance.docker.sides import DecubeSide, DockerSide

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from tests.support.installation.release import Release

GATE_SEEDS: Final = (102, 103, 198, 199)
"""Neighbours with many keys, but no `stop_signal`, which needs the containerd of a release."""
BATCH_SIZE: Final = 20
CHOSEN_SEEDS: Final = [int(seed) for seed in os.environ.get("TEST_SEEDS", "").split()]
"""These replace the seeds of either test, to reproduce a failure."""


def check(directory: Path, seeds: Iterable[int], release: Release | None) -> None:
    images = Images()
    with (
        DockerSide(directory / "docker", images) as docker,
        DecubeSide(directory / "decube", images, docker, release) as decube,
    ):
        batch = Batch([generate(seed) for seed in seeds], docker, decube, images)
        batch.run()
    assert not batch.failures, "\n".join(batch.failures)


@pytest.mark.timeout(1800)
def test_a_few_projects_behave_as_under_docker(tmp_path: Path) -> None:
    check(tmp_path, CHOSEN_SEEDS or GATE_SEEDS, None)


@pytest.mark.slow
@pytest.mark.timeout(3600)
@pytest.mark.parametrize(
    "seeds",
    list(batched(CHOSEN_SEEDS or range(PROJECT_COUNT), BATCH_SIZE, strict=False)),
    ids=lambda seeds: f"{seeds[0]}-{seeds[-1]}",
)
def test_200_projects_behave_as_under_docker(
    tmp_path: Path, release: Release, seeds: Iterable[int]
) -> None:
    check(tmp_path, seeds, release)
