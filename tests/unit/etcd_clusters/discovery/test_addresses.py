from __future__ import annotations

import pytest

from decube.etcd_clusters.discovery.addresses import LIST_BYTES_MAX, read_list, read_peers
from decube.kit.errors import Invalid


@pytest.mark.parametrize(
    ("written", "address"),
    [
        ("10.0.0.1", "10.0.0.1:7980"),
        ("10.0.0.1:1", "10.0.0.1:1"),
        (" Node-1 ", "node-1:7980"),
        ("[FD00::1]", "[fd00::1]:7980"),
        ("[fd00:0:0::1]:1", "[fd00::1]:1"),
        ("http://10.0.0.1:7980", "10.0.0.1:7980"),
    ],
)
def test_peers_may_lack_the_port(written: str, address: str) -> None:
    assert read_peers([written], 7980) == (address,)


def test_a_peer_that_means_this_machine_is_left_out() -> None:
    """e2d replaces 0.0.0.0 by its own address."""
    assert read_peers(["0.0.0.0:7980", "[::]:7980", "a"], 7980) == ("a:7980",)


@pytest.mark.parametrize(
    ("written", "reason"),
    [
        ("fd00::1", "in brackets"),
        ("7980", "only a port"),
        ("a:0", "port 0"),
        ("a:99999", "bad port"),
        ("a b", "not host:port"),
        ("", "is empty"),
    ],
)
def test_wrong_peers_are_rejected(written: str, reason: str) -> None:
    with pytest.raises(Invalid, match=reason) as rejected:
        read_peers([written], 7980)
    assert rejected.value.field == "discovery.initialPeers"


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_list_may_have_comments_and_come_from_any_system(end: str, encoding: str) -> None:
    lines = ["# machines of the cluster", "", "  10.0.0.1  # the first", "node-2:1"]
    content = end.join(lines).encode(encoding)
    assert read_list(content, 7980, "peers") == ("10.0.0.1:7980", "node-2:1")


def test_a_wrong_line_is_named() -> None:
    with pytest.raises(Invalid, match=r"^/etc/peers, line 3: .*10\.0\.0\.1 node-1"):
        read_list(b"# one\n\n10.0.0.1 node-1\n", 7980, "/etc/peers")


def test_a_file_that_is_not_a_list_is_rejected() -> None:
    with pytest.raises(Invalid, match="not a list"):
        read_list(b"#" * (LIST_BYTES_MAX + 1), 7980, "peers")
    with pytest.raises(Invalid, match="line 2 is not valid UTF-8"):
        read_list(b"10.0.0.1\n\xff\xfe\xfd", 7980, "peers")
