"""Builds everything above the store: the parts, their listeners, and background tasks.

`boot` imports this module in a thread, after the etcd port is open, so the imports here do not
delay the store's clients.
"""

from __future__ import annotations

import asyncio
import importlib
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from decube.access.control import AccessControl
from decube.access.guarded_mode import GuardedMode
from decube.access.planted_tokens import mark_planted_tokens
from decube.access.restores import AccessPreserver
from decube.access.web_sessions import WebSessions
from decube.alerts.part import AlertsNeeds, AlertsPart
from decube.api.access_control.local_access import LocalAccessPart
from decube.api.access_control.part import AccessPart
from decube.api.keys.part import KeysPart
from decube.api.leases.part import LeasesPart
from decube.api.leases.service import LEASES
from decube.api.pods.part import PodsPart
from decube.api.pods.real_pods import RealPods
from decube.api.pods.service import PODS
from decube.api.problems.part import ProblemsPart
from decube.api.replication.part import ReplicationPart
from decube.backup_location.check import LocationCheck
from decube.client.local_token import ensure_token
from decube.config.local_files import has_other_servers, serves_files_of_peers
from decube.config.replication import unused_peers
from decube.daemon.api.part import NodePart
from decube.daemon.health.server import HealthSocket
from decube.daemon.health.unused_peers import UnusedPeers
from decube.daemon.keyring import open_keyring
from decube.daemon.logs import configure_logs, open_audit_log
from decube.daemon.maintenance.part import MaintenancePart
from decube.daemon.metrics import node_metrics
from decube.daemon.problems.server import server_problem_sources
from decube.daemon.process import ping_watchdog, watchdog_interval_s
from decube.daemon.recovery.gate import GatedStore
from decube.daemon.recovery.server import ServerRecovery, open_recovery
from decube.etcd_clusters.known_clusters import ClusterStatusCache
from decube.etcd_clusters.part import EtcdClustersPart
from decube.keyring.snapshots import SnapshotKeys
from decube.kit.clock import SystemClock
from decube.kit.errors import Exhausted
from decube.kit.ids import RandomIds
from decube.kit.process.installed_package import installed_package
from decube.kit.process.memory import trim_heap_periodically
from decube.kit.tasks import cancel_and_wait
from decube.model.replication import NOT_REPLICATED
from decube.model.reserved_keys import OwnerToken
from decube.objects.codec import UnreadableRows
from decube.serving.certificate_watch import CertificateWatch
from decube.serving.part import Part, Task
from decube.snapshots.cluster_location import ClusterLocation
from decube.snapshots.dependencies import ServerRole, allow_restore
from decube.snapshots.ownership import Ownership
from decube.snapshots.part import SnapshotsPart
from decube.store.election.election import Candidate
from decube.store.election.leadership import Leadership
from decube.store.metered import MeteredStore
from decube.web.live import LiveUpdates
from decube.web.part import WebPart

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

    from decube.archives.location.distributed import Peers
    from decube.daemon.backends.backend import Backend
    from decube.daemon.certificates import Certificates
    from decube.daemon.data_directory import DataDirectory
    from decube.daemon.listeners import Listeners
    from decube.daemon.orchestrator import Orchestrator
    from decube.jobs.part import JobsPart
    from decube.keyring.service import Keyring
    from decube.server_state import NodeState
    from decube.serving.problem_source import ProblemSource
    from decube.store.election.leadership import LeaderWork
    from decube.store.protocol import Store
    from decube.web.sign_ins import SignIns


class Application(NamedTuple):
    """The running parts of a server. Start `tasks` once the listeners are open."""

    parts: tuple[Part, ...]
    tasks: tuple[Task, ...]
    access: AccessControl

    async def wait_until_ready(self, stop: asyncio.Event) -> None:
        """Wait until all parts are ready, for a limited time, or until `stop` is set."""
        ready = asyncio.gather(*(part.wait_until_ready() for part in self.parts))
        stopped = asyncio.ensure_future(stop.wait())
        await asyncio.wait((ready, stopped), return_when=asyncio.FIRST_COMPLETED)
        await cancel_and_wait(ready, stopped)

    async def close(self) -> None:
        """End requests that wait for the background work of a part."""
        await asyncio.gather(*(part.close() for part in self.parts))


