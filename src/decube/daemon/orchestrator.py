"""Adds the orchestrator to a server: its API listener, its leader-only work, and a local agent."""

from __future__ import annotations

import asyncio
import functools
import os
import shutil
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import structlog

from decube.access.control import AlwaysOnGuard
from decube.apiserver.http.limits import connection_limits
from decube.apiserver.identity.cluster import ClusterIdentity
from decube.apiserver.identity.files import CredentialFileWriter
from decube.apiserver.identity.renewal import CertificateRenewer
from decube.backup_location.check import respond_to_peer
from decube.backup_location.part import LocationPart
from decube.client.destination import ServerAddress
from decube.config.reserved_addresses import reserved_addresses_of_server
from decube.daemon.cluster_networks import confirm_networks
from decube.daemon.cluster_parts import (
    create_applications,
    create_backups,
    create_drains,
    create_images,
    create_machine_plans,
    create_replicas,
    dial_agent,
)
from decube.daemon.joining import MachineRegistrar
from decube.daemon.local_agent import run_agent
from decube.daemon.own_address import ServerAddressTracker
from decube.daemon.port_budgets import port_budget
from decube.key_rotation.context import RotationContext
from decube.key_rotation.part import KeyRotationPart
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import DecubeError, Invalid
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.net.addresses import ALL_INTERFACES, Address, parse_address, strip_port
from decube.kit.net.ip_families import IPV4, IPV6, first_of_family, ip_family_of
from decube.kit.net.local_addresses import default_route_sources
from decube.kit.supervision import run_supervised
from decube.kit.tasks import cancel_and_wait
from decube.kube.kinds import NAMESPACES
from decube.kube.metadata import uid_of
from decube.model.virtual_addresses import VirtualAddressConfig
from decube.offsite_copies.needs import CopiesNeeds
from decube.offsite_copies.part import CopiesPart
from decube.operations.part import OperationsPart
from decube.orchestrator.connection_details import ConnectionDetailsPart
from decube.orchestrator.node_registry.configuration import (
    NodeHeartbeatConfig,
    read_node_heartbeat_config,
)
from decube.orchestrator.options import ChartOptions, ControlPlaneOptions
from decube.orchestrator.part import KubernetesControlPlanePart
from decube.peer_files.client import PeerFileClients
from decube.server_state import with_scheme
from decube.serving.part import ClusterRoutes, Part, Task
from decube.serving.rest.streams import Drain
from decube.serving.rest.transport.listener import HttpListener, ListenerOptions
from decube.store.election.election import NO_TERM
from decube.store.election.fenced import FencedStore
from decube.store.wrappers import QuotaCheckedStore

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Sequence

    from decube.access.control import AccessControl
    from decube.backups.part import BackupsPart
    from decube.config.settings import Settings
    from decube.keyring.service import Keyring
    from decube.model.cluster_networks import ClusterNetworks
    from decube.model.servers import ServerInfo
    from decube.server_state import NodeState
    from decube.serving.rest.transport.metrics import PortMetrics
    from decube.store.protocol import Store

    Work = Callable[[Store], Coroutine[Any, Any, None]]

_log = structlog.get_logger("decube.kubernetes")
_ROLE_POLL_S: Final = 1.0
_ALARM_POLL_S: Final = 1.0


