"""Servers and executors fail at random, and each run has one true result."""

from __future__ import annotations

from random import Random  # noqa: TID251 - with a seed
from typing import TYPE_CHECKING

import pytest
from tests.support.effort import EFFORT
from tests.support.jobs.fleet import Fleet
from tests.support.jobs.rounds import Rounds

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

EXECUTORS = 10
ROUNDS = 15
"""For each unit of TEST_EFFORT: 300 in `make test-slow`."""


@pytest.fixture
def rounds(tmp_path: Path) -> Iterator[Rounds]:
    with Fleet(tmp_path, servers=3) as fleet:
        for number in range(EXECUTORS):
            fleet.add_executor(fleet.servers[number % len(fleet.servers)].rest_address)
        yield Rounds(fleet, tmp_path, Random(22))  # noqa: S311 - not for secrets


@pytest.mark.slow
def test_runs_survive_many_failures(rounds: Rounds) -> None:
    for number in range(ROUNDS * EFFORT):
        rounds.run(number)
    assert rounds.taken_max > 0