async def open_application(
    node: NodeState,
    backend: Backend,
    listeners: Listeners,
    certificates: Certificates,
    directory: DataDirectory,
) -> Application:
    """Create the parts and open their listeners."""
    settings, data_directory = node.settings, directory.path
    configure_logs(settings.logging, backend)
    quota_bytes = settings.etcd.quota_backend_bytes
    metrics = node_metrics(backend.statistics, node, data_directory, quota_bytes=quota_bytes)
    store = MeteredStore(backend.store, metrics)
    unreadable = UnreadableRows(metrics)
    gate = GatedStore(store)
    access = AccessControl(
        *_stores_for_access_control(store, gate, backend),
        unreadable,
        settings.access,
        lambda: open_audit_log(settings.access.audit, data_directory, metrics),
        is_standby=backend.is_standby,
    )
    kept_access = AccessPreserver(store, backend.write_anyway or store.txn, access, data_directory)
    await _open_access_control(access, node, backend)
    keys = await open_keyring(node, backend, data_directory)
    mode = GuardedMode(
        access, store, backend.own, settings, OwnerToken(*ensure_token(data_directory))
    )
    recovery = await open_recovery(settings, backend, gate, keys.keyring.kubernetes, data_directory)
    await _recover_restored_etcd(gate, access, node)
    dependencies = _PartDependencies(
        store, unreadable, data_directory, metrics, kept_access, access, keys.keyring, recovery
    )
    real_pods = RealPods(access, is_open=settings.access.insecure_open_routes)
    access_part = AccessPart(
        store, unreadable, access, settings.store.backend, backend.exposure, mode=mode
    )
    parts = _create_core_parts(node, backend, dependencies, real_pods)
    jobs = await _create_jobs_parts(node, dependencies) if settings.jobs.enabled else None
    parts += (access_part, LocalAccessPart(access, mode.owner), *(jobs or ()))
    orchestrator = None
    if settings.orchestrator.enabled:
        orchestrator = await _create_orchestrator(node, dependencies, real_pods, access_part, jobs)
        parts += orchestrator.parts(jobs[0].services.rotate_keys if jobs else None)
        parts += (orchestrator.operations(parts),)
        orchestrator.part.serve_routes(routes for part in parts for routes in part.cluster_routes())
        if settings.security.issue_certificates:
            await listeners.use_issued_certificate(orchestrator)
    access.revoke_on_etcd_port = listeners.revoke_on_etcd_port
    metrics.register(listeners.port_metrics)
    sources = server_problem_sources(node, store, backend, data_directory, gate, unreadable)
    parts += (alerts := _create_alerts_part(node, backend, dependencies),)
    if settings.api.rest.enabled:
        sessions = WebSessions(SystemClock(), RandomIds())
        parts += await web_parts(node, backend, WebDependencies(store, metrics, access), sessions)
        parts += (ProblemsPart(sources, parts, access),)
        await listeners.open_rest(parts, metrics, access, mode, sessions)
    if settings.api.grpc.enabled:
        await asyncio.to_thread(importlib.import_module, "decube.serving.grpc.server")
        await listeners.open_grpc(parts, metrics, access, mode)
    if orchestrator is not None:
        await listeners.open_kubernetes(orchestrator)
    alerts.connect(sources, parts)
    node.part_problems += [part.health_problem for part in parts]
    tasks = [task for part in parts for task in part.background_tasks()]
    tasks += _process_tasks(node, certificates, orchestrator, metrics, data_directory)
    tasks += _store_tasks(node, backend, dependencies, orchestrator, directory)
    tasks += [Task("access", access.run), Task("keyring", keys.run), Task("secret", keys.hand_over)]
    return Application(parts, tuple(tasks), access)


class WebDependencies(NamedTuple):
    """The data sources of the web page, and its access control."""

    store: Store
    metrics: CollectorRegistry
    access: AccessControl


