"""Resolves and validates the address and TLS settings of each listener.

A listener uses the files of `security.listeners.<name>`, or the common ones. A certificate and its
key always come from the same section. Pure: the files are checked when they are read.
"""

from __future__ import annotations

import ipaddress
from dataclasses import dataclass
from itertools import combinations
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from decube.config.clusters import (
    PEER_PORT,
    gossip_address,
    member_listen_address,
    runs_etcd_member,
    uses_derived_certificates,
)
from decube.kit.net.addresses import ALL_INTERFACES, Address

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.config.sections.security import ListenerSecurity, SecuritySettings
    from decube.config.settings import Settings

ClientAuth = Literal["none", "request", "require"]
ListenerName = Literal["rest", "grpc", "etcd", "peer", "kubernetes"]

LISTENERS: Final[tuple[ListenerName, ...]] = ("rest", "grpc", "etcd", "peer")
"""The listeners with settings in `security`. The Kubernetes API issues its own certificate."""
_COMMON: Final = "security"
_FILES: Final = ("cert_file", "key_file", "ca_file")
_KEYS: Final[Mapping[ListenerName, str]] = {
    "rest": "api.rest.address",
    "grpc": "api.grpc.address",
    "etcd": "node.listen_address",
    "peer": "replication.listen_address",
    "kubernetes": "orchestrator.address",
}


@dataclass(frozen=True, slots=True)
class ConfiguredFile:
    """A file path, and the setting that named it, for error messages."""

    path: Path
    key: str


@dataclass(frozen=True, slots=True)
class ListenerTls:
    """The TLS settings of one listener. `ca` is None only if `client_auth` is `none`."""

    certificate: ConfiguredFile
    private_key: ConfiguredFile
    ca: ConfiguredFile | None
    client_auth: ClientAuth


def listener_tls_settings(settings: Settings, name: ListenerName) -> ListenerTls | None:
    """Return the TLS files configured for a listener, or None. `settings` must be validated."""
    security = settings.security
    has_files = security.tls_enabled and not security.issue_certificates
    if not has_files or name in _listeners_with_cluster_tls(settings):
        return None
    own: ListenerSecurity = getattr(security.listeners, name)
    prefix = _listener_section_path(name)
    pair = (prefix, own) if own.cert_file else (_COMMON, security)
    trust = (prefix, own) if own.ca_file else (_COMMON, security)
    client_auth = _resolve_client_auth(security, own)
    return ListenerTls(
        certificate=ConfiguredFile(Path(pair[1].cert_file), f"{pair[0]}.cert_file"),
        private_key=ConfiguredFile(Path(pair[1].key_file), f"{pair[0]}.key_file"),
        ca=None
        if client_auth == "none"
        else ConfiguredFile(Path(trust[1].ca_file), f"{trust[0]}.ca_file"),
        client_auth=client_auth,
    )


def requires_client_certificates(settings: Settings, name: ListenerName) -> bool:
    """Return whether a listener rejects clients without a certificate."""
    if name in _listeners_with_cluster_tls(settings):
        return True
    if settings.security.issue_certificates:
        return name == "etcd" and settings.access.required
    tls = listener_tls_settings(settings, name)
    return tls is not None and tls.client_auth == "require"


def disabled_listeners(settings: Settings) -> Mapping[ListenerName, str]:
    """Return the disabled listeners, each with the reason."""
    off: dict[ListenerName, str] = {}
    replicates = settings.replication.role != "none" and settings.replication.enabled
    if not replicates and not runs_etcd_member(settings):
        off["peer"] = "replication is off"
    if not settings.api.rest.enabled:
        off["rest"] = "api.rest.enabled is false"
    if not settings.api.grpc.enabled:
        off["grpc"] = "api.grpc.enabled is false"
    if settings.store.backend == "etcd":
        off["etcd"] = "the backend etcd has no etcd port"
    return off


def listeners_without_tls_files(settings: Settings) -> Mapping[ListenerName, str]:
    """Return the listeners that ignore the TLS files in `security`, each with the reason."""
    return {**disabled_listeners(settings), **_listeners_with_cluster_tls(settings)}


