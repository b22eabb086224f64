"""Validates a parsed `cluster.yaml`, and translates it to a manager's options and dependencies."""

from __future__ import annotations

import socket
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import quote

from decube.config.cluster_paths import MANAGER_DIRECTORY
from decube.etcd_clusters.backups.e2d import e2d_key
from decube.etcd_clusters.backups.locations import open_backups
from decube.etcd_clusters.configuration.file import E2D_VERSIONS, ClusterFile
from decube.etcd_clusters.discovery.addresses import read_peers
from decube.etcd_clusters.discovery.discovery import open_discovery
from decube.etcd_clusters.etcd_api.client import EtcdGatewayClient, EtcdUser
from decube.etcd_clusters.etcd_api.gateway import Gateway
from decube.etcd_clusters.manager import ManagerDependencies
from decube.etcd_clusters.options import CaOptions, DefragmentationOptions, ManagerOptions
from decube.etcd_clusters.peers.gossip import GossipOptions
from decube.etcd_clusters.peers.gossip_keys import GossipKeySource
from decube.etcd_clusters.pki.certificates import MemberTls, read_file, tls_next_to
from decube.etcd_clusters.process.options import MemberOptions, Tuning
from decube.kit.errors import Invalid
from decube.kit.net.addresses import Address
from decube.kit.net.local_addresses import default_route_host
from decube.kit.presence import path_exists
from decube.kit.text import decode, expand_home

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.etcd_clusters.options import RestorePolicy

_DEFAULT_PEER_PORT: Final = 2380


class ManagerConfig(NamedTuple):
    """The options and dependencies from which the manager of an etcd member is created."""

    options: ManagerOptions
    dependencies: ManagerDependencies


def translate(file: ClusterFile) -> ManagerConfig:
    """Build a manager's configuration. Raises `Invalid` for an unusable address, secret or file."""
    validate_listen_addresses(file)
    own_host = default_route_host()
    client, peer = _public_addr(file.client_addr, own_host), _public_addr(file.peer_addr, own_host)
    tls = _member_tls_files(file)
    scheme = "https" if tls else "http"
    data = expand_home(Path(file.data_dir)).absolute()
    listens = {file.client_addr}
    if not file.client_addr.is_any:
        # Programs on this machine always find etcd there.
        listens.add(Address("127.0.0.1", file.client_addr.port))
    member = MemberOptions(
        name=file.override_name or _default_member_name(peer),
        directory=data,
        listen_client_urls=tuple(sorted(f"{scheme}://{address}" for address in listens)),
        client_url=f"{scheme}://{client}",
        listen_peer_url=f"{scheme}://{file.peer_addr}",
        peer_url=f"{scheme}://{peer}",
        client_tls=tls.server if tls else None,
        peer_tls=tls.peer if tls else None,
        tuning=_etcd_tuning_options(file),
    )
    options = ManagerOptions(
        directory=data / MANAGER_DIRECTORY,
        member=member,
        # A certificate from another issuer is rarely valid for 127.0.0.1.
        local_url=f"{scheme}://{client if tls else Address('127.0.0.1', client.port)}",
        size=file.required_cluster_size,
        binary=expand_home(Path(file.etcd.binary)) if file.etcd.binary else None,
        binaries=(file.etcd.binaries,) if file.etcd.binaries else (),
        restore=_restore_policy(file),
        dead_after_s=_health_check_timeout_s(file),
        keep_running=file.keep_etcd_running,
        has_peers=_has_peers(file, _public_addr(file.gossip_addr, own_host)),
        api_address=str(_public_addr(file.api_addr, own_host)) if file.api_addr else "",
        api_listen=str(file.api_addr or ""),
        defragmentation=DefragmentationOptions(
            free_share=file.defragmentation.free_share,
            size_bytes_min=file.defragmentation.min_size,
            interval_s=file.defragmentation.interval.seconds,
        ),
        ca=_ca_options(file, (client, peer)),
    )
    gossip_keys = _gossip_key_source(file)
    gossip = GossipOptions(
        listen=str(file.gossip_addr),
        advertise=str(_public_addr(file.gossip_addr, own_host)),
        label=file.cluster_name,
        keys=gossip_keys.read(),
    )
    dependencies = ManagerDependencies(
        gossip=gossip,
        discovery=open_discovery(file.discovery, file.gossip_addr.port),
        etcd=EtcdGatewayClient(Gateway(tls.client if tls else None), _etcd_credentials(file)),
        backups=open_backups(
            file.snapshot,
            options.directory,
            _backup_encryption_key(file),
            # A machine that uses AWS discovery already relies on its instance role.
            metadata_allowed=file.discovery.type.strip().lower().startswith("aws/"),
            # Clusters with names can share a location.
            parent=quote(file.cluster_name, safe="") if file.snapshot.location else "",
        ),
        backup_settings=file.snapshot,
        gossip_keys=gossip_keys,
    )
    return ManagerConfig(options, dependencies)