class Orchestrator:
    """The orchestrator part of a server, with the listener of the Kubernetes API."""

    backups: BackupsPart

    def __init__(  # noqa: PLR0913 - one argument per dependency
        self,
        node: NodeState,
        store: Store,
        access: AccessControl,
        data_directory: Path,
        keyring: Keyring,
        *,
        networks: ClusterNetworks,
    ) -> None:
        """Read or create the identity of the server. Raises `StartFailure` and `Invalid`."""
        settings = node.settings.orchestrator
        self._node, self._networks, self._directory = node, networks, data_directory
        self._store, self._keyring = store, keyring
        self._agent: asyncio.Task[None] | None = None
        self._helm_directory = data_directory.absolute() / "helm-runs"
        node_heartbeat_config = _read_mube_nodes()
        self._address = settings.address
        self._host, self._port = self._advertised_host(self._address), 0
        self._own_address = self._create_address_tracker()
        self._listen = _listen_address(self._address, self._current_host)
        self._drain = Drain()
        is_embedded = node.settings.store.backend == "embedded"
        identity = ClusterIdentity(keyring.identity(), keyring.stored.rotations)
        registrar = MachineRegistrar(
            node, store, access, lambda: identity.ca_bundle, self._running_servers
        )
        try:
            self.files = CredentialFileWriter(data_directory, identity)
            names = (self._host, *_configured_hosts(node.settings))
            self.certificates = CertificateRenewer(self.files, names, SystemClock(), networks)
            self.part = KubernetesControlPlanePart(
                store,
                identity,
                AlwaysOnGuard(access),
                self._drain,
                encryption=keyring.kubernetes,
                server=node,
                registrar=registrar,
                node_heartbeat_config=node_heartbeat_config,
                node_grace_s=settings.node_timeout.seconds,
                pod_tunnel=settings.pod_tunnel,
                networks=networks,
                options=_control_plane_options(node.settings, data_directory, self._helm_directory),
                is_store_remote=lambda: not is_embedded or access.is_standby(),
            )
        except Invalid as error:
            raise StartFailure(
                error.message,
                ExitCode.CERTIFICATE_UNUSABLE,
                hint="a file with one line of 32 or more random characters is a secret",
            ) from error
        self.connection_details = ConnectionDetailsPart(
            self.part.servers,
            identity,
            self.files.kubeconfig.absolute(),
            node,
            signs_rest=node.settings.security.issue_certificates,
            virtual_address=settings.virtual_address,
        )
        node.part_problems += [self.part.health.problem_summary, self.part.startup_problem]
        if settings.manifests_dir:
            directory, name = Path(settings.manifests_dir), node.settings.node.id
            node.part_problems.append(self.part.add_manifest_applier_task(directory, name))
        self._create_parts()
        self._connect_retirements(registrar)
        self._create_listener()

    def _create_parts(self) -> None:
        """Create the parts that need the control plane."""
        node, store, data_directory = self._node, self._store, self._directory
        self.images = create_images(node, store, data_directory, self.part)
        kubeconfig = self.files.kubeconfig
        self.replicas = create_replicas(node, store, self.part, kubeconfig)
        self.applications = create_applications(node, store, self.part, kubeconfig, self.replicas)
        self.drains = create_drains(node, store, self.part, self.files.kubeconfig)
        self.location = LocationPart(node, store, self._keyring)
        needs = CopiesNeeds(
            node=node,
            store=store,
            data_directory=data_directory,
            control_plane=self.part,
            keyring=self._keyring,
            dial=partial(dial_agent, self.part),
            backups=lambda: self.backups.service,
            images=lambda: self.images.service,
        )
        self.copies = CopiesPart(needs)
        self.machine_plans = create_machine_plans(needs, self.copies)
        self.backups: BackupsPart = create_backups(
            needs, self.copies, self.files, self.machine_plans
        )

    def parts(self, reencrypt_jobs: Callable[[], Awaitable[int]] | None) -> tuple[Part, ...]:
        """Return the control plane, and the parts that need it."""
        return (
            self.part,
            self.connection_details,
            self.images,
            self.location,
            self.backups,
            self.copies,
            self.applications,
            self.machine_plans,
            self.drains,
            self.replicas,
            self.key_rotation(reencrypt_jobs),
        )

    def operations(self, parts: Sequence[Part]) -> OperationsPart:
        """Return the part that serves the long operations of others."""
        return OperationsPart(parts, self._find_namespace_uid)

    async def _find_namespace_uid(self, name: str) -> str:
        namespace = await self.part.listers.get_from_store(NAMESPACES, "", name)
        return uid_of(namespace) if namespace else ""

    def key_rotation(self, reencrypt_jobs: Callable[[], Awaitable[int]] | None) -> KeyRotationPart:
        """Return the part that replaces CAs and keys."""
        return KeyRotationPart(
            RotationContext(
                node=self._node,
                store=self._store,
                keyring=self._keyring,
                control_plane=self.part,
                files=self.files,
                certificates=self.certificates,
                reencrypt_jobs=reencrypt_jobs,
                find_running_action=self.machine_plans.find_running_action,
            )
        )

    def _connect_retirements(self, registrar: MachineRegistrar) -> None:
        """Let agents and plans learn of retirements."""
        self.part.server_hosts = self._server_hosts
        registrar.remover.remove_from_plan = self.machine_plans.remove_machine
        registrar.remover.copies = self.copies

    def _create_listener(self) -> None:
        """Create the listener of the API, on which servers also read each other's files."""
        node, certificate = self._node, self.certificates.serving
        budget = port_budget(node.settings, has_watches=True)
        options = ListenerOptions(
            listen=self._listen, limits=connection_limits(), budget=budget, certificate=certificate
        )
        self.part.ledger.load(self.files.clients)
        self.part.serve_routes((ClusterRoutes(("server-files",), self._load_peer_file_routes),))
        self._listener = HttpListener(self.part.with_well_known_paths(self.part.api), options)
        self._peer_files = PeerFileClients(self.part.servers, certificate)
        node.peer_directories = self._peer_files.current

    def _load_peer_file_routes(self) -> object:
        from decube.peer_files.server import PeerFileServer  # noqa: PLC0415 - only with peers

        test_location = partial(respond_to_peer, self._node)
        return PeerFileServer(
            self._directory, test_location, lambda: self.images.service, self.part.ledger
        )

    @property
    def _current_host(self) -> str:
        return self._own_address.host if self._own_address else self._host

    def _running_servers(self) -> tuple[ServerInfo, ...]:
        return self.part.servers.cached_running_servers()

    def _server_hosts(self) -> tuple[str, ...] | None:
        """Return the hosts of all servers, or None if only the running ones are known."""
        node = self._node
        if node.servers is not None:
            return node.servers.hosts
        has_peers = node.replication is not None and bool(node.replication.current_state().peers)
        is_alone = node.settings.store.backend == "embedded" and not has_peers
        return (self._current_host,) if is_alone else None

    def _advertised_host(self, bound: Address) -> str:
        address = self._node.advertise("kubernetes", bound)
        return strip_port(address.rpartition("//")[2])

    def _create_address_tracker(self) -> ServerAddressTracker | None:
        """Return None if the API listens on one address, or is advertised by a name."""
        if not (self._address.is_any and Address(self._host, 0).is_ip):
            return None
        is_set = bool(self._node.settings.node.advertise_host)
        return ServerAddressTracker(
            self._host, self._networks, self._directory, SystemClock(), is_set=is_set
        )

    async def follow_own_address(self) -> None:
        """Certify and advertise each new address of the machine, until cancelled."""
        if self._own_address is None:
            return
        async for host in self._own_address.changes():
            with suppress(OSError):  # The renewer's own task reports it, and tries again.
                await asyncio.to_thread(self.certificates.renew_if_due)
            if self._port:
                self._publish_addresses(host)

    def _publish_addresses(self, host: str) -> None:
        """Advertise the APIs at a host. REST follows if it also listens on all interfaces."""
        node, servers = self._node, self.part.servers
        if _listen_address(self._listen, host) != self._listen:
            _log.warning(
                f"other machines cannot reach the Kubernetes API at {host}: it listens on IPv4",
                hint=f"set orchestrator.address to [::]:{self._port}, and restart the server",
            )
        previous = servers.own.host if servers.own else self._host
        scheme, separator, rest = node.rest_address.rpartition("//")
        settings, port = node.settings.api.rest, rest.rpartition(":")[2]
        if host != previous and rest and settings.address.is_any and not settings.advertise_address:
            node.rest_address = f"{scheme}{separator}{Address(host, int(port))}"
        rest_url = node.rest_address and with_scheme(node.rest_address)
        servers.set_own_addresses(ServerAddress(host, self._port), node.settings.node.id, rest_url)

    @property
    def leader_work(self) -> Work:
        """The work of the leader: the controllers and the scheduler."""
        return restart_on_error("kubernetes-controllers", self.part.run_controllers_and_scheduler)

    async def lead_on_shared_store(self, store: Store) -> None:
        """Run the controllers and the scheduler for one term of the leader election."""
        await self.leader_work(QuotaCheckedStore(store, lambda: bool(self._node.alarm())))

    def shared_store_tasks(self, store: Store) -> list[Task]:
        """Return the tasks that keep deletions working when a shared store is full."""
        node, tasks = self._node, []
        if node.settings.store.backend == "etcd":
            health = node.health = EtcdHealth(store, SystemClock())
            tasks.append(Task("etcd-health", health.run))

        def is_unneeded() -> bool:
            leadership = node.leadership
            return not node.alarm() or leadership.is_leader or bool(leadership.leader_address)

        # The fence rejects these writes as soon as there is a leader.
        fenced = QuotaCheckedStore(FencedStore(store, NO_TERM), lambda: True)
        work = restart_on_error(
            "kubernetes-deletions", self.part.run_deletion_controllers_while_etcd_full
        )
        run = functools.partial(run_on_primary, work, fenced, is_unneeded)
        return [*tasks, Task("kubernetes-deletions", run)]

    def networks_task(self, store: Store) -> Task:
        """Return the task that stops this server if the cluster gets other networks than it has."""
        confirm = functools.partial(confirm_networks, store, self._networks)
        return Task("kubernetes-networks", confirm)

    def work_on_primary(self, local_store: Store, is_standby: Callable[[], bool]) -> Task:
        """Return the task that runs controllers and scheduler while this server is primary."""
        run = functools.partial(run_on_primary, self.leader_work, local_store, is_standby)
        return Task("kubernetes-leader", run)

    async def open(self, metrics: PortMetrics) -> None:
        """Serve the API, and write the owner's kubeconfig. Raises `OSError`."""
        bound = await self._listener.start()
        metrics.add("kubernetes", self._listener)
        self._port = bound.port
        # A crash leaves Helm's token behind. No new Helm runs before the address is published.
        shutil.rmtree(self._helm_directory, ignore_errors=True)
        _warn_if_pods_lack_ipv6(self._current_host, self._networks)
        self._publish_addresses(self._current_host)
        self.certificates.write_kubeconfig(str(Address(self._address.host, bound.port).reachable))
        file = self.files.kubeconfig
        _log.info("the Kubernetes API is ready", address=str(bound), kubeconfig=str(file))
        if self._node.settings.orchestrator.agent_enabled:
            running = run_agent(file, self._directory / "agent", self._node.settings.node.public_ip)
            self._agent = asyncio.create_task(running, name="agent")

    async def drain(self, timeout_s: float) -> None:
        """Stop the agent, finish running requests, then close the listener."""
        if self._agent is not None:
            self._agent.cancel()
            await asyncio.wait([self._agent])
        self._drain.begin()
        await self._listener.stop(timeout_s)
        self._peer_files.close()


