"""Random operations on a store in PostgreSQL or TiKV and on a real etcd give the same responses.

`HashKV` is left out: it is not available there.
"""

from __future__ import annotations

from itertools import takewhile
from typing import TYPE_CHECKING, Final

import pytest
from tests.conformance.differential.requests import Requests
from tests.conformance.differential.run import compare, random_steps, written
from tests.support.node import QuickEtcd
from tests.support.store.front_end import ETCD_PORTS, patient_port
from tests.support.store.postgres import PostgresPair

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from tests.conformance.differential.requests import Step

STEPS: Final = 800
SLOW_STEPS: Final = 2_500
# With seed 49, a transaction sorted more keys than etcd after a write of its own.
SLOW_SEEDS: Final = range(1, 81)
_SHOWN: Final = 20


def check(backend: str, seed: int, count: int, directory: Path) -> None:
    requests = Requests(seed)
    with ETCD_PORTS[backend]() as address:
        check_port(address, random_steps(requests, count), requests, directory)


def check_port(address: str, steps: Iterable[Step], requests: Requests, directory: Path) -> None:
    steps = (step for step in steps if step.call != "Maintenance.HashKV")
    with QuickEtcd(directory) as etcd:
        etcd.ensure_started()
        difference = compare((address, etcd.etcd_address), steps, requests)
    if difference is not None:
        done, ours, real = difference
        pytest.fail(f"{written(done[-_SHOWN:])}\nours: {ours}\netcd: {real}")


@pytest.mark.parametrize("backend", ETCD_PORTS)
def test_random_operations_get_the_responses_of_a_real_etcd(backend: str, tmp_path: Path) -> None:
    check(backend, 49, STEPS, tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SLOW_SEEDS)
@pytest.mark.parametrize("backend", ETCD_PORTS)
def test_many_operations_get_the_responses_of_a_real_etcd(
    backend: str, seed: int, tmp_path: Path
) -> None:
    check(backend, seed, SLOW_STEPS, tmp_path)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", range(3))
def test_faults_of_postgresql_change_no_response(seed: int, tmp_path: Path) -> None:
    requests = Requests(seed)
    with PostgresPair() as pair, patient_port(pair.url) as address, pair.disturbed(2.0) as faults:
        # Each fault twice, and the steps after the last one.
        steps = takewhile(
            lambda _: len(faults) <= 2 * len(pair.faults), random_steps(requests, 10**9)
        )
        check_port(address, steps, requests, tmp_path)
