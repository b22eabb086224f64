"""Translates the settings of `decube up` for the manager of this machine's etcd member."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.config.cluster_paths import CLUSTER_DIRECTORY, SERVER_MANAGER_DIRECTORY
from decube.config.clusters import gossip_address, member_listen_address, uses_derived_certificates
from decube.config.listeners import ListenerName, listener_tls_settings
from decube.config.secret_file import CONFIRM_HINT
from decube.daemon.backends.cluster_backups import BACKUPS, ClusterBackups
from decube.etcd_clusters.backups.locations import open_backups
from decube.etcd_clusters.backups.settings import BackupSettings
from decube.etcd_clusters.discovery.discovery import open_discovery
from decube.etcd_clusters.discovery.settings import DiscoverySettings
from decube.etcd_clusters.etcd_api.client import EtcdGatewayClient, EtcdUser
from decube.etcd_clusters.etcd_api.gateway import ClientTls, Gateway
from decube.etcd_clusters.manager import ManagerDependencies
from decube.etcd_clusters.options import CaOptions, ManagerOptions
from decube.etcd_clusters.peers.gossip import GossipOptions
from decube.etcd_clusters.peers.gossip_keys import derive_gossip_key
from decube.etcd_clusters.pki.certificates import (
    MemberTls,
    derive_authority,
    tls_next_to,
    trusts_secret,
)
from decube.etcd_clusters.process.options import MemberOptions, TlsFiles, Tuning
from decube.keyring.sources import SecretSources, configured_secrets
from decube.kit.durations import Duration
from decube.kit.errors import Invalid
from decube.kit.net.addresses import Address, strip_port

if TYPE_CHECKING:
    from decube.config.listeners import ListenerName
    from decube.config.settings import Settings
    from decube.daemon.backends.local_member import LocalMember

CERTIFICATES_DIRECTORY: Final = f"{CLUSTER_DIRECTORY}/certificates"
_LOCAL: Final = ("localhost", "127.0.0.1")
_log = structlog.get_logger("decube.daemon")


class ClusterTls(NamedTuple):
    """The CA of a cluster, and the certificates of this machine."""

    authority: CaOptions
    files: MemberTls


def derive_certificates(
    settings: Settings, local: LocalMember, data_directory: Path
) -> ClusterTls | None:
    """Derive the cluster's CA from `cluster.secret` and write it. None for a single machine.

    Every machine derives the same CA and issues its own certificates, so no file has to be
    distributed. Blocks for the disk. Raises `Invalid` if the files cannot be written.
    """
    if not uses_derived_certificates(settings):
        return None
    ca = derive_authority(
        data_directory / CERTIFICATES_DIRECTORY, _peer_secrets(settings, data_directory)
    )
    node = settings.node
    advertised = node.advertise_host or strip_port(node.advertise_address)
    hosts = (local.peer.host, advertised or node.listen_address.host, *node.public_ips, *_LOCAL)
    return ClusterTls(
        CaOptions(
            certificate=ca.certificate,
            key=ca.key,
            hosts=tuple(dict.fromkeys(host for host in hosts if host)),
        ),
        tls_next_to(ca.certificate),
    )


def _peer_secrets(settings: Settings, data_directory: Path) -> tuple[str, ...]:
    """Return the secrets of the CA and of gossip, the current one first. Raises `Invalid`.

    Whoever guesses one can join the cluster. So a title counts only if it already does.
    """
    listed = configured_secrets(settings.cluster)
    if not uses_derived_certificates(settings):
        # Nothing shows which lines the other machines use for gossip.
        return listed.after(*listed.confirmed).lines
    listed = listed.confirming(partial(trusts_secret, data_directory / CERTIFICATES_DIRECTORY))
    if listed.lines and not listed.confirmed:
        raise Invalid(
            f"cluster.secret_file: no line looks like a secret: {CONFIRM_HINT}",
            field="cluster.secret_file",
        )
    if listed.skipped:  # If the other machines use that line, this one never reaches the store.
        _log.warning("the first line of cluster.secret_file derives no CA", hint=CONFIRM_HINT)
    return listed.confirmed


def manager_options(
    settings: Settings, local: LocalMember, data_directory: Path, derived: ClusterTls | None
) -> ManagerOptions:
    """Return the options of the etcd member's manager. `derived` are the peer certificates."""
    has_tls = settings.security.tls_enabled or derived is not None
    scheme = "https" if has_tls else "http"
    listen = settings.node.listen_address
    advertised = settings.node.advertise_address or str(
        Address(settings.node.advertise_host or local.peer.host, listen.port)
        if listen.is_any
        else listen
    )
    directory = data_directory / CLUSTER_DIRECTORY
    etcd = settings.etcd
    member = MemberOptions(
        name=local.name,
        directory=Path(etcd.data_dir).expanduser().absolute() if etcd.data_dir else directory,
        wal_directory=Path(etcd.wal_dir).expanduser().absolute() if etcd.wal_dir else None,
        listen_client_urls=(f"{scheme}://{_without_localhost(listen)}",),
        client_url=f"{scheme}://{advertised}",
        listen_peer_url=f"{scheme}://{member_listen_address(local.peer)}",
        peer_url=f"{scheme}://{local.peer}",
        client_tls=derived.files.server if derived else _tls_files(settings, "etcd"),
        peer_tls=derived.files.peer if derived else _tls_files(settings, "peer"),
        tuning=_etcd_tuning(settings),
    )
    return ManagerOptions(
        directory=data_directory / SERVER_MANAGER_DIRECTORY,
        member=member,
        local_url=member.client_url
        if has_tls
        else f"{scheme}://{_without_localhost(listen.reachable)}",
        size=len(settings.node.peer_addresses),
        binary=Path(settings.cluster.etcd_binary) if settings.cluster.etcd_binary else None,
        binaries=(settings.cluster.etcd_binaries,) if settings.cluster.etcd_binaries else (),
        restore=settings.cluster.restore,
        dead_after_s=settings.cluster.replace_after.seconds,
        announces_transfers=True,
        has_peers=len(settings.node.peer_addresses) > 1,
        ca=derived.authority if derived else None,
        quota_setting="etcd.quota_backend_bytes",
    )


