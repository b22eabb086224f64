"""Servers and executors fail at random, and each workflow still runs its steps in order."""

from __future__ import annotations

import os
from random import Random  # noqa: TID251 - with a seed
from typing import TYPE_CHECKING

import pytest
from tests.support.effort import tries
from tests.support.jobs.fleet import Fleet
from tests.support.jobs.workflow_rounds import WorkflowRounds

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.slow

SEED = int(os.environ.get("TEST_SEED", "40"))


@pytest.mark.timeout(3 * 3600)
def test_workflows_survive_many_failures(tmp_path: Path) -> None:
    with Fleet(tmp_path, servers=3) as fleet:
        rounds = WorkflowRounds(fleet, tmp_path, Random(SEED))  # noqa: S311 - not for secrets
        for number in range(tries(quick=10, slow=200)):
            rounds.run(number)
            print(f"round {number}: {dict(rounds.counts)}")  # noqa: T201 - progress, with -s
    assert all(rounds.counts[name] for name in ("SUCCEEDED", "FAILED", "CANCELLED", "faults"))
