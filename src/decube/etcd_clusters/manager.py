"""The manager of one machine: wires its components together, and lists their tasks.

It needs no DeCube store. `decube cluster run` runs it on its own, and `decube up` runs it below the
store if the backend is `cluster`.
"""

from __future__ import annotations

from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple, Self

from decube.etcd_clusters.admin.member_changes import MemberChanges
from decube.etcd_clusters.admin.restore import RestoreCommand
from decube.etcd_clusters.api.listeners import ManagerListeners, serve
from decube.etcd_clusters.api.metrics import ManagerCounters, metrics_route
from decube.etcd_clusters.api.routes import ManagerRouter, read_routes, write_routes
from decube.etcd_clusters.backups.schedule import BackupSchedule
from decube.etcd_clusters.backups.standalone import remove_orphaned_etcd
from decube.etcd_clusters.bootstrap.backup_restorer import BackupRestorer
from decube.etcd_clusters.bootstrap.bootstrapper import Bootstrapper
from decube.etcd_clusters.bootstrap.membership import Membership
from decube.etcd_clusters.bootstrap.restore_orders import RestoreOrders
from decube.etcd_clusters.etcd_api.shared_keys import SharedKeys
from decube.etcd_clusters.lifecycle import MemberLifecycle
from decube.etcd_clusters.machine.binaries import EtcdBinaries
from decube.etcd_clusters.machine.context import ManagerContext
from decube.etcd_clusters.machine.disk import MemberDisk
from decube.etcd_clusters.machine.history import EventHistory
from decube.etcd_clusters.machine.state_file import ManagerStateFile
from decube.etcd_clusters.maintenance.healer import Healer
from decube.etcd_clusters.maintenance.maintainer import Maintainer
from decube.etcd_clusters.peers.gossip import Gossip, GossipOptions
from decube.etcd_clusters.peers.gossip_keys import GossipKeyReloader, GossipKeySource
from decube.etcd_clusters.peers.machines import GossipView
from decube.etcd_clusters.peers.metadata import MemberMetadata, encode_metadata
from decube.etcd_clusters.pki.certificates import files_of
from decube.etcd_clusters.pki.expiry import expiry_of
from decube.etcd_clusters.pki.renewal import CertificateRenewer
from decube.etcd_clusters.service import ClusterService
from decube.kit.clock import SystemClock
from decube.kit.net.local_addresses import own_addresses
from decube.kit.version import product_version
from decube.model.timestamps import rfc3339
from decube.serving.part import Task

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.etcd_clusters.api.routes import Route
    from decube.etcd_clusters.backups.manifest import Backup
    from decube.etcd_clusters.backups.service import BackupService
    from decube.etcd_clusters.backups.settings import BackupSettings
    from decube.etcd_clusters.discovery.discovery import Discovery
    from decube.etcd_clusters.etcd_api.client import EtcdGatewayClient
    from decube.etcd_clusters.options import ManagerOptions

_PUBLISH_INTERVAL_S: Final = 2.0


class ManagerDependencies(NamedTuple):
    """The external services that a manager uses: gossip, discovery, etcd and backup storage."""

    gossip: GossipOptions
    discovery: Discovery
    etcd: EtcdGatewayClient
    backups: BackupService
    backup_settings: BackupSettings
    # The source of the gossip keys, if they can change at run time.
    gossip_keys: GossipKeySource | None = None
    # Routes of the owner's socket that replace the manager's own.
    write_routes: Mapping[str, Route] = MappingProxyType({})


