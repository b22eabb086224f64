"""Two listeners with one address are rejected, and the error names both keys."""

from __future__ import annotations

import pytest

from decube.config.load import ConfigError, load

REST, GRPC, ETCD = "api.rest.address", "api.grpc.address", "node.listen_address"
PEER = "replication.listen_address"
ROLE = (("replication.role", "primary"), ("replication.token", "a token"))


def check(*given: tuple[str, str]) -> list[str]:
    """Load flags; return the problems."""
    try:
        load(flags=[(path, value, "--set") for path, value in given])
    except ConfigError as rejected:
        return rejected.problems
    return []


@pytest.mark.parametrize(
    ("one", "at", "other", "there"),
    [
        (REST, "127.0.0.1:7000", GRPC, "127.0.0.1:7000"),
        (REST, "127.0.0.1:7000", ETCD, "127.0.0.1:7000"),
        (GRPC, "0.0.0.0:7000", ETCD, "127.0.0.1:7000"),
        (REST, "10.0.0.1:7000", GRPC, ":7000"),
        (REST, "[::]:7000", GRPC, "127.0.0.1:7000"),
        (REST, "[::1]:7000", GRPC, "[0:0:0:0:0:0:0:1]:7000"),
        (REST, "localhost:7000", GRPC, "127.0.0.1:7000"),
        (REST, "Decube.example:7000", GRPC, "decube.example:7000"),
        (ETCD, "127.0.0.1:7000", PEER, "127.0.0.1:7000"),
    ],
)
def test_two_listeners_with_one_address_are_rejected_with_both_keys(
    one: str, at: str, other: str, there: str
) -> None:
    (problem,) = check((one, at), (other, there), *ROLE)
    assert problem.startswith(f"{other}: ")
    assert f"is taken by {one} (" in problem
    assert problem.endswith("each listener needs its own port (--set)")


def test_the_default_address_of_another_listener_is_taken() -> None:
    (problem,) = check((GRPC, "127.0.0.1:8080"))
    assert f"{GRPC}: 127.0.0.1:8080 is taken by {REST}" in problem


@pytest.mark.parametrize(
    "given",
    [
        ((REST, "127.0.0.1:0"), (GRPC, "127.0.0.1:0"), (ETCD, "127.0.0.1:0")),
        ((REST, "127.0.0.1:7000"), (GRPC, "127.0.0.2:7000")),
        ((REST, "127.0.0.1:7000"), (GRPC, "[::1]:7000")),
        ((REST, "0.0.0.0:7000"), (GRPC, "[::1]:7000")),
        # A closed listener needs no address.
        ((REST, "127.0.0.1:7000"), (PEER, "127.0.0.1:7000")),
        ((REST, "127.0.0.1:7000"), (GRPC, "127.0.0.1:7000"), ("api.rest.enabled", "false")),
        (
            (REST, "127.0.0.1:2379"),
            ("store.backend", "etcd"),
            ("store.endpoints", "127.0.0.1:2379"),
        ),
    ],
)
def test_listeners_with_different_addresses_are_accepted(
    given: tuple[tuple[str, str], ...],
) -> None:
    assert check(*given) == []


def cluster(peers: str) -> tuple[tuple[str, str], ...]:
    return ("store.backend", "cluster"), ("node.peer_addresses", peers)


@pytest.mark.parametrize(("port", "listener"), [(2380, "etcd's peer port"), (7980, "gossip")])
@pytest.mark.parametrize(
    "backend",
    [
        cluster("localhost:2380"),
        cluster("127.0.0.1:2380,127.0.0.2:2380,127.0.0.3:2380"),
        (("store.backend", "auto"),),
    ],
)
def test_the_ports_of_an_etcd_member_are_taken(
    backend: tuple[tuple[str, str], ...], port: int, listener: str
) -> None:
    """The settings passed as valid, although the member could never listen."""
    (problem,) = check(*backend, (REST, f":{port}"))
    assert problem.startswith(f"{REST}: 0.0.0.0:{port} is taken by {listener}")


def test_the_ports_of_other_members_are_free() -> None:
    given = (*cluster("127.0.0.1:2380,127.0.0.2:2381,127.0.0.3:2382"), (REST, ":2381"))
    assert not check(*given)
    assert not check(*given, ("cluster.own_address", "127.0.0.1:2380"))
    assert check(*given, ("cluster.own_address", "127.0.0.2:2381"))