def _listeners_with_cluster_tls(settings: Settings) -> Mapping[ListenerName, str]:
    if not uses_derived_certificates(settings):
        return {}
    reason = "the machines of a cluster have their own certificates"
    return {"etcd": reason, "peer": reason}


def ineffective_tls_keys(settings: Settings) -> Mapping[str, str]:
    """Return the keys of `security` that have no effect, each with the reason."""
    names = (*_FILES, "client_auth", "reload_interval", "handshake_timeout")
    if not settings.security.has_tls:
        reason = "security.tls_enabled is false"
        common = {f"{_COMMON}.{name}": reason for name in names}
        own = {
            f"{_listener_section_path(name)}.{key}": reason
            for name in LISTENERS
            for key in names[:4]
        }
        return {**common, **own}
    return {
        f"{_listener_section_path(name)}.{key}": reason
        for name, reason in listeners_without_tls_files(settings).items()
        for key in names[:4]
    }


def validate_tls(settings: Settings) -> list[str]:
    """Return the errors in the TLS settings."""
    security = settings.security
    if security.issue_certificates:
        return list(_issued_certificate_errors(settings))
    if not security.tls_enabled:
        return []
    off = listeners_without_tls_files(settings)
    on = [name for name in LISTENERS if name not in off]
    problems = [
        f"{prefix}.cert_file and {prefix}.key_file go together: set both or none"
        for prefix, section in _tls_sections(security)
        if bool(section.cert_file) != bool(section.key_file)
    ]
    if problems:
        return problems
    without_cert = [name for name in on if not getattr(security.listeners, name).cert_file]
    if without_cert and not security.cert_file:
        problems.append(
            "security.tls_enabled: there is no certificate for the listeners "
            f"{', '.join(without_cert)}: set security.cert_file and security.key_file "
            "(`decube certs` creates a pair), or the same keys in security.listeners"
        )
    problems += [problem for name in on for problem in _client_auth_errors(security, name)]
    return list(dict.fromkeys([*problems, *_unused_ca_errors(security, on)]))


def _issued_certificate_errors(settings: Settings) -> Iterator[str]:
    key = "security.issue_certificates"
    if not settings.orchestrator.enabled:
        yield f"{key}: the CA belongs to the orchestrator: set orchestrator.enabled to true"
    is_replicated = "peer" not in listeners_without_tls_files(settings)
    if is_replicated or settings.store.backend == "tikv":
        yield (
            f"{key}: with replication or the backend tikv, servers need TLS before they can read "
            "the CA from the store: use security.tls_enabled with certificate files"
        )
    for prefix, section in _tls_sections(settings.security):
        given = [name for name in _FILES if getattr(section, name)]
        given += [] if section.client_auth == "auto" else ["client_auth"]
        for name in given:
            yield f"{prefix}.{name}: it cannot be combined with {key}: remove one of them"


def _client_auth_errors(security: SecuritySettings, name: ListenerName) -> list[str]:
    own: ListenerSecurity = getattr(security.listeners, name)
    client_auth = _resolve_client_auth(security, own)
    prefix = _COMMON if own.client_auth == "auto" else _listener_section_path(name)
    if client_auth != "none" and not (own.ca_file or security.ca_file):
        return [f"{prefix}.client_auth: {client_auth} needs a ca_file with the CA of the clients"]
    if client_auth == "request" and name == "grpc":
        unknown = "the gRPC listener does not support request"
        remedy = f"set {_listener_section_path(name)}.client_auth to none or require"
        return [f"{prefix}.client_auth: {unknown}; {remedy}"]
    return []


def _unused_ca_errors(security: SecuritySettings, on: list[ListenerName]) -> list[str]:
    """Return an error for each CA file that no listener uses."""
    used = set()
    for name in on:
        own: ListenerSecurity = getattr(security.listeners, name)
        if _resolve_client_auth(security, own) != "none":
            used.add(_listener_section_path(name) if own.ca_file else _COMMON)
    # A closed listener gets a warning for all of its keys instead.
    prefixes = {_COMMON, *(_listener_section_path(name) for name in on)}
    return [
        f"{prefix}.ca_file: no listener checks its clients by it; leave it out, or set "
        f"{prefix}.client_auth to require"
        for prefix, section in _tls_sections(security)
        if section.ca_file and prefix in prefixes and prefix not in used
    ]