class Manager:
    """Manages the etcd member of one machine. Run its `tasks`, then `close` it."""

    def __init__(
        self,
        context: ManagerContext,
        dependencies: ManagerDependencies,
        gossip: Gossip,
        listeners: ManagerListeners,
    ) -> None:
        self.context = context
        self._gossip = gossip
        self._listeners = listeners
        self._discovery = dependencies.discovery
        self._write_routes = dependencies.write_routes
        self.backups = dependencies.backups
        self.schedule = BackupSchedule(context, dependencies.backups, dependencies.backup_settings)
        restorer = BackupRestorer(context, dependencies.backups)
        orders = RestoreOrders(context.state_file, context.machines)
        self._membership = membership = Membership(context)
        bootstrapper = Bootstrapper(context, membership, restorer, orders)
        self._lifecycle = MemberLifecycle(context, membership, bootstrapper, orders)
        self._healer = Healer(context, self.schedule.create)
        self._certificates = CertificateRenewer(context.options.ca, context.clock)
        self._maintainer = Maintainer(context, self._lifecycle, self.schedule.create)
        self._key_reloader = GossipKeyReloader(
            gossip, dependencies.gossip_keys, dependencies.gossip.keys, context.clock
        )
        self.service = ClusterService(
            context,
            self.schedule,
            self._lifecycle,
            MemberChanges(context, self.schedule.create),
            RestoreCommand(context, dependencies.backups, restorer, orders),
        )

    @classmethod
    async def open(cls, options: ManagerOptions, dependencies: ManagerDependencies) -> Self:
        """Locate the etcd binary, open the listeners and start gossip. Raises `DecubeError`."""
        disk = MemberDisk(options.member.directory, options.member.wal_directory)
        disk.prepare()
        options.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        dependencies.backups.record_location()
        await remove_orphaned_etcd(options.directory)
        state_file = ManagerStateFile(options.directory)
        binaries = await EtcdBinaries.find(options.binary, options.binaries, state_file)
        await CertificateRenewer(options.ca, SystemClock()).prepare()
        metadata = MemberMetadata(
            name=options.member.name,
            peer_url=options.member.peer_url,
            client_url=options.member.client_url,
            size=options.size,
            has_data=disk.has_data,
            member_id=state_file.current.member_id,
            cluster_id=state_file.current.cluster_id,
            round=state_file.current.round,
            accepted=state_file.current.accepted,
            committed=state_file.current.committed,
            phase="starting" if disk.has_data else "waiting",
            etcd_version=str(binaries.current.version),
            installed=binaries.versions,
            manager_version=product_version(),
            api_address=options.api_address,
            hosts=tuple(own_addresses()),
        )
        listeners = ManagerListeners.open(options.directory, options.api_listen)
        try:
            gossip = await Gossip.open(dependencies.gossip, encode_metadata(metadata))
        except BaseException:
            listeners.close()
            raise
        keys = SharedKeys(dependencies.etcd, options.local_url)
        context = ManagerContext(
            options=options,
            binaries=binaries,
            disk=disk,
            state_file=state_file,
            machines=GossipView(gossip, metadata, are_trusted=bool(dependencies.gossip.keys)),
            etcd=dependencies.etcd,
            keys=keys,
            events=EventHistory(keys, options.member.name),
        )
        return cls(context, dependencies, gossip, listeners)

    def tasks(self) -> Sequence[Task]:
        """Return the tasks that run until they are cancelled."""
        read_only = {
            **read_routes(self.service),
            "/metrics": metrics_route(self.service, self.metric_counters),
        }
        changes = {**write_routes(self.service), **self._write_routes}
        unix_socket, tcp_socket = self._listeners
        tasks = [
            Task("discovery", lambda: self.context.machines.run_discovery(self._discovery)),
            Task("member", self._lifecycle.run),
            Task("healing", self._healer.run),
            Task("maintenance", self._maintainer.run),
            Task("certificates", self._certificates.run),
            Task("gossip keys", self._key_reloader.run),
            Task("backups", self.schedule.run),
            Task("reporting", self._publish_status),
            Task("commands", lambda: serve(unix_socket, ManagerRouter(read_only, changes))),
        ]
        if tcp_socket is not None:
            tasks.append(Task("api", lambda: serve(tcp_socket, ManagerRouter(read_only, {}))))
        return tasks

    def metric_counters(self) -> ManagerCounters:
        """Return the values of the metrics that are not in the cluster's status."""
        member = self.context.options.member
        files = {"server": member.client_tls, "peer": member.peer_tls}
        expiry = {role: expiry_of(tls.cert_file) for role, tls in files.items() if tls is not None}
        if ca := self.context.options.ca:
            expiry["ca"] = expiry_of(ca.certificate)
            expiry["client"] = expiry_of(files_of(ca.certificate.parent, "client").certificate)
        return ManagerCounters(
            quota_bytes=member.tuning.quota_bytes,
            etcd_restarts=self._lifecycle.failures,
            backup_failing=bool(self.schedule.problem),
            gossip=self._gossip.statistics(),
            certificates={
                role: not_after for role, not_after in expiry.items() if not_after is not None
            },
        )

    async def wait_until_running(self) -> None:
        """Wait until the local member responds and the cluster has a leader."""
        await self._lifecycle.running.wait()

    async def close(self) -> None:
        """Close the listeners and leave gossip, so that peers do not consider this machine dead."""
        self._listeners.close()
        await self._gossip.close()

    async def _publish_status(self) -> None:
        """Copy the status of the components into this machine's gossip metadata, periodically."""
        schedule = self.schedule
        while True:
            self.context.machines.update(
                waits_for=self._membership.address_problem
                or self._healer.waits_for
                or self._maintainer.waits_for
                or self._certificates.problem,
                last_backup=_backup_timestamp(schedule.last or schedule.found_at_start),
                last_verified=_backup_timestamp(schedule.last_verified),
                backup_problem=schedule.problem,
            )
            await self.context.clock.sleep(_PUBLISH_INTERVAL_S)


def _backup_timestamp(backup: Backup | None) -> str:
    return rfc3339(backup.created_at) if backup is not None else ""