async def web_parts(
    node: NodeState, backend: Backend, web: WebDependencies, sessions: WebSessions
) -> tuple[Part, ...]:
    """Return the parts that only the web page needs."""
    settings, clock = node.settings, SystemClock()
    clusters = ClusterStatusCache(node.cluster, settings.api.rest.cluster_managers, clock)
    live = LiveUpdates(
        web.store,
        node,
        web.metrics,
        clock,
        statistics=backend.statistics,
        quota_bytes=settings.etcd.quota_backend_bytes,
        external_changes={"clusters": clusters.changes},
        polled_values={"replication": lambda: _replication_summary(node)},
    )
    sign_ins = await _create_oidc_sign_in(settings.access.authentication_file, web.access, sessions)
    return EtcdClustersPart(clusters), WebPart(live, sessions, web.access, sign_ins)


def _stores_for_access_control(
    store: Store, gate: GatedStore, backend: Backend
) -> tuple[Store, Store]:
    # In a restore of the embedded store, `AccessPreserver` needs the tokens while the gate is shut.
    return (gate, gate) if backend.etcd else (store, backend.own)


async def _recover_restored_etcd(gate: GatedStore, access: AccessControl, node: NodeState) -> None:
    if gate.timeline is not None:
        node.part_problems.append(gate.timeline.problem)
        access.revocations = gate.timeline.revocations
        await access.reload_state()  # the first read came before the recovery


async def _open_access_control(access: AccessControl, node: NodeState, backend: Backend) -> None:
    await access.open()
    node.part_problems.append(access.problem)
    if not access.is_on and not backend.is_standby():
        with suppress(Exhausted):  # a server on a full etcd must start
            await mark_planted_tokens(backend.own, backend.write_anyway or backend.own.txn)


class _PartDependencies(NamedTuple):
    """The dependencies that several parts share."""

    store: Store
    unreadable: UnreadableRows
    data_directory: Path
    metrics: CollectorRegistry
    access: AccessPreserver
    guard: AccessControl
    keyring: Keyring
    recovery: ServerRecovery


def _create_core_parts(
    node: NodeState, backend: Backend, dependencies: _PartDependencies, real_pods: RealPods
) -> tuple[Part, ...]:
    store, unreadable, data_directory, metrics, access, guard, keyring, recovery = dependencies
    keys = SnapshotKeys(keyring)
    settings, replication = node.settings, backend.replication
    node.use_location(ClusterLocation(settings.snapshot, data_directory, keyring.sources))
    node.ownership = Ownership(data_directory, store if has_other_servers(settings) else None)
    resources = {kind.resource: kind.scope() for kind in (PODS, LEASES)}
    maintenance = MaintenancePart(backend.store, resources, metrics)
    if backend.store_errors is not None:
        maintenance.add_monitor(backend.store_errors, node.alarm, node.report_storage_problem)
    if settings.store.implements_etcd:
        retention_s = settings.etcd.auto_compaction_retention.seconds
        maintenance.add_compaction(backend.own, retention_s)
        if settings.store.backend == "embedded":
            quota_bytes = settings.etcd.quota_backend_bytes
            maintenance.add_quota_recovery(backend.own, quota_bytes, may_compact=bool(retention_s))
            if retention_s and settings.orchestrator.enabled:
                maintenance.add_early_compaction(backend.own, quota_bytes)
    snapshots = SnapshotsPart(
        store,
        settings.snapshot,
        data_directory,
        metrics,
        ServerRole(
            restore=backend.restore and keys.wrap_restore(access.around(backend.restore)),
            keys=keys,
            recovery=recovery,
            check_role=replication.check_restores if replication is not None else allow_restore,
            is_leader=lambda: node.leadership.is_leader,
            peers=_peer_directories(node),
            location=node.location,
            ownership=node.ownership,
            starts_early=node.has_default_backups,
        ),
    )
    node.on_backup = snapshots.follow_backups
    return (
        NodePart(node, metrics),
        PodsPart(store, unreadable, real_pods),
        LeasesPart(store, unreadable),
        snapshots,
        LocationCheck(node),
        ReplicationPart(store, replication, node, metrics),
        maintenance,
        KeysPart(store, guard),
    )


def _create_alerts_part(
    node: NodeState, backend: Backend, dependencies: _PartDependencies
) -> AlertsPart:
    def own_sources() -> list[ProblemSource]:
        from decube.daemon.problems.machine import machine_problem_sources  # noqa: PLC0415 - only with receivers

        store, directory = dependencies.store, dependencies.data_directory
        return machine_problem_sources(node.settings, node.node_info, store, directory)

    needs = AlertsNeeds(
        settings=node.settings,
        store=dependencies.store,
        keyring=dependencies.keyring,
        data_directory=dependencies.data_directory,
        node_info=node.node_info,
        is_stopping=lambda: bool(backend.store_errors and backend.store_errors()[0]),
        has_access_control=lambda: dependencies.guard.is_on,
        own_sources=own_sources,
    )
    return AlertsPart(needs)


