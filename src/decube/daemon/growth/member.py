"""Derives the settings of a server, and the options of its etcd member, from `servers.json`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from decube.config.clusters import PEER_PORT
from decube.keyring.sources import SecretSources
from decube.kit.net.addresses import ALL_INTERFACES, Address
from decube.model.joining import MEMBERS_MIN, SERVERS_MAX

if TYPE_CHECKING:
    from pathlib import Path

    from decube.config.settings import Settings
    from decube.daemon.backends.cluster import MemberPlan
    from decube.installation.server_list import ServerState
    from decube.model.joining import Server


def peer_address(server: Server) -> Address:
    """Return the address of a server's etcd member for the other members."""
    return Address(server.host, PEER_PORT)


def peer_url(server: Server) -> str:
    """Return the URL by which etcd knows a server's member."""
    return f"https://{peer_address(server)}"


def cluster_size(servers: int, current: int = 0) -> int:
    """Return the number of etcd members for a number of servers.

    A fourth server waits for a fifth, but a cluster of five that loses one keeps the other four.
    """
    is_large = servers >= SERVERS_MAX or (current == SERVERS_MAX and servers > MEMBERS_MIN)
    return SERVERS_MAX if is_large else MEMBERS_MIN


def resolve_settings(settings: Settings, state: ServerState) -> Settings:
    """Return the settings with the server's identity, and its backend instead of `auto`."""
    node = replace(settings.node, id=state.own.name, advertise_host=state.own.host)
    backend = "postgres" if settings.store.uses_postgres else state.backend
    if backend != "embedded" and node.listen_address.is_loopback:
        # The other servers are its clients. It accepts only their certificates.
        node = replace(node, listen_address=Address(ALL_INTERFACES, node.listen_address.port))
    if backend == "cluster":
        servers = dict.fromkeys((*state.server_list.servers, state.own))
        node = replace(node, peer_addresses=tuple(map(peer_address, servers)))
    return replace(settings, node=node, store=replace(settings.store, backend=backend))


def with_peer_secrets(settings: Settings, state: ServerState) -> Settings:
    """Return the settings from which the certificates between the servers derive."""
    secrets = {"secret": state.peer_secret, "previous_secret": state.other_peer_secret}
    return replace(settings, cluster=replace(settings.cluster, **secrets))


def plan_own_member(settings: Settings, state: ServerState, directory: Path) -> MemberPlan:
    """Return the plan of a member that never bootstraps a cluster. Blocks for the disk.

    Certificates and gossip derive from the peer secret, so the cluster secret rotates without them.
    """
    from decube.daemon.backends.cluster import plan_member  # noqa: PLC0415 - one server needs none
    from decube.daemon.backends.local_member import LocalMember  # noqa: PLC0415

    settings = resolve_settings(settings, replace(state, backend="cluster"))
    local = LocalMember(peer_address(state.own), state.own.name)
    secrets = SecretSources(settings, directory)
    plan = plan_member(with_peer_secrets(settings, state), local, directory, secrets)
    member = plan.options.member
    # The second and third member catch up together, so that there are never two voters for long.
    tuning = replace(member.tuning, flags={"max-learners": "2"})
    options = replace(
        plan.options,
        member=replace(member, tuning=tuning),
        size=cluster_size(len(state.server_list.servers)),
        only_joins=True,
    )
    return plan._replace(options=options)