def _resolve_client_auth(security: SecuritySettings, own: ListenerSecurity) -> ClientAuth:
    """Resolve `client_auth: auto` from the listener's TLS settings, then the common ones."""
    if own.client_auth != "auto":
        return own.client_auth
    if own.ca_file:
        return "require"
    if security.client_auth != "auto":
        return security.client_auth
    return "require" if security.ca_file else "none"


def _tls_sections(
    security: SecuritySettings,
) -> list[tuple[str, SecuritySettings | ListenerSecurity]]:
    return [
        (_COMMON, security),
        *((_listener_section_path(name), getattr(security.listeners, name)) for name in LISTENERS),
    ]


def _listener_section_path(name: ListenerName) -> str:
    return f"{_COMMON}.listeners.{name}"


class ConfiguredAddress(NamedTuple):
    """A listener's address, and the setting that configures it."""

    key: str
    address: Address


def configured_addresses(settings: Settings) -> Mapping[ListenerName, ConfiguredAddress]:
    """Return the addresses of the listeners that will be opened."""
    addresses: Mapping[ListenerName, Address] = {
        "rest": settings.api.rest.address,
        "grpc": settings.api.grpc.address,
        "etcd": settings.node.listen_address,
        "peer": settings.replication.listen_address,
        "kubernetes": settings.orchestrator.address,
    }
    off = {*disabled_listeners(settings)}
    if runs_etcd_member(settings):
        # It is this server's entry of node.peer_addresses, and etcd opens it.
        off.add("peer")
    if not settings.orchestrator.enabled:
        off.add("kubernetes")
    return {
        name: ConfiguredAddress(_KEYS[name], address)
        for name, address in addresses.items()
        if name not in off
    }


def validate_addresses(settings: Settings) -> list[str]:
    """Return an error for each pair of listeners whose addresses collide."""
    listeners = configured_addresses(settings).values()
    errors_by_peer = (
        _collision_errors(
            ConfiguredAddress("etcd's peer port", peer),
            ConfiguredAddress("gossip", gossip_address(peer)),
            *listeners,
        )
        for peer in _possible_peer_listeners(settings)
    )
    # Only the start finds out which peer this machine is, so one without errors is enough.
    return min(errors_by_peer, key=len, default=_collision_errors(*listeners))


def _possible_peer_listeners(settings: Settings) -> list[Address]:
    """Return the addresses of which this server's etcd member binds one, now or after a join."""
    if settings.store.backend == "auto":
        return [Address(ALL_INTERFACES, PEER_PORT)]
    peers = settings.node.peer_addresses if runs_etcd_member(settings) else ()
    own = settings.cluster.own_address
    return [member_listen_address(peer) for peer in peers if own in ("", str(peer))]


def _collision_errors(*listeners: ConfiguredAddress) -> list[str]:
    return [
        f"{second.key}: {second.address} is taken by {first.key} ({first.address}): each listener "
        "needs its own port"
        for first, second in combinations(listeners, 2)
        if _addresses_collide(first.address, second.address)
    ]


def _addresses_collide(first: Address, second: Address) -> bool:
    """Return whether two listeners cannot both bind their addresses. Port 0 never collides."""
    if first.port != second.port or not first.port:
        return False
    first_host, second_host = _normalized_host(first), _normalized_host(second)
    if first_host == second_host:
        return True
    return _wildcard_covers_host(first_host, second_host) or _wildcard_covers_host(
        second_host, first_host
    )


def _normalized_host(address: Address) -> str:
    host = address.host.lower()
    # The listeners prefer IPv4 if a name has both.
    return "127.0.0.1" if host == "localhost" else host


def _wildcard_covers_host(wildcard: str, host: str) -> bool:
    """Return whether `wildcard` is a wildcard address that covers `host`. `::` covers IPv4."""
    if wildcard == str(ipaddress.IPv6Address(0)):
        return True
    return wildcard == str(ipaddress.IPv4Address(0)) and ":" not in host
