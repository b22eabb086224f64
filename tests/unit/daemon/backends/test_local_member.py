"""Each server finds its own entry in a list that all machines share."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from decube.config.load import load
from decube.daemon.backends.cluster_options import (
    client_tls,
    derive_certificates,
    manager_dependencies,
    manager_options,
)
from decube.daemon.backends.local_member import LocalMember, find_local_member
from decube.etcd_clusters.process.binary import Version
from decube.etcd_clusters.process.flags import command_line
from decube.kit.exit_codes import StartFailure
from decube.kit.net.addresses import parse_address


def find(peers: str, own: str = "") -> LocalMember:
    environment = {
        "DECUBE_STORE_BACKEND": "cluster",
        "DECUBE_NODE_PEER_ADDRESSES": peers,
        "DECUBE_NODE_LISTEN_ADDRESS": ":2379",
        "DECUBE_CLUSTER_OWN_ADDRESS": own,
        "DECUBE_CLUSTER_SECRET": "the same on all machines",
    }
    return find_local_member(load(environment=environment).settings)


def test_the_entry_with_an_address_of_this_machine_is_found() -> None:
    # Addresses for documentation belong to no machine.
    found = find("198.51.100.1:2380,127.0.0.1:2380,198.51.100.3:2380")
    assert found == LocalMember(parse_address("127.0.0.1:2380"), "127.0.0.1")


def test_the_entry_with_the_host_name_of_this_machine_is_found() -> None:
    name = socket.gethostname()
    assert find(f"198.51.100.1:2380,{name}:2380,198.51.100.3:2380").name == name


def test_several_servers_on_one_machine_name_their_entry() -> None:
    peers = "127.0.0.1:2380,127.0.0.1:2381,127.0.0.1:2382"
    with pytest.raises(StartFailure, match=r"several of node\.peer_addresses"):
        find(peers)
    assert find(peers, "127.0.0.1:2381").name == "127.0.0.1:2381"


def test_a_list_without_this_machine_is_rejected() -> None:
    with pytest.raises(StartFailure, match=r"none of node\.peer_addresses"):
        find("198.51.100.1:2380,198.51.100.2:2380,198.51.100.3:2380")


def test_the_settings_reach_etcd_and_gossip(tmp_path: Path) -> None:
    environment = {
        "DECUBE_STORE_BACKEND": "cluster",
        "DECUBE_NODE_PEER_ADDRESSES": "198.51.100.1:2380,198.51.100.2:2380,198.51.100.3:2380",
        "DECUBE_NODE_LISTEN_ADDRESS": ":2379",
        "DECUBE_CLUSTER_OWN_ADDRESS": "198.51.100.2:2380",
        "DECUBE_CLUSTER_SECRET": "the present secret",
        "DECUBE_CLUSTER_PREVIOUS_SECRET": "the secret before",
        "DECUBE_CLUSTER_RESTORE": "never",
        "DECUBE_CLUSTER_REPLACE_AFTER": "90s",
        "DECUBE_CLUSTER_ETCD_BINARY": "/opt/etcd/etcd",
        "DECUBE_CLUSTER_ETCD_BINARIES": "/opt/etcd-*/etcd",
        "DECUBE_ETCD_HEARTBEAT_INTERVAL": "50",
        "DECUBE_ETCD_ELECTION_TIMEOUT": "700",
        "DECUBE_ETCD_SNAPSHOT_CATCHUP_ENTRIES": "3000",
    }
    settings = load(environment=environment).settings
    own = find_local_member(settings)
    certificates = derive_certificates(settings, own, tmp_path)
    options = manager_options(settings, own, tmp_path, certificates)
    assert options.member.client_url == "https://198.51.100.2:2379"
    assert certificates is not None
    assert options.ca == certificates.authority
    assert options.member.client_tls == certificates.files.server
    assert options.member.tuning.heartbeat_interval_ms == 50
    assert options.member.tuning.election_timeout_ms == 700
    assert "--snapshot-catchup-entries=3000" in command_line(options.member, None, Version(3, 6))
    assert (options.size, options.restore, options.dead_after_s) == (3, "never", 90)
    assert options.binary == Path("/opt/etcd/etcd")
    assert options.binaries == ("/opt/etcd-*/etcd",)
    around = manager_dependencies(settings, own, tmp_path, client_tls(settings, certificates))
    assert around.gossip.advertise == "198.51.100.2:7980"
    assert len(around.gossip.keys) == 2
