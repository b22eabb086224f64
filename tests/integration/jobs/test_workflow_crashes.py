"""Servers and executors are killed at random points of a workflow with a loop."""

from __future__ import annotations

import json
import os
from itertools import accumulate
from random import Random  # noqa: TID251 - with a seed
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.crash_points import EXECUTIONS, EXECUTOR_TTL_S, ITEMS, CrashPoints
from tests.support.jobs.fleet import Fleet, SecuredFleet
from tests.support.jobs.runbooks import rejection_of

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.jobs.crash_points import CrashedRun

SEED = int(os.environ.get("TEST_SEED", "66"))


def check_each_step_ran_once(crashed: CrashedRun) -> None:
    assert crashed.run["state"] == "SUCCEEDED", crashed.steps
    expected = [f"{event} {name}" for event in ("start", "end") for name in EXECUTIONS]
    assert sorted(crashed.trace()) == sorted(expected)


def check_order_and_parallelism(crashed: CrashedRun) -> None:
    trace = crashed.trace()
    assert trace[:2] == ["start list", "end list"]
    assert trace[-4:] == ["start gather", "end gather", "start clean", "end clean"]
    assert max(accumulate(1 if line.startswith("start") else -1 for line in trace)) <= 2


def check_values_arrived(crashed: CrashedRun) -> None:
    ticket, indexes = (crashed.directory / "gathered").read_text().split()
    assert ticket == "007"
    assert json.loads(indexes) == {item: str(index) for index, item in enumerate(ITEMS)}


def check_no_token_outlives_its_run(crashed: CrashedRun, fleet: Fleet) -> None:
    """Require the reason that servers give only for a token that was valid before."""
    tokens = crashed.tokens()
    assert len(tokens) == len(EXECUTIONS)
    for run_id, token in tokens.items():
        for server in fleet.servers:
            assert rejection_of(server.rest_address, token).endswith(f"its run {run_id} has ended")


CHECKS = (check_each_step_ran_once, check_order_and_parallelism, check_values_arrived)


@pytest.mark.parametrize(
    ("servers", "points"),
    [(1, 3), pytest.param(3, 50, marks=(pytest.mark.slow, pytest.mark.timeout(3600)))],
)
def test_no_step_or_item_runs_twice_and_no_token_outlives_its_run(
    tmp_path: Path, servers: int, points: int
) -> None:
    with SecuredFleet(tmp_path, servers, EXECUTOR_TTL_S) as fleet:
        crashes = CrashPoints(fleet, tmp_path, Random(SEED))  # noqa: S311 - not for secrets
        crashes.job["service_account"] = "default/default"
        crashes.publish()
        for number in range(points):
            crashed = crashes.run(number)
            print(f"run {number}: killed {crashed.crash}")  # noqa: T201 - explains a failure
            for check in CHECKS:
                check(crashed)
            check_no_token_outlives_its_run(crashed, fleet)
        print(dict(crashes.counts))  # noqa: T201 - the summary, with -s
