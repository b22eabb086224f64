"""Translates `cluster.yaml` into what a manager is started with."""

from __future__ import annotations

import socket
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import quote

from decube.kit.addresses import Address
from decube.kit.errors import Invalid
from decube.kit.own_address import default_route_host
from decube.kit.text_files import decode
from decube.parts.etcd_clusters.backups.e2d_keys import e2d_key
from decube.parts.etcd_clusters.backups.opening import open_backups
from decube.parts.etcd_clusters.certificates import read_file
from decube.parts.etcd_clusters.configuration.file import E2D_VERSIONS, ClusterFile
from decube.parts.etcd_clusters.configuration.listeners import check_listeners
from decube.parts.etcd_clusters.discovery.addresses import read_peers
from decube.parts.etcd_clusters.discovery.discovery import open_discovery
from decube.parts.etcd_clusters.gossip import GossipOptions
from decube.parts.etcd_clusters.gossip_keys import KeySource
from decube.parts.etcd_clusters.manager import Surroundings
from decube.parts.etcd_clusters.member_tls import MemberTls, tls_next_to
from decube.parts.etcd_clusters.members.client import EtcdMembers, EtcdUser
from decube.parts.etcd_clusters.members.gateway import Gateway
from decube.parts.etcd_clusters.options import (
    AuthorityOptions,
    DefragmentationOptions,
    ManagerOptions,
)
from decube.parts.etcd_clusters.process.options import MemberOptions, Tuning

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.etcd_clusters.options import RestorePolicy

# The manager's own files, in the data directory.
DIRECTORY: Final = "manager"
_USUAL_PEER_PORT: Final = 2380


class Translated(NamedTuple):
    """The options of a manager, and its surroundings."""

    options: ManagerOptions
    surroundings: Surroundings


def translate(file: ClusterFile) -> Translated:
    """Translate a file. Raises `Invalid` for what cannot be used: an address, secret or file."""
    check_listeners(file)
    own = default_route_host()
    client, peer = _reachable(file.client_addr, own), _reachable(file.peer_addr, own)
    tls = _tls(file)
    scheme = "https" if tls else "http"
    data = Path(file.data_dir).expanduser().absolute()
    listens = {file.client_addr}
    if not file.client_addr.is_any:
        # Programs on this machine always find etcd there.
        listens.add(Address("127.0.0.1", file.client_addr.port))
    member = MemberOptions(
        name=file.override_name or _default_name(peer),
        directory=data,
        listen_client_urls=tuple(sorted(f"{scheme}://{address}" for address in listens)),
        client_url=f"{scheme}://{client}",
        listen_peer_url=f"{scheme}://{file.peer_addr}",
        peer_url=f"{scheme}://{peer}",
        client_tls=tls.server if tls else None,
        peer_tls=tls.peer if tls else None,
        tuning=_tuning(file),
    )
    options = ManagerOptions(
        directory=data / DIRECTORY,
        member=member,
        # A certificate of another maker is rarely valid for 127.0.0.1.
        local_url=f"{scheme}://{client if tls else Address('127.0.0.1', client.port)}",
        size=file.required_cluster_size,
        binary=Path(file.etcd.binary).expanduser() if file.etcd.binary else None,
        binaries=(file.etcd.binaries,) if file.etcd.binaries else (),
        restore=_restore(file),
        dead_after_s=file.health_check_timeout.seconds,
        keep_running=file.keep_etcd_running,
        has_peers=_has_peers(file, _reachable(file.gossip_addr, own)),
        api_address=str(_reachable(file.api_addr, own)) if file.api_addr else "",
        api_listen=str(file.api_addr or ""),
        defragmentation=DefragmentationOptions(
            free_share=file.defragmentation.free_share,
            size_bytes_min=file.defragmentation.min_size,
            interval_s=file.defragmentation.interval.seconds,
        ),
        authority=_authority(file, (client, peer)),
    )
    gossip_keys = _gossip_keys(file)
    gossip = GossipOptions(
        listen=str(file.gossip_addr),
        advertise=str(_reachable(file.gossip_addr, own)),
        label=file.cluster_name,
        keys=gossip_keys.read(),
    )
    surroundings = Surroundings(
        gossip=gossip,
        discovery=open_discovery(file.discovery, file.gossip_addr.port),
        members=EtcdMembers(Gateway(tls.client if tls else None), _user(file)),
        backups=open_backups(
            file.snapshot,
            options.directory,
            _backup_key(file),
            # Who finds machines by AWS uses their role.
            metadata_allowed=file.discovery.type.strip().lower().startswith("aws/"),
            # Clusters with names can share a location.
            parent=quote(file.cluster_name, safe="") if file.snapshot.location else "",
        ),
        backup_settings=file.snapshot,
        gossip_keys=gossip_keys,
    )
    return Translated(options, surroundings)


