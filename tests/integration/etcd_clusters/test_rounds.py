"""A managed cluster heals itself after faults of its machines, networks and disks, under load.

docs/internals/verification.md describes the rounds.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.effort import EFFORT
from tests.support.etcd_clusters.complete_cluster import wait_until_complete
from tests.support.etcd_clusters.healing_rounds import Rounds
from tests.support.etcd_clusters.machine_faults import FAULTS
from tests.support.etcd_clusters.separate_machines import separate_machines

if TYPE_CHECKING:
    from pathlib import Path

ROUNDS: Final = 15 * EFFORT
# Another first seed gives other rounds.
FIRST_SEED: Final = int(os.environ.get("TEST_SEED", "1"))
ROUNDS_PER_CLUSTER: Final = 50
BY_NAME: Final = {fault.name: fault for fault in FAULTS}


def test_a_cluster_heals_after_faults(tmp_path: Path) -> None:
    """The last round restores a backup: only later writes may be missing."""
    with separate_machines(tmp_path) as machines:
        machines.start()
        wait_until_complete(machines)
        rounds = Rounds(machines, seed=1)
        rounds.survive(BY_NAME["isolate"], BY_NAME["slow disk"])
        rounds.survive(BY_NAME["restart all"], BY_NAME["replace"])
        rounds.lose_all_disks()


@pytest.mark.slow
@pytest.mark.timeout(7000)
def test_a_cluster_heals_in_hundreds_of_rounds(tmp_path: Path) -> None:
    writes = 0
    slowest_s = 0.0
    for start in range(0, ROUNDS, ROUNDS_PER_CLUSTER):
        seed = FIRST_SEED + start
        directory = tmp_path / str(seed)
        directory.mkdir()
        with separate_machines(directory, versions=("3.6", "3.7")) as machines:
            rounds = Rounds(machines, seed)
            rounds.start()
            for _ in range(min(ROUNDS_PER_CLUSTER, ROUNDS - start)):
                rounds.run()
            writes += rounds.writes
            slowest_s = max(slowest_s, rounds.slowest_s)
    # The figures of docs/internals/verification.md.
    print(f"{ROUNDS} rounds, {writes} writes, slowest {slowest_s:.1f} s")  # noqa: T201