def _peer_directories(node: NodeState) -> Peers | None:
    """Return the source of the other servers' files, which the orchestrator provides later."""
    if not serves_files_of_peers(node.settings):
        return None
    return lambda: node.peer_directories()  # noqa: PLW0108 - the attribute is replaced


def _process_tasks(
    node: NodeState,
    certificates: Certificates,
    orchestrator: Orchestrator | None,
    metrics: CollectorRegistry,
    data_directory: Path,
) -> list[Task]:
    """Return the tasks of the process itself: health, heap, package, watchdog, certificates."""
    settings = node.settings
    tasks = [Task("heap-trimming", lambda: trim_heap_periodically(SystemClock()))]
    node.package_problem = installed_package().check
    tasks.append(Task("package", installed_package().watch))
    tasks.append(Task("health", HealthSocket(data_directory, node).run))
    if interval_s := watchdog_interval_s():
        tasks.append(Task("watchdog", lambda: ping_watchdog(interval_s)))
    if node.cluster_metrics is not None:
        metrics.register(node.cluster_metrics)
        tasks.append(Task("cluster-metrics", node.cluster_metrics.run))
    by_listener = dict(certificates.by_listener)
    if orchestrator is not None:
        by_listener["kubernetes"] = orchestrator.certificates.serving
        metrics.register(orchestrator.certificates)
        tasks.append(Task("kubernetes-certificates", orchestrator.certificates.run))
        tasks.append(Task("kubernetes-address", orchestrator.follow_own_address))
    if by_listener:
        reload_s = settings.security.reload_interval.seconds
        watch = CertificateWatch(by_listener, reload_s, metrics)
        tasks.append(Task("certificates", watch.run))
    return tasks


def _store_tasks(
    node: NodeState,
    backend: Backend,
    dependencies: _PartDependencies,
    orchestrator: Orchestrator | None,
    directory: DataDirectory,
) -> list[Task]:
    """Return the tasks that depend on the store backend, such as leader election."""
    settings, store = node.settings, dependencies.store
    tasks = [*dependencies.recovery.tasks(lambda: dependencies.guard.is_on), *backend.tasks]
    if settings.store.backend != "embedded":
        work = () if orchestrator is None else (orchestrator.lead_on_shared_store,)
        tasks.append(_leader_election_task(node, directory, store, work))
        tasks += () if orchestrator is None else orchestrator.shared_store_tasks(store)
    elif orchestrator is not None:
        # Controllers start anew after a restore, whose objects may need migrations first.
        leading = orchestrator.work_on_primary(backend.own, backend.is_standby)
        gate = dependencies.recovery.gate
        tasks.append(Task(leading.name, lambda: gate.run_between_pauses(leading.run)))
    if orchestrator is not None:
        tasks.append(orchestrator.networks_task(store))
    if unused_peers(settings):
        peers = UnusedPeers(settings)
        node.part_problems.append(peers.problem)
        tasks.append(Task("unused-peers", peers.run))
    if backend.secrets is not None:
        tasks.append(Task("server-secrets", backend.secrets.watch_state))
        tasks.append(Task("jobs-secret", backend.secrets.watch_jobs))
    return tasks


