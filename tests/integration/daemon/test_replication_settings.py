"""The settings for the time limits and attempts of peers have an effect."""

from __future__ import annotations

import json
import socket
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.users import logged_in, turn_on_access_control
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

# With the default of peer_timeout (5 s) or retry_interval (1 s), this number of attempts would
# exceed the time limit of the test. The default of max_retries is 3.
ATTEMPTS = 71
FAILURES = ("a session with a peer failed", "a peer is down")


def test_a_silent_peer_is_down_after_the_set_number_of_attempts(node: NodeProcess) -> None:
    with socket.create_server(("127.0.0.1", 0), backlog=4 * ATTEMPTS) as silent:
        host, port = silent.getsockname()
        node.environment = {
            **node.environment,
            "DECUBE_NODE_PEER_ADDRESSES": f"{host}:{port}",
            "DECUBE_REPLICATION_ROLE": "primary",
            "DECUBE_REPLICATION_LISTEN_ADDRESS": "127.0.0.1:0",
            "DECUBE_REPLICATION_TOKEN": "a token of this test",
            "DECUBE_REPLICATION_PEER_TIMEOUT": "50ms",
            "DECUBE_REPLICATION_RETRY_INTERVAL": "10ms",
            "DECUBE_REPLICATION_MAX_RETRIES": str(ATTEMPTS - 1),
            "DECUBE_LOGGING_LEVEL": "debug",
        }
        node.ensure_started()
        wait_until(lambda: reported(node, "a peer is down"), "the peer is reported as down")
    (down,) = reported(node, "a peer is down")
    assert down["reason"] == "the peer does not answer"
    # Each failed attempt has an event. The last one reports that the peer is down.
    attempts = [event for event in reported(node, "a ") if event["event"] in FAILURES]
    assert attempts.index(down) == ATTEMPTS - 1


def reported(node: NodeProcess, event: str) -> list[dict[str, Any]]:
    lines = [line for line in node.log.read_text().splitlines() if f'"{event}' in line]
    return [json.loads(line) for line in lines]


@pytest.mark.parametrize("peers", ["127.0.0.11:2380,127.0.0.12:2380", "localhost:2381"])
def test_peers_without_a_role_are_a_standing_problem(node: NodeProcess, peers: str) -> None:
    """Servers that listed each other were healthy, and each had a store of its own."""
    node.environment = {**node.environment, "DECUBE_NODE_PEER_ADDRESSES": peers}
    node.ensure_started()
    turn_on_access_control(node)
    cli = logged_in(node, "view")
    health = ("health", "--address", node.rest_address)
    wait_until(lambda: cli(*health).returncode == 7, "the server is unhealthy")
    for command in (health, ("status",)):
        assert "set replication.role to primary" in cli(*command).stdout
    assert cli(*health, "--exclude", "NOSPACE").returncode == 0, "a restart would not help"
