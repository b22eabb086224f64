"""Validates the settings of the backend `cluster`, which runs an etcd member on each machine."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.net.addresses import ALL_INTERFACES, PORT_MAX, Address

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.config.settings import Settings

SIZES: Final = (1, 3, 5)
# The gossip port is etcd's peer port plus this offset: 2380 and 7980.
PEER_PORT: Final = 2380
"""The port of etcd's peers with the backend `auto`."""
GOSSIP_PORT_OFFSET: Final = 5600


def runs_etcd_member(settings: Settings) -> bool:
    """Return whether the server runs a member of an etcd cluster."""
    return settings.store.backend == "cluster"


def is_joinable_on_postgres(settings: Settings) -> bool:
    """Return whether servers on PostgreSQL join each other, as with the backend `auto`."""
    return settings.store.uses_postgres and settings.security.issue_certificates


def uses_derived_certificates(settings: Settings) -> bool:
    """Return whether the etcd ports use TLS certificates derived from a secret of the servers."""
    if is_joinable_on_postgres(settings):
        return True
    peers = settings.node.peer_addresses
    is_remote = len(peers) > 1 and any(not peer.is_loopback for peer in peers)
    is_secured = settings.security.issue_certificates or settings.access.required
    return runs_etcd_member(settings) and (is_remote or is_secured)


def gossip_address(peer: Address) -> Address:
    """Return the gossip address of the machine with this peer address."""
    return Address(peer.host, peer.port + GOSSIP_PORT_OFFSET)


def member_listen_address(address: Address) -> Address:
    """Return the listen address for a peer entry: its IP, or all interfaces for a name."""
    if address.is_ip:
        return address
    return Address("127.0.0.1" if address.is_loopback else ALL_INTERFACES, address.port)


def validate_cluster_settings(settings: Settings) -> list[str]:
    """Return the errors in the settings of backends whose servers form a cluster."""
    if settings.store.backend == "auto":
        return list(_auto_setting_errors(settings))
    if is_joinable_on_postgres(settings):
        return [
            f"cluster.{name}: with the backend postgres and security.issue_certificates, "
            "`decube join` copies the secret to node.data_dir: leave it out"
            for name in ("secret", "secret_file")
            if getattr(settings.cluster, name)
        ]
    return list(_cluster_setting_errors(settings)) if runs_etcd_member(settings) else []


def _auto_setting_errors(settings: Settings) -> Iterator[str]:
    in_data_directory = {
        "cluster.secret": settings.cluster.secret,
        "cluster.secret_file": settings.cluster.secret_file,
        "etcd.data_dir": settings.etcd.data_dir,
        "etcd.wal_dir": settings.etcd.wal_dir,
    }
    for key, value in in_data_directory.items():
        if value:
            yield f"{key}: the backend auto keeps this in node.data_dir: leave it out"
    if settings.node.peer_addresses:
        yield "node.peer_addresses: with the backend auto, `decube join` adds servers: leave it out"
    if settings.store.engine == "memory":
        yield "store.engine: the backend auto needs its data on the disk: set log or disk"


def _cluster_setting_errors(settings: Settings) -> Iterator[str]:
    peers = settings.node.peer_addresses
    if len(set(peers)) != len(peers):
        yield "node.peer_addresses: an address is there twice"
    elif len(peers) not in SIZES:
        yield (
            "node.peer_addresses: the backend cluster needs the addresses of all machines, this "
            f"one included: 1, 3 or 5 like host:2380, not {len(peers)}"
        )
    for peer in peers:
        if not 0 < peer.port <= PORT_MAX - GOSSIP_PORT_OFFSET:
            yield (
                f"node.peer_addresses: {peer} needs a port up to {PORT_MAX - GOSSIP_PORT_OFFSET}"
                f": gossip uses the one {GOSSIP_PORT_OFFSET} above it"
            )
    own = settings.cluster.own_address
    if own and own not in map(str, peers):
        yield f"cluster.own_address: {own} is not in node.peer_addresses"
    if settings.node.listen_address.is_loopback and any(not peer.is_loopback for peer in peers):
        yield (
            "node.listen_address: the other machines must reach this etcd: write "
            f":{settings.node.listen_address.port} for all interfaces"
        )
    has_secret = bool(settings.cluster.secret or settings.cluster.secret_file)
    if uses_derived_certificates(settings) and not has_secret:
        yield (
            "cluster.secret: the machines need it for the certificates between them: set the same "
            "secret on all, for example from `openssl rand -hex 32`"
        )
    if settings.cluster.previous_secret and not has_secret:
        yield "cluster.previous_secret: it needs cluster.secret"
