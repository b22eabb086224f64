"""Which peers a node watches, when one is silent, and which connections are then reset."""

from __future__ import annotations

from collections import Counter
from typing import Any

from decube.agent.network.paths.peers import PeerNode
from decube.agent.network.silence.resets import find_replaced_pods
from decube.agent.network.silence.tracker import (
    SILENT_ROUNDS_MAX,
    SILENT_ROUNDS_MIN,
    SilenceTracker,
    choose_watched_peers,
)


def peer(number: int) -> PeerNode:
    return PeerNode(f"n{number}", (f"192.0.2.{number}",), (f"10.244.{number}.0/24",), "auto")


def tracker_of_replying_peer() -> SilenceTracker:
    tracker = SilenceTracker()
    tracker.set_peers([peer(1)])
    tracker.end_round(tracker.addresses())
    return tracker


def count_accusing_rounds(tracker: SilenceTracker, rounds: int, *replies: str) -> int:
    return sum(bool(tracker.end_round(replies)) for _ in range(rounds))


def test_each_node_has_three_ready_witnesses() -> None:
    nodes = [peer(number)._replace(is_ready=number % 10 != 0) for number in range(1, 41)]
    witnesses = Counter(
        watched.name
        for own in nodes
        if own.is_ready
        for watched in choose_watched_peers(own.name, (node for node in nodes if node != own))
    )
    assert witnesses == {node.name: 3 for node in nodes}


def test_a_node_without_an_agent_gets_no_pings() -> None:
    assert not choose_watched_peers("own", [peer(1)._replace(mode="")])


def test_silence_needs_several_rounds_in_a_row() -> None:
    tracker = tracker_of_replying_peer()
    assert count_accusing_rounds(tracker, SILENT_ROUNDS_MIN - 1) == 0
    assert count_accusing_rounds(tracker, SILENT_ROUNDS_MIN, "10.244.1.1") == 0
    assert count_accusing_rounds(tracker, SILENT_ROUNDS_MIN) == 1
    assert count_accusing_rounds(tracker, 1, "192.0.2.1") == 0


def test_a_peer_that_never_replied_is_not_silent() -> None:
    tracker = tracker_of_replying_peer()
    tracker.set_peers([peer(1)._replace(addresses=("192.0.2.99",)), peer(2)])
    assert count_accusing_rounds(tracker, 2 * SILENT_ROUNDS_MIN) == 0


def test_a_report_ends_by_itself() -> None:
    tracker = tracker_of_replying_peer()
    assert count_accusing_rounds(tracker, SILENT_ROUNDS_MAX)
    assert count_accusing_rounds(tracker, SILENT_ROUNDS_MAX) == 0


def test_only_replaced_pods_of_unreachable_nodes_are_reset() -> None:
    def find(*endpoints: tuple[str, str, str]) -> set[str]:
        listed = [
            {"nodeName": node, "addresses": [ip], "conditions": {state: True}}
            for node, ip, state in endpoints
        ]
        endpoint_slice: Any = {"addressType": "IPv4", "endpoints": listed}
        return find_replaced_pods(endpoint_slice, {"n1": peer(1)})

    old, new = ("n1", "10.244.1.5", "terminating"), ("n2", "10.244.2.5", "serving")
    assert find(old, new) == {"10.244.1.5"}
    assert not find(old)
    assert not find(("n1", "10.244.1.5", "serving"), ("n2", "10.244.2.6", "terminating"), new)
    assert not find(("n1", "192.0.2.1", "terminating"), new)