def _control_plane_options(
    settings: Settings, data_directory: Path, helm_directory: Path
) -> ControlPlaneOptions:
    return ControlPlaneOptions(
        terminal_pods_max=settings.orchestrator.terminal_pods_max,
        has_volume_snapshots=True,
        reserved=reserved_addresses_of_server(settings).fields,
        virtual_addresses=VirtualAddressConfig(
            settings.orchestrator.virtual_address, settings.orchestrator.load_balancer_pool
        ),
        monitoring_directory=data_directory / "monitoring",
        charts=ChartOptions(
            directory=helm_directory,
            allowed_networks=settings.orchestrator.chart_allowed_networks,
            use_proxy=settings.orchestrator.chart_use_proxy,
        ),
    )


def _listen_address(configured: Address, advertised_host: str) -> Address:
    """Extend "all interfaces" to IPv6 if that is how other machines reach this one."""
    if configured.host == ALL_INTERFACES and ip_family_of(advertised_host) == IPV6:
        return Address("::", configured.port)
    return configured


def _warn_if_pods_lack_ipv6(host: str, networks: ClusterNetworks) -> None:
    is_ipv6_host = ip_family_of(host) == IPV6 and not Address(host, 0).is_loopback
    has_ipv4_route = bool(first_of_family(default_route_sources(), IPV4))
    if is_ipv6_host and not has_ipv4_route and IPV6 not in networks.families:
        _log.warning(
            "the cluster has only IPv4, but this machine's network is IPv6: pods reach nothing "
            "outside of the cluster, and nodes serve no node ports",
            hint="a new cluster can have IPv6 in orchestrator.pod_network and service_network",
        )