def keys_without_effect(file: ClusterFile) -> list[str]:
    """Return the e2d keys that this file sets, although DeCube ignores them."""
    defaults = ClusterFile()
    given = {
        "healthCheckInterval": file.health_check_interval != defaults.health_check_interval,
        "memberlistLogLevel": bool(file.memberlist_log_level),
        "discovery.bootstrapTimeout": file.discovery.bootstrap_timeout
        != defaults.discovery.bootstrap_timeout,
    }
    return [key for key, is_given in given.items() if is_given]


def _etcd_credentials(file: ClusterFile) -> EtcdUser | None:
    """Return the etcd credentials, None unless `etcd.username` is set."""
    if not file.etcd.username:
        return None
    path = expand_home(Path(file.etcd.password_file))
    try:
        return EtcdUser(file.etcd.username, decode(read_file(path)).strip())
    except ValueError as error:
        raise Invalid(f"cannot read {path}: {error}", field="etcd.password_file") from error


def _backup_encryption_key(file: ClusterFile) -> bytes | None:
    """Return the backup encryption key derived from the CA's private key, if that is here."""
    path = expand_home(Path(file.ca_key))
    return e2d_key(read_file(path)) if file.ca_key and path_exists(path) else None


def _member_tls_files(file: ClusterFile) -> MemberTls | None:
    """Return the TLS files in the directory of `caCert`, None without a CA."""
    if not file.ca_cert:
        if file.ca_key:
            raise Invalid("caKey needs caCert", field="caKey")
        return None
    return tls_next_to(expand_home(Path(file.ca_cert)).absolute())


def _metrics_url(file: ClusterFile) -> str:
    if file.metrics.addr is None:
        return ""
    scheme = "https" if file.ca_cert and not file.metrics.disable_auth else "http"
    return f"{scheme}://{file.metrics.addr}"


def _health_check_timeout_s(file: ClusterFile) -> float:
    """Return the default for 0, with which one missed check would remove a member."""
    if file.health_check_timeout.seconds < 0:
        raise Invalid("healthCheckTimeout must not be negative", field="healthCheckTimeout")
    return file.health_check_timeout.seconds or ClusterFile().health_check_timeout.seconds


def _restore_policy(file: ClusterFile) -> RestorePolicy:
    return file.restore or ("auto" if file.api_version in E2D_VERSIONS else "ask")


def _public_addr(address: Address, own: str) -> Address:
    return Address(own, address.port) if address.is_any else address


def _default_member_name(peer: Address) -> str:
    """Return the host name, with the peer port if that is not the default one."""
    host = socket.gethostname()
    return host if peer.port == _DEFAULT_PEER_PORT else f"{host}-{peer.port}"


def _etcd_tuning_options(file: ClusterFile) -> Tuning:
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
    """Return whether discovery can find machines other than this one."""
    peers = read_peers(file.discovery.initial_peers, file.gossip_addr.port)
    return bool({*peers} - {str(own)} or file.discovery.type)


def _gossip_key_source(file: ClusterFile) -> GossipKeySource:
    key_file, ca_key_file = (
        expand_home(Path(name)) if name else None for name in (file.gossip.key_file, file.ca_key)
    )
    return GossipKeySource(file.gossip.keys, key_file, ca_key_file)


def _ca_options(file: ClusterFile, addresses: Iterable[Address]) -> CaOptions | None:
    """Return the CA's files, and the host names that this machine's certificates need."""
    if not file.ca_cert:
        return None
    key = expand_home(Path(file.ca_key)).absolute() if file.ca_key else None
    hosts = (
        "localhost",
        "127.0.0.1",
        socket.gethostname(),
        *(address.host for address in addresses),
    )
    return CaOptions(
        certificate=expand_home(Path(file.ca_cert)).absolute(),
        # The same `cluster.yaml` may be used on machines that lack the CA's key.
        key=key if key is not None and path_exists(key) else None,
        hosts=tuple(dict.fromkeys(hosts)),
    )


def validate_listen_addresses(file: ClusterFile) -> None:
    """Raise `Invalid` for a listen address that etcd cannot bind, or for a port used twice."""
    etcd_addresses = {
        "clientAddr": file.client_addr,
        "peerAddr": file.peer_addr,
        "metrics.addr": file.metrics.addr,
    }
    for key, address in etcd_addresses.items():
        if address is None:
            continue
        if not address.port:
            raise Invalid(f"{key}: {address} needs a port from 1 to 65535", field=key)
        if not (address.is_ip or address.host == "localhost"):
            raise Invalid(
                f"{key}: etcd cannot listen on the name {address.host}: write an IP address of "
                f"this machine, or :{address.port} for all",
                field=key,
            )
    checked: dict[str, Address] = {}
    all_addresses = {**etcd_addresses, "gossipAddr": file.gossip_addr, "apiAddr": file.api_addr}
    for key, address in all_addresses.items():
        if address is None:
            continue
        for other_key, used in checked.items():
            is_same = used.host == address.host or used.is_any or address.is_any
            if is_same and used.port == address.port:
                raise Invalid(f"{key}: {other_key} uses the port {address.port} already", field=key)
        checked[key] = address
