"""Contradictory settings of replication are rejected, and those without effect are reported."""

from __future__ import annotations

import pytest

from decube.config.load import ConfigError, load
from decube.config.replication import unused_peers

TOKEN = {"DECUBE_REPLICATION_TOKEN": "a secret of a test"}
PEER = {"DECUBE_NODE_PEER_ADDRESSES": "a:2380"}
STANDBY = {"DECUBE_REPLICATION_ROLE": "standby"}
PRIMARY = {"DECUBE_REPLICATION_ROLE": "primary"}


@pytest.mark.parametrize("environment", [{**PRIMARY, **TOKEN}, {**STANDBY, **TOKEN, **PEER}])
def test_a_complete_role_is_accepted(environment: dict[str, str]) -> None:
    loaded = load(environment=environment)
    assert loaded.settings.replication.role == environment["DECUBE_REPLICATION_ROLE"]
    assert loaded.ineffective_keys() == []


@pytest.mark.parametrize(
    ("environment", "key"),
    [
        ({**PRIMARY}, "replication.token"),
        ({**STANDBY, **TOKEN}, "node.peer_addresses"),
        ({**PRIMARY, **TOKEN, "DECUBE_STORE_ENGINE": "memory"}, "replication.role"),
        (
            {
                **PRIMARY,
                **TOKEN,
                "DECUBE_STORE_BACKEND": "etcd",
                "DECUBE_STORE_ENDPOINTS": "a:2379",
            },
            "replication.role",
        ),
    ],
)
def test_an_incomplete_role_is_rejected_by_key(environment: dict[str, str], key: str) -> None:
    with pytest.raises(ConfigError) as rejected:
        load(environment=environment)
    (problem,) = rejected.value.details["problems"]  # type: ignore[misc]
    assert problem.startswith(f"{key}: ")


def test_keys_of_replication_without_a_role_are_reported_even_with_default_values() -> None:
    loaded = load(environment={**PEER, "DECUBE_REPLICATION_ENABLED": "true"})
    idle = {key.path: key.no_effect for key in loaded.ineffective_keys()}
    reason = "replication.role is none"
    assert idle == {"node.peer_addresses": reason, "replication.enabled": reason}


def test_a_disabled_role_is_reported() -> None:
    loaded = load(environment={**PRIMARY, "DECUBE_REPLICATION_ENABLED": "false"})
    assert [key.path for key in loaded.ineffective_keys()] == ["replication.role"]


@pytest.mark.parametrize(
    "own",
    [
        {"DECUBE_NODE_ADVERTISE_HOST": "192.0.2.1"},
        {"DECUBE_NODE_LISTEN_ADDRESS": "192.0.2.1:2379"},
        {"DECUBE_REPLICATION_ADVERTISE_ADDRESS": "192.0.2.1:2380"},
    ],
)
def test_a_server_is_not_its_own_unused_peer(own: dict[str, str]) -> None:
    """A single server that listed its own address was unhealthy."""
    peers = {"DECUBE_NODE_PEER_ADDRESSES": "192.0.2.1:2380,192.0.2.1:2480,192.0.2.2:2380"}
    unused = unused_peers(load(environment=peers | own).settings)
    assert list(map(str, unused)) == ["192.0.2.1:2480", "192.0.2.2:2380"]