async def _create_jobs_parts(
    node: NodeState, dependencies: _PartDependencies
) -> tuple[JobsPart, *tuple[Part, ...]]:
    await asyncio.to_thread(importlib.import_module, "decube.jobs.part")
    from decube.daemon import job_teams  # noqa: PLC0415 - only with jobs
    from decube.jobs.part import JobsNeeds, jobs_parts  # noqa: PLC0415 - preloaded

    async def kubernetes_secrets(namespace: str, name: str) -> dict[str, bytes]:
        from decube.registry.storage.secret_data import read_secret_data  # noqa: PLC0415 - rare

        store, encryption = dependencies.recovery.gate, dependencies.keyring.kubernetes
        return await read_secret_data(store, encryption, namespace, name)

    needs = JobsNeeds(
        kubernetes_secrets=kubernetes_secrets,
        store=dependencies.recovery.gate,
        unreadable=dependencies.unreadable,
        settings=node.settings,
        data_directory=dependencies.data_directory,
        metrics=dependencies.metrics,
        guard=dependencies.guard,
        keyring=dependencies.keyring,
        is_leader=lambda: node.leadership.is_leader,
        peers=_peer_directories(node),
        run_tokens=dependencies.guard.run_tokens,
        parse_quantity=job_teams.parse_quantity,
        withdraw_grants=job_teams.grant_withdrawal(dependencies.guard, dependencies.recovery.gate),
    )
    return jobs_parts(needs)


async def _create_orchestrator(
    node: NodeState,
    dependencies: _PartDependencies,
    real_pods: RealPods,
    access_part: AccessPart,
    jobs: tuple[JobsPart, *tuple[Part, ...]] | None,
) -> Orchestrator:
    """Create the orchestrator, and let it admit the pods and roles that other parts write."""
    directory, keyring = dependencies.data_directory, dependencies.keyring
    keys = await asyncio.to_thread(
        importlib.import_module, "decube.apiserver.identity.key_derivation"
    )
    await asyncio.gather(
        asyncio.to_thread(
            keys.precompute_ca_and_token_keys, keyring.identity(), keyring.stored.rotations
        ),
        asyncio.to_thread(importlib.import_module, "decube.daemon.orchestrator"),
    )
    from decube.access.planted_grants import remove_planted_grants  # noqa: PLC0415 - rarely needed
    from decube.daemon.cluster_networks import open_networks  # noqa: PLC0415 - preloaded
    from decube.daemon.orchestrator import Orchestrator  # noqa: PLC0415 - preloaded

    store, access = dependencies.recovery.gate, dependencies.guard
    is_trusted = access.is_on or node.settings.access.insecure_open_routes
    if not is_trusted and not access.is_standby():
        await remove_planted_grants(store)
    networks = await open_networks(node, store, is_standby=access.is_standby())
    orchestrator = Orchestrator(node, store, access, directory, keyring, networks=networks)
    part = orchestrator.part
    part.api.register_and_serve_metrics(dependencies.metrics)
    dependencies.metrics.register(part.health)
    orchestrator.replicas.registry = dependencies.metrics
    real_pods.writer, access_part.role_store = part.flat_pods, part.role_store
    access_part.reports_roles = False
    access.run_tokens.accounts = part.run_accounts()
    if jobs:
        part.connect_jobs(jobs[0].content, jobs[0].resources)
        jobs[0].computed_choices.cluster = part.object_fields()
    return orchestrator


def _leader_election_task(
    node: NodeState, directory: DataDirectory, store: Store, work: tuple[LeaderWork, ...]
) -> Task:
    settings, incarnation = node.settings, directory.begin_incarnation(RandomIds())
    leadership = Leadership(
        store,
        Candidate(settings.node.id, node.rest_address, node.optional_parts, incarnation.current),
        ttl_s=settings.store.leader_ttl.seconds,
        work=work,
    )
    node.leadership = leadership
    return Task("leadership", lambda: leadership.run(incarnation.ended))


def _replication_summary(node: NodeState) -> object:
    """Return the replication state without heartbeats, which must not count as changes."""
    state = NOT_REPLICATED if node.replication is None else node.replication.current_state()
    peers = tuple(replace(peer, last_heartbeat=0) for peer in state.peers)
    return replace(state, peers=peers, primary=None, copied_at=0)


async def _create_oidc_sign_in(
    file: str, access: AccessControl, sessions: WebSessions
) -> SignIns | None:
    """Return the OIDC sign-in, or None without `access.authentication_file`."""
    if not file:
        return None
    await asyncio.to_thread(importlib.import_module, "decube.web.sign_ins")
    from decube.access.authentication.issuers.configuration import read_configuration  # noqa: PLC0415 - preloaded
    from decube.web.sign_ins import SignIns  # noqa: PLC0415 - preloaded

    return SignIns(
        read_configuration(Path(file)),
        lambda: access.authenticator,
        sessions,
        SystemClock(),
        RandomIds(),
    )