def keys_without_effect(file: ClusterFile) -> list[str]:
    """Return the keys of e2d that this file changes without any effect."""
    defaults = ClusterFile()
    given = {
        "healthCheckInterval": file.health_check_interval != defaults.health_check_interval,
        "memberlistLogLevel": bool(file.memberlist_log_level),
        "discovery.bootstrapTimeout": file.discovery.bootstrap_timeout
        != defaults.discovery.bootstrap_timeout,
    }
    return [key for key, is_given in given.items() if is_given]


def _user(file: ClusterFile) -> EtcdUser | None:
    """Return the user for an etcd with authentication."""
    if not file.etcd.username:
        return None
    path = Path(file.etcd.password_file).expanduser()
    try:
        return EtcdUser(file.etcd.username, decode(read_file(path)).strip())
    except ValueError as error:
        raise Invalid(f"cannot read {path}: {error}", field="etcd.password_file") from error


def _backup_key(file: ClusterFile) -> bytes | None:
    """Return e2d's key for backups, if this machine has the CA's key."""
    path = Path(file.ca_key).expanduser()
    return e2d_key(read_file(path)) if file.ca_key and path.exists() else None


def _tls(file: ClusterFile) -> MemberTls | None:
    """Return the certificates next to the CA; the manager makes them if it has the CA's key."""
    if not file.ca_cert:
        if file.ca_key:
            raise Invalid("caKey needs caCert", field="caKey")
        return None
    return tls_next_to(Path(file.ca_cert).expanduser().absolute())


def _metrics_url(file: ClusterFile) -> str:
    if file.metrics.addr is None:
        return ""
    scheme = "https" if file.ca_cert and not file.metrics.disable_auth else "http"
    return f"{scheme}://{file.metrics.addr}"


def _restore(file: ClusterFile) -> RestorePolicy:
    return file.restore or ("auto" if file.api_version in E2D_VERSIONS else "ask")


def _reachable(address: Address, own: str) -> Address:
    return Address(own, address.port) if address.is_any else address


def _default_name(peer: Address) -> str:
    """Return a name that several members on one machine do not share."""
    host = socket.gethostname()
    return host if peer.port == _USUAL_PEER_PORT else f"{host}-{peer.port}"


def _tuning(file: ClusterFile) -> Tuning:
    return Tuning(
        heartbeat_interval_ms=file.etcd.heartbeat_interval or None,
        election_timeout_ms=file.etcd.election_timeout or None,
        quota_backend_bytes=file.etcd.quota_backend_bytes or None,
        compaction_retention_s=file.compaction_interval.seconds,
        log_level=file.etcd_log_level,
        metrics_url=_metrics_url(file),
        no_fsync=file.unsafe_no_fsync,
        pre_vote=not file.disable_pre_vote,
        flags={"metrics": file.metrics.type, **file.etcd.flags},
    )


def _has_peers(file: ClusterFile, own: Address) -> bool:
    """Return whether the file names ways to machines other than this one."""
    peers = read_peers(file.discovery.initial_peers, file.gossip_addr.port)
    return bool({*peers} - {str(own)} or file.discovery.type)


def _gossip_keys(file: ClusterFile) -> KeySource:
    key_file, authority = (
        Path(name).expanduser() if name else None for name in (file.gossip.key_file, file.ca_key)
    )
    return KeySource(file.gossip.keys, key_file, authority)


def _authority(file: ClusterFile, addresses: Iterable[Address]) -> AuthorityOptions | None:
    """Return the CA of the members, and the hosts that this machine's certificates need."""
    if not file.ca_cert:
        return None
    key = Path(file.ca_key).expanduser().absolute() if file.ca_key else None
    hosts = ("localhost", "127.0.0.1", socket.gethostname(), *(one.host for one in addresses))
    return AuthorityOptions(
        certificate=Path(file.ca_cert).expanduser().absolute(),
        # The same file can be on machines without the key.
        key=key if key is not None and key.exists() else None,
        hosts=tuple(dict.fromkeys(hosts)),
    )
