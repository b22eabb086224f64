"""A store keeps its guarantees while its process, network or disk has faults.

The checks are etcd's own (docs/internals/verification.md): the operations are linearizable, and
watches keep every guarantee of etcd's API, against the store's own log.
"""

from __future__ import annotations

import itertools
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import pytest
from tests.support.effort import EFFORT
from tests.support.etcd.robustness import (
    Plan,
    Totals,
    decube_target,
    disk_target,
    etcd_target,
    faulty_target,
)
from tests.support.store.front_end_port import postgres_target, tikv_target

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.support.etcd.robustness import Target, Trials

MIXES = ("etcd", "kubernetes", "etcd-put", "kubernetes-create", "etcd-delete")
PROCESS_AND_NETWORK = (
    "kill",
    "pause",
    "cut",
    "kill_again",
    "blackhole",
    "pauses",
    "lose_responses",
    "delay",
)
DISK = ("slow_disk", "failing_disk", "kill")
# Five mixes with each pair of five faults are 100 histories.
OF_ENGINES = {
    "disk": (disk_target, (*DISK, "pause", "cut")),
    "tikv": (tikv_target, ("kill", "pause", "cut", "blackhole", "lose_responses")),
}
OPERATIONS_MIN = 100

# Restarts of a server can take long on a busy machine.
pytestmark = pytest.mark.timeout(600)


async def check(trials: Trials, make: Callable[[Path], Target], plan: Plan, totals: Totals) -> None:
    """Check a history. A busy machine may make too short a one, and then a longer one follows."""
    for factor in (1, 3, 9):
        summary, verdict = await trials.run(make, replace(plan, seconds=plan.seconds * factor))
        assert not verdict.violated, f"{plan}: {verdict}"
        assert summary["followed"], f"{plan}: the last events did not arrive"
        if min(summary["operations"], summary["events"]) > OPERATIONS_MIN:
            totals.add(plan, summary)
            return
    pytest.fail(f"{plan}: too few operations or events: {summary}")


@pytest.mark.parametrize("mix", ["etcd", "kubernetes"])
async def test_the_validators_accept_a_real_etcd(trials: Trials, mix: str) -> None:
    await check(trials, etcd_target, Plan(mix, ("kill",)), Totals())


@pytest.mark.parametrize(
    "plan",
    [
        Plan("etcd", ("kill", "cut")),
        Plan("kubernetes", ("pause", "lose_responses")),
        Plan("etcd-delete", ("kill_again",)),
    ],
    ids=lambda plan: f"{plan.mix}-{'-'.join(plan.faults)}",
)
async def test_a_server_with_faults_keeps_every_guarantee(trials: Trials, plan: Plan) -> None:
    await check(trials, decube_target, plan, Totals())


@pytest.mark.parametrize("make", [faulty_target, disk_target])
async def test_a_store_with_a_slow_and_failing_disk_keeps_every_guarantee(
    trials: Trials, make: Callable[[Path], Target]
) -> None:
    plan = Plan("etcd", ("slow_disk", "failing_disk", "kill"))
    await check(trials, make, plan, Totals())


async def test_a_store_in_a_tikv_cluster_keeps_every_guarantee(trials: Trials) -> None:
    await check(trials, tikv_target, Plan("etcd", ("kill", "cut")), Totals())


async def test_a_store_in_postgresql_keeps_every_guarantee(trials: Trials) -> None:
    plan = Plan("kubernetes", ("kill_postgres", "fail_over_postgres"))
    with ExitStack() as resources:
        await check(trials, partial(postgres_target, resources), plan, Totals())


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("mix", MIXES)
async def test_histories_with_all_faults_of_postgresql_keep_every_guarantee(
    trials: Trials, mix: str, seed: int
) -> None:
    faults = ("pause_postgres", "kill", "kill_postgres", "lose_responses", "fail_over_postgres")
    plan = Plan(mix, faults[seed:] + faults[:seed], seed)
    with ExitStack() as resources:
        await check(trials, partial(postgres_target, resources), plan, Totals())


@pytest.mark.slow
@pytest.mark.timeout(7000)
@pytest.mark.parametrize("engine", OF_ENGINES)
async def test_a_hundred_histories_of_an_engine_keep_every_guarantee(
    trials: Trials, engine: str
) -> None:
    totals = Totals()
    make, possible = OF_ENGINES[engine]
    pairs = list(itertools.permutations(possible, 2))
    for seed, (mix, faults) in enumerate(itertools.product(MIXES, pairs)):
        await check(trials, make, Plan(mix, faults, seed), totals)
    print(totals)  # noqa: T201 - the evidence


@pytest.mark.slow
@pytest.mark.timeout(7000)
async def test_hundreds_of_histories_keep_every_guarantee(trials: Trials) -> None:
    """Each mix of requests runs with each fault, alone and after each other fault."""
    totals = Totals()
    pairs = [(fault,) for fault in PROCESS_AND_NETWORK]
    pairs += itertools.permutations(PROCESS_AND_NETWORK, 2)
    disks = [(fault,) for fault in DISK] + list(itertools.permutations(DISK, 2))
    rounds = max(1, EFFORT // 20)
    for seed, (mix, faults) in enumerate(itertools.product(MIXES, (pairs + disks) * rounds)):
        make = decube_target if faults in pairs else faulty_target
        await check(trials, make, Plan(mix, faults, seed), totals)
    print(totals)  # noqa: T201 - the figures of docs/internals/verification.md
