"""Finds this machine among those of a cluster, which all have the same file."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import msgspec

from decube.config.load import Loaded
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.own_address import is_own_host

if TYPE_CHECKING:
    from decube.config.settings import Settings
    from decube.kit.addresses import Address


class LocalMember(NamedTuple):
    """This server's entry in `node.peer_addresses`, and the name that follows from it."""

    peer: Address
    name: str


def find_local_member(settings: Settings) -> LocalMember:
    """Return this machine. Blocks while names are resolved. Raises `StartFailure`."""
    peers = settings.node.peer_addresses
    given = settings.cluster.own_address
    own = [peer for peer in peers if str(peer) == given] if given else _on_this_machine(peers)
    if len(own) != 1:
        found = "none" if not own else "several"
        raise StartFailure(
            f"{found} of node.peer_addresses is this machine: {', '.join(map(str, peers))}",
            ExitCode.CANNOT_LISTEN,
            hint="set cluster.own_address to the entry of this server",
        )
    (peer,) = own
    return LocalMember(peer, member_name(peer, peers))


def _on_this_machine(peers: tuple[Address, ...]) -> list[Address]:
    if len(peers) == 1:
        return list(peers)
    return [peer for peer in peers if is_own_host(peer.host)]


def member_name(peer: Address, peers: tuple[Address, ...]) -> str:
    """Return the host of a machine, with the port if several machines have that host."""
    alone = [other.host for other in peers].count(peer.host) == 1
    return peer.host if alone else f"{peer.host}:{peer.port}"


def with_member_identity(loaded: Loaded, own: LocalMember) -> Loaded:
    """Return the settings with this machine as `node.id` and `cluster.own_address`.

    The file can have another id. With the address, no name is resolved again.
    """
    settings = loaded.settings
    node = msgspec.structs.replace(settings.node, id=own.name)
    cluster = msgspec.structs.replace(settings.cluster, own_address=str(own.peer))
    return Loaded(msgspec.structs.replace(settings, node=node, cluster=cluster), loaded.origins)