def manager_dependencies(
    settings: Settings,
    local: LocalMember,
    data_directory: Path,
    tls: ClientTls | None,
    secrets: SecretSources | None = None,
) -> ManagerDependencies:
    """Return the dependencies of the etcd member's manager. Raises `Invalid` for bad secrets."""
    gossip = [gossip_address(peer) for peer in settings.node.peer_addresses]
    snapshots = settings.snapshot
    backups = BackupSettings(
        interval=snapshots.interval if snapshots.enabled else Duration(0),
        location=snapshots.location,
        retention_count=snapshots.retention_count,
        retention_periods=snapshots.retention_periods,
        compression=snapshots.compression,
        recipients=snapshots.encryption.recipients,
        identity_file=snapshots.encryption.identity_file,
        metadata_credentials=snapshots.metadata_credentials,
    )
    user = None
    if settings.store.username:
        user = EtcdUser(settings.store.username, settings.store.password)
    return ManagerDependencies(
        gossip=GossipOptions(
            listen=str(member_listen_address(gossip_address(local.peer))),
            advertise=str(gossip_address(local.peer)),
            label="decube",
            keys=tuple(map(derive_gossip_key, _peer_secrets(settings, data_directory))),
        ),
        discovery=open_discovery(
            DiscoverySettings(initial_peers=tuple(map(str, gossip))), local.peer.port
        ),
        etcd=EtcdGatewayClient(Gateway(tls), user),
        backups=open_backups(
            backups,
            data_directory / SERVER_MANAGER_DIRECTORY,
            None,
            parent=BACKUPS if snapshots.location else "",
            server=ClusterBackups(
                settings,
                secrets or SecretSources(settings, data_directory),
                data_directory / SERVER_MANAGER_DIRECTORY,
            ),
        ),
        backup_settings=backups,
    )


def client_tls(settings: Settings, derived: ClusterTls | None) -> ClientTls | None:
    """Return the client certificate for etcd: derived, from `store`, or the server's own."""
    if derived is not None:
        return derived.files.client
    tls = listener_tls_settings(settings, "etcd")
    if tls is None:
        return None
    store = settings.store
    ca = store.ca_file or (str(tls.ca.path) if tls.ca else "")
    return ClientTls(
        Path(ca) if ca else None,
        Path(store.cert_file) if store.cert_file else tls.certificate.path,
        Path(store.key_file) if store.key_file else tls.private_key.path,
    )


def _tls_files(settings: Settings, name: ListenerName) -> TlsFiles | None:
    tls = listener_tls_settings(settings, name)
    if tls is None:
        return None
    return TlsFiles(
        cert_file=tls.certificate.path,
        key_file=tls.private_key.path,
        ca_file=tls.ca.path if tls.ca else None,
        client_auth=tls.client_auth == "require",
    )


def _etcd_tuning(settings: Settings) -> Tuning:
    etcd = settings.etcd
    return Tuning(
        heartbeat_interval_ms=etcd.heartbeat_interval,
        election_timeout_ms=etcd.election_timeout,
        snapshot_count=etcd.snapshot_count,
        snapshot_catchup_entries=etcd.snapshot_catchup_entries,
        max_snapshots=etcd.max_snapshots,
        max_wals=etcd.max_wals,
        quota_backend_bytes=etcd.quota_backend_bytes,
        max_request_bytes=etcd.max_request_bytes,
        max_txn_ops=etcd.max_txn_ops,
        compaction_retention_s=etcd.auto_compaction_retention.seconds,
        watch_progress_notify_interval_s=etcd.watch_progress_notify_interval.seconds,
        log_level="info" if settings.logging.level == "debug" else "warn",
    )


def _without_localhost(address: Address) -> Address:
    """Replace `localhost` by 127.0.0.1, for a URL that etcd listens on."""
    return Address("127.0.0.1", address.port) if address.host == "localhost" else address