def _configured_hosts(settings: Settings) -> list[str]:
    """Return the hosts that the settings add to the serving certificate."""
    hosts = [*settings.orchestrator.certificate_names, *settings.node.public_ips]
    hosts += filter(None, [settings.orchestrator.virtual_address])
    if settings.security.issue_certificates:
        mapped = (settings.node, settings.api.rest, settings.api.grpc)
        addresses = filter(None, (section.advertise_address for section in mapped))
        hosts += [parse_address(address).host for address in addresses]
    return hosts


def restart_on_error(name: str, work: Work) -> Work:
    """Wrap a leader-only task so that it restarts after an error, within the same term."""

    async def run(store: Store) -> None:
        await run_supervised(Task(name, lambda: work(store)))

    return run


def _read_mube_nodes() -> NodeHeartbeatConfig | None:
    """Read the nodes of Mube's file, and warn that its routes are open. Raises `Invalid`."""
    if (config := read_node_heartbeat_config(os.environ)) is not None:
        _log.warning(
            "without access control, every client can list Mube's nodes and send their heartbeats",
            hint="see `decube manual mube`",
        )
    return config


async def run_on_primary(work: Work, local_store: Store, is_standby: Callable[[], bool]) -> None:
    """Run work with the server's own store, whenever the server is not a standby."""
    clock = SystemClock()
    while True:
        while is_standby():
            await clock.sleep(_ROLE_POLL_S)
        running = asyncio.ensure_future(work(local_store))
        try:
            while not is_standby() and not running.done():
                await asyncio.wait((running,), timeout=_ROLE_POLL_S)
        finally:
            await cancel_and_wait(running)


class EtcdHealth:
    """The NOSPACE alarm of an external etcd. `run` polls it, so health checks never wait."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._is_full = False

    def stopped(self) -> str:
        """Return "": a restart of this server does not help an etcd that is down."""
        return ""

    def alarm(self) -> str:
        """Return the name of the active etcd alarm, such as `NOSPACE`, or ""."""
        return "NOSPACE" if self._is_full else ""

    async def run(self) -> None:
        """Poll etcd's alarms until cancelled."""
        while True:
            with suppress(DecubeError):
                self._is_full = (await self._store.status()).is_full
            await self._clock.sleep(_ALARM_POLL_S)
