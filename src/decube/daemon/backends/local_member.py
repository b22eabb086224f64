"""Identifies this machine among the members of a cluster, which all share one configuration."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import msgspec

from decube.config.load import LoadedSettings
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.net.local_addresses import is_own_host

if TYPE_CHECKING:
    from decube.config.settings import Settings
    from decube.kit.net.addresses import Address


class LocalMember(NamedTuple):
    """This server's entry in `node.peer_addresses`, and its member name."""

    peer: Address
    name: str


def find_local_member(settings: Settings) -> LocalMember:
    """Find this machine's entry. Blocks for DNS. Raises `StartFailure`."""
    peers = settings.node.peer_addresses
    configured = settings.cluster.own_address
    matches = (
        [peer for peer in peers if str(peer) == configured]
        if configured
        else _local_addresses(peers)
    )
    if len(matches) != 1:
        problem = "none" if not matches else "several"
        raise StartFailure(
            f"{problem} of node.peer_addresses is this machine: {', '.join(map(str, peers))}",
            ExitCode.CANNOT_LISTEN,
            hint="set cluster.own_address to the entry of this server",
        )
    (peer,) = matches
    return LocalMember(peer, member_name(peer, peers))


def _local_addresses(peers: tuple[Address, ...]) -> list[Address]:
    if len(peers) == 1:
        return list(peers)
    return [peer for peer in peers if is_own_host(peer.host)]


def member_name(peer: Address, peers: tuple[Address, ...]) -> str:
    """Return the host of a machine, with the port if several machines have that host."""
    is_unique = [candidate.host for candidate in peers].count(peer.host) == 1
    return peer.host if is_unique else f"{peer.host}:{peer.port}"


def with_member_identity(loaded: LoadedSettings, member: LocalMember) -> LoadedSettings:
    """Return the settings with this member as `node.id` and `cluster.own_address`.

    The shared file can have another id. With the address, no name has to be resolved again.
    """
    settings = loaded.settings
    node = msgspec.structs.replace(settings.node, id=member.name)
    cluster = msgspec.structs.replace(settings.cluster, own_address=str(member.peer))
    return LoadedSettings(
        msgspec.structs.replace(settings, node=node, cluster=cluster), loaded.origins
    )
