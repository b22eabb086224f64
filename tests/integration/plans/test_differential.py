"""Random changes to random clusters are planned, and then really made.

`TEST_SEED` is the first seed. With `-s`, each test prints what its cases have covered.
"""

from __future__ import annotations

import os
from collections import Counter
from typing import TYPE_CHECKING

import pytest
from tests.support.plan_differential import labs
from tests.support.plan_differential.verdicts import (
    OUTCOMES,
    UNEXPLAINED,
    explain,
    outcomes_of,
    summarize,
)

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.plan_differential.trials import Trial

FIRST = int(os.environ.get("TEST_SEED", "0"))
QUICK_SEEDS = (12, 31, 34)
"""Together they have each outcome, and wait for no lost node."""


def check(trials: list[Trial], differences_max: int, each_outcome_min: int) -> None:
    print(summary := summarize(trials))  # noqa: T201 - for `-s`
    explanations = [explain(trial) for trial in trials if trial.planned != trial.real]
    assert UNEXPLAINED not in explanations, summary
    assert len(explanations) <= differences_max, summary
    counts = Counter(name for trial in trials for name in outcomes_of(trial))
    assert min(counts[name] for name in OUTCOMES[:3]) >= each_outcome_min, summary


async def test_a_few_plans_come_true(tmp_path: Path) -> None:
    trials: list[Trial] = []
    await labs.run_on_simulated_nodes(tmp_path, QUICK_SEEDS, len(QUICK_SEEDS), trials.append)
    check(trials, differences_max=0, each_outcome_min=1)


@pytest.mark.slow
@pytest.mark.timeout(3600)
async def test_99_of_100_plans_come_true(tmp_path: Path) -> None:
    trials: list[Trial] = []
    await labs.run_on_simulated_nodes(tmp_path, range(FIRST, FIRST + 500), 12, trials.append)
    check(trials, differences_max=5, each_outcome_min=30)


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_plans_come_true_on_real_nodes(tmp_path: Path) -> None:
    trials: list[Trial] = []
    labs.run_on_real_nodes(tmp_path, range(FIRST, FIRST + 20), trials.append)
    check(trials, differences_max=2, each_outcome_min=1)


@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.requires("kube-apiserver", "kube-controller-manager", "kube-scheduler")
async def test_plans_come_true_on_kubernetes(tmp_path: Path) -> None:
    trials: list[Trial] = []
    await labs.run_on_kubernetes(tmp_path, range(FIRST, FIRST + 20), trials.append)
    # Its controllers race each other, and its scheduler breaks ties at random.
    check(trials, differences_max=5, each_outcome_min=1)
