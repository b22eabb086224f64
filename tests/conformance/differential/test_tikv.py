"""Random operations on a store in a TiKV cluster and on a real etcd give the same responses.

`HashKV` is left out: it is not available there.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import pytest
from tests.conformance.differential.requests import Requests
from tests.conformance.differential.run import compare, random_steps, written
from tests.support.node import QuickEtcd
from tests.support.store.tikv import etcd_port

if TYPE_CHECKING:
    from pathlib import Path

STEPS: Final = 800
SLOW_STEPS: Final = 2_500
# With seed 49, a transaction sorted more keys than etcd after a write of its own.
SLOW_SEEDS: Final = range(1, 81)
_SHOWN: Final = 20


def check(seed: int, count: int, directory: Path) -> None:
    requests = Requests(seed)
    steps = (step for step in random_steps(requests, count) if step.call != "Maintenance.HashKV")
    with QuickEtcd(directory) as etcd, etcd_port() as address:
        etcd.ensure_started()
        difference = compare((address, etcd.etcd_address), steps, requests)
    if difference is not None:
        done, ours, real = difference
        pytest.fail(f"seed {seed}:\n{written(done[-_SHOWN:])}\nours: {ours}\netcd: {real}")


def test_random_operations_get_the_responses_of_a_real_etcd(tmp_path: Path) -> None:
    check(49, STEPS, tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SLOW_SEEDS)
def test_many_operations_get_the_responses_of_a_real_etcd(seed: int, tmp_path: Path) -> None:
    check(seed, SLOW_STEPS, tmp_path)
