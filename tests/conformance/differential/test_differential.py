"""Random operations on DeCube and on a real etcd give the same responses and watch events.

Several users also change users and roles, lock and campaign, by gRPC or through the JSON gateway.
"""

from __future__ import annotations

import itertools
import shutil
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest
from tests.conformance.differential.requests import Requests, Step
from tests.conformance.differential.run import (
    Difference,
    compare,
    random_steps,
    read,
    shrink,
    written,
)
from tests.conformance.differential.sides import Side
from tests.conformance.differential.users import UserRequests
from tests.conformance.gateway.sides import GatewaySide
from tests.support.node import NodeProcess, QuickEtcd
from tests.support.store import backends

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence
    from contextlib import AbstractContextManager
    from pathlib import Path

    from tests.conformance.differential.run import Servers

    Pair = Callable[[int], AbstractContextManager[Servers]]

ENGINES = (*backends.ENGINES, "memory")
STEPS = 800
SLOW_STEPS = 2_500
SEEDS = range(2)
SLOW_SEEDS = range(803)
USER_SEEDS = range(1)
USER_SLOW_SEEDS = range(104)
# A seed takes seconds; shortening a difference takes minutes.
SHRINKING_SECONDS_MAX = 900

# Shortened sequences that showed a difference from etcd.
FOUND = {
    "a_compaction_that_keeps_only_a_tombstone": """
        KV.Put key: "a"
        KV.DeleteRange key: "a"
        KV.Compact revision: 3 physical: true
        Maintenance.HashKV revision: 3
        KV.Put key: "b"
        Maintenance.HashKV
    """,
}


# For passwords: the lowest cost, because every hash takes time on both servers.
COST = 4


@pytest.fixture
def pair(tmp_path: Path) -> Pair:
    """Start both servers on empty stores, for a `with` block. The seed selects DeCube's engine."""
    numbers = itertools.count()

    @contextmanager
    def start(seed: int) -> Iterator[Servers]:
        (directory := tmp_path / f"pair-{next(numbers)}").mkdir()
        engine = ENGINES[seed % len(ENGINES)]
        settings = {"DECUBE_ETCD_BCRYPT_COST": str(COST), "DECUBE_STORE_ENGINE": engine}
        with (
            NodeProcess(directory, **settings) as node,
            QuickEtcd(directory, f"--bcrypt-cost={COST}") as etcd,
        ):
            for server in (node, etcd):
                server.start()
            for server in (node, etcd):
                server.wait_until_ready()
            yield node.etcd_address, etcd.etcd_address
        # Shrinking starts many servers, each of which reserves some hundred MiB.
        shutil.rmtree(directory)

    return start


def check(seed: int, pair: Pair, count: int) -> None:
    requests = Requests(seed)
    check_steps(seed, pair, requests, random_steps(requests, count), Side)


def check_users(seed: int, pair: Pair, count: int) -> None:
    requests = UserRequests(seed)
    connect = GatewaySide if seed % 2 else Side
    check_steps(seed, pair, requests, requests.steps(count), connect)


def check_steps(
    seed: int,
    pair: Pair,
    requests: Requests,
    steps: Iterable[Step],
    connect: Callable[[str], Side],
) -> None:
    with pair(seed) as servers:
        difference = compare(servers, steps, requests, connect)
    if difference is not None:
        # Printed first in case that shrinking does not end.
        print(described(seed, difference._replace(steps=difference.steps[-5:])))  # noqa: T201
        pytest.fail(described(seed, shrunk(seed, difference, pair, connect)))


def shrunk(
    seed: int, difference: Difference, pair: Pair, connect: Callable[[str], Side]
) -> Difference:
    """Find a shorter sequence with a difference."""

    def again(steps: Sequence[Step]) -> Difference | None:
        with pair(seed) as servers:
            return compare(servers, steps, Requests(seed), connect)

    return again(shrink(difference.steps, lambda steps: again(steps) is not None)) or difference


def described(seed: int, difference: Difference) -> str:
    """Describe how to reproduce a difference."""
    steps, ours, real = difference
    return f"seed {seed}:\n{written(steps)}\nours: {ours}\netcd: {real}"


@pytest.mark.timeout(SHRINKING_SECONDS_MAX)
@pytest.mark.parametrize("seed", SEEDS)
def test_random_operations_get_the_responses_of_a_real_etcd(seed: int, pair: Pair) -> None:
    check(seed, pair, STEPS)


@pytest.mark.slow
@pytest.mark.timeout(SHRINKING_SECONDS_MAX)
@pytest.mark.parametrize("seed", SLOW_SEEDS)
def test_two_million_operations_get_the_responses_of_a_real_etcd(seed: int, pair: Pair) -> None:
    check(seed, pair, SLOW_STEPS)


@pytest.mark.timeout(SHRINKING_SECONDS_MAX)
@pytest.mark.parametrize("seed", USER_SEEDS)
def test_requests_of_several_users_get_the_responses_of_a_real_etcd(seed: int, pair: Pair) -> None:
    check_users(seed, pair, STEPS)


@pytest.mark.slow
@pytest.mark.timeout(SHRINKING_SECONDS_MAX)
@pytest.mark.parametrize("seed", USER_SLOW_SEEDS)
def test_many_requests_of_users_get_the_responses_of_a_real_etcd(seed: int, pair: Pair) -> None:
    check_users(seed, pair, SLOW_STEPS)


@pytest.mark.parametrize("name", FOUND)
def test_found_differences_are_fixed(name: str, pair: Pair) -> None:
    with pair(0) as servers:
        difference = compare(servers, read(FOUND[name]), Requests(0))
    assert difference is None


def test_a_difference_is_found_and_shrunk(
    fresh_decube: Callable[[], str], fresh_etcd: Callable[[], str]
) -> None:
    """For servers that differ in one key, the shortened sequence has only the necessary steps."""

    def unequal() -> Servers:
        ours = fresh_decube()
        put = read('KV.Put key: "b" value: "only at ours"')
        with_key = compare((ours, ours), put, Requests(0))
        assert with_key is not None, "the second put has another revision"
        return ours, fresh_etcd()

    steps = read('KV.Range key: "z"\nKV.Put key: "z"\nKV.Range key: "b"')
    difference = compare(unequal(), steps, Requests(0))
    assert difference is not None
    assert difference.steps == steps[:1]
