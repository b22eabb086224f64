"""Watch streams of DeCube and of a real etcd have the same responses for every watcher."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.conformance.watches.conversation import Conversation, DifferenceError, Pair
from tests.conformance.watches.scripts import SCRIPTS, Talk, put, txn
from tests.support.node import NodeProcess, QuickEtcd
from tests.support.waiting import WAIT_S_MAX

from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterator

STEPS = 40
SEEDS = range(6)
SLOW_SEEDS = range(6, 1_012)


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    """Start both servers on empty stores, for all conversations."""
    with (
        NodeProcess(tmp_path_factory.mktemp("decube")) as node,
        QuickEtcd(tmp_path_factory.mktemp("etcd")) as etcd,
    ):
        for process in (node, etcd):
            process.start()
        for process in (node, etcd):
            process.wait_until_ready()
        yield Pair(node.etcd_address, etcd.etcd_address)


@pytest.mark.parametrize("situation", SCRIPTS)
def test_a_watch_stream_has_the_responses_of_a_real_etcd(situation: str, pair: Pair) -> None:
    with Conversation(pair) as conversation:
        SCRIPTS[situation](conversation)


def converse(seed: int, pair: Pair) -> None:
    with Conversation(pair) as conversation:
        try:
            Talk(seed, conversation).run(STEPS)
        except DifferenceError as difference:
            pytest.fail(f"seed {seed}:\n{difference}")


@pytest.mark.parametrize("seed", SEEDS)
def test_random_watch_streams_have_the_responses_of_a_real_etcd(seed: int, pair: Pair) -> None:
    converse(seed, pair)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SLOW_SEEDS)
def test_many_random_watch_streams_have_the_responses_of_a_real_etcd(seed: int, pair: Pair) -> None:
    converse(seed, pair)


def test_different_streams_are_reported(pair: Pair) -> None:
    """An additional watcher on one server is a difference."""
    with Conversation(pair) as conversation:
        conversation.create(key=b"a")
        ours = conversation.streams[0]
        ours.send(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a")))
        assert ours.wait_until(lambda: len(ours.responses) == 2, WAIT_S_MAX)
        with pytest.raises(DifferenceError, match=r"watcher 1, ours: .* created: true"):
            conversation.write(txn(put(b"a")))
