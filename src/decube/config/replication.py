"""Validates the settings of replication."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.config.clusters import runs_etcd_member
from decube.config.listeners import listener_tls_settings
from decube.kit.net.addresses import Address

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.config.settings import Settings

_KEYS: Final = (
    "node.peer_addresses",
    "replication.enabled",
    "replication.listen_address",
    "replication.advertise_address",
    "replication.token",
    "replication.peer_timeout",
    "replication.retry_interval",
    "replication.max_retries",
)


def is_replication_enabled(settings: Settings) -> bool:
    """Return whether the server replicates."""
    return settings.replication.enabled and settings.replication.role != "none"


def ineffective_replication_keys(settings: Settings) -> Mapping[str, str]:
    """Return the replication keys that have no effect, each with the reason."""
    if is_replication_enabled(settings):
        return {}
    if settings.replication.role == "none":
        reasons = dict.fromkeys(_KEYS, "replication.role is none")
    else:
        others = (key for key in (*_KEYS, "replication.role") if key != "replication.enabled")
        reasons = dict.fromkeys(others, "replication.enabled is false")
    if runs_etcd_member(settings):
        del reasons["node.peer_addresses"]
    return reasons


def unused_peers(settings: Settings) -> tuple[Address, ...]:
    """Return the other servers that a server with a store of its own, and no role, lists."""
    node, replication = settings.node, settings.replication
    if settings.store.backend != "embedded" or replication.role != "none":
        return ()
    listen = replication.listen_address
    hosts = (listen.host, node.advertise_host, node.listen_address.host)
    own = {replication.advertise_address, *(str(Address(host, listen.port)) for host in hosts)}
    others = (peer for peer in node.peer_addresses if str(peer) not in own)
    return tuple(peer for peer in others if peer.host != node.id) if replication.enabled else ()


def describe_unused_peers(peers: Sequence[Address]) -> tuple[str, str]:
    """Return the problem and its remedy. The servers cannot merge their data by themselves."""
    problem = (
        f"this server shares no data with its peers ({', '.join(map(str, peers))}): it has a store "
        "of its own, because replication.role is none"
    )
    remedy = (
        "set replication.role to primary on the server whose data you keep and to standby on the "
        "others (`decube manual replication`), or use store.backend cluster "
        "(`decube manual three-machines`); for a single server, remove node.peer_addresses"
    )
    return problem, remedy


def validate_replication_settings(settings: Settings) -> list[str]:
    """Return the errors in the settings of replication."""
    if not is_replication_enabled(settings):
        return []
    role, store = settings.replication.role, settings.store
    problems = []
    if store.backend != "embedded":
        problems.append(
            f"replication.role: {role} needs store.backend embedded; etcd replicates by itself"
        )
    elif store.engine == "memory":
        problems.append(f"replication.role: {role} needs the log: set store.engine to log")
    if role == "standby" and not settings.node.peer_addresses:
        problems.append(
            "node.peer_addresses: a standby needs the replication address of its primary"
        )
    tls = listener_tls_settings(settings, "peer")
    if not settings.replication.token and (tls is None or tls.client_auth != "require"):
        problems.append(
            "replication.token: peers must authenticate: set the same token on all of them, or "
            "require client certificates (security.listeners.peer)"
        )
    return problems
