"""Wires the orchestrator into a server: the API server, the registry and the controllers."""

from __future__ import annotations

import asyncio
from functools import cached_property
from importlib import import_module
from typing import TYPE_CHECKING, cast

from decube.access.permissions import Permission
from decube.apiserver.aggregation.aggregator import Aggregator
from decube.apiserver.app import KubernetesApi
from decube.apiserver.audit import Auditor
from decube.apiserver.built_in_routes import BuiltInRoutes
from decube.apiserver.handlers.diagnosis import ObjectHealthDiagnosisHandler
from decube.apiserver.health import ApiServerReadinessTracker, ControlPlaneHealthReporter
from decube.apiserver.history.revision_times import RevisionTimeEstimator
from decube.apiserver.identity.ingress import IngressIdentity
from decube.apiserver.identity.ledger import CredentialLedger
from decube.apiserver.identity.revocations import TokenRevocationCache
from decube.apiserver.identity.signers import NodeCertificateSigner, UserCertificateSigner
from decube.apiserver.identity.token_key import derive_token_signing_key
from decube.apiserver.policy_addresses.publisher import NetworkPolicyPeerIpPublisher
from decube.apiserver.rest_api_pod_writer import RestApiPodWriter
from decube.apiserver.router import Router
from decube.apiserver.streaming.agent_connections import AgentConnectionBroker
from decube.apiserver.streaming.tunnels import AgentTunnelDialer
from decube.controllers.config import ControllerConfig
from decube.controllers.node_lifecycle.health import NODE_MONITOR_GRACE_S
from decube.kit.clock import SystemClock
from decube.kit.disk_reserve import registered_reclaimer
from decube.kit.ids import RandomIds
from decube.kube.kinds import NAMESPACES
from decube.kube.node_users import default_node_name
from decube.kube.usage.reports import ResourceUsageCache
from decube.kube.volume_snapshots.definitions import snapshot_definitions
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks
from decube.model.reserved_addresses import ReservedAddressFields, ReservedAddressSet
from decube.model.virtual_addresses import pool_addresses
from decube.orchestrator.api_servers import PeerApiServerTracker
from decube.orchestrator.charts.config import ChartConfig
from decube.orchestrator.leader import ControlPlaneLeader
from decube.orchestrator.object_fields import ObjectFields
from decube.orchestrator.options import DEFAULT_OPTIONS, SCHEDULER, ControlPlaneOptions
from decube.orchestrator.renewal_forwarding import LeaseRenewalForwarder
from decube.orchestrator.run_accounts import RunAccounts
from decube.orchestrator.well_known import WellKnownPaths
from decube.reconcile.supervisor import Supervisor
from decube.registry.cache.listers import ObjectLister
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.quotas.role_store import QuotaEnforcingRoleStore
from decube.registry.reserved_addresses import ReservedAddressLister
from decube.registry.service import Registry
from decube.registry.storage.encryption import EncryptingStore
from decube.registry.storage.node_leases import NodeLeaseStore
from decube.scheduler.start import preload_scheduler
from decube.serving.part import ClusterRoutes, Part, Task
from decube.serving.problem_source import AnyProblemSource, PerUserProblemSource, ProblemSource
lazy from decube.controllers.node_lifecycle.silence_problem import find_silence_problems
lazy from decube.scheduler.simulation import SimulationLoader

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from decube.access.control import AlwaysOnGuard
    from decube.apiserver.handlers.machine_join import MachineRegistrar
    from decube.apiserver.identity.cluster import ClusterIdentity
    from decube.apiserver.plans.handler import PlanHandler
    from decube.kit.crypto.encryption import Encryption
    from decube.kube.kinds import ResourceKind
    from decube.kube.placement.simulation import Simulation
    from decube.model.job_resources import JobResources
    from decube.model.namespace_content import NamespaceContent
    from decube.orchestrator.node_registry.configuration import NodeHeartbeatConfig
    from decube.registry.quotas.enforcer import QuotaEnforcer
    from decube.serving.node_info import NodeInfoSource
    from decube.serving.rest.asgi import ASGIApp
    from decube.serving.rest.routing import RestRoutes, RestStreams
    from decube.serving.rest.streams import Drain
    from decube.store.protocol import Store


class KubernetesControlPlanePart(Part):
    """The Kubernetes control plane. Every server serves the API; the leader runs controllers."""

    def __init__(  # noqa: PLR0913 - one argument per dependency
        self,
        store: Store,
        identity: ClusterIdentity,
        guard: AlwaysOnGuard,
        drain: Drain,
        *,
        encryption: Encryption,
        server: NodeInfoSource | None,
        registrar: MachineRegistrar | None,
        node_heartbeat_config: NodeHeartbeatConfig | None = None,
        node_grace_s: float = NODE_MONITOR_GRACE_S,
        pod_tunnel: str = "",
        networks: ClusterNetworks = DEFAULT_NETWORKS,
        options: ControlPlaneOptions = DEFAULT_OPTIONS,
        is_store_remote: Callable[[], bool] = lambda: False,
    ) -> None:
        """With a `node_heartbeat_config`, also serves the legacy node heartbeat API (Mube).

        A node without a heartbeat for `node_grace_s` is marked as not ready. While etcd is not in
        this process (`is_store_remote`), the watch caches also serve GETs of single objects.
        """
        self.namespace_content: NamespaceContent | None = None
        self.server_hosts: Callable[[], Sequence[str] | None] = lambda: None
        self._node_grace_s = node_grace_s
        self._networks = networks
        self._options = options
        self._is_store_remote = is_store_remote
        self._guard = guard
        self._node_heartbeat_config = node_heartbeat_config
        self._encryption = encryption
        self._identity = identity
        self._clock = SystemClock()
        self._is_leading = False
        self._optional_tasks: list[Task] = []
        self.encrypting_store = encrypted = EncryptingStore(store, self._encryption)
        self._leases = NodeLeaseStore(encrypted, self._clock, lambda: self._is_leading)
        definitions = snapshot_definitions() if options.has_volume_snapshots else ()
        self._watch_caches = WatchCacheManager(self._leases, definitions)
        self._supervisor = Supervisor(self._clock)
        # Only one set of controllers runs at a time: they share the cache of relations.
        self._controllers_lock = asyncio.Lock()
        self.health = ControlPlaneHealthReporter(self._watch_caches, self._supervisor)
        self.agents = AgentConnectionBroker(RandomIds())
        self._listers = ObjectLister(
            self._leases, self._watch_caches, self._clock, AgentTunnelDialer(self.agents)
        )
        self._create_server_and_address_trackers(store)
        registry = self._registry = self._new_registry(self._leases)
        self._create_token_key_and_ledger()
        self._usage = ResourceUsageCache(self._clock)
        self._addresses = NetworkPolicyPeerIpPublisher(self._watch_caches)
        self._readiness = ApiServerReadinessTracker(
            self._watch_caches,
            guard.wait_until_ready,
            self._clock,
            server,
            has_default_account=options.is_controller_enabled("serviceaccount-controller"),
        )
        self._aggregator = Aggregator(self._watch_caches, self._listers, identity, self._clock)
        self._drain = drain
        router = self._new_api_router(guard)
        self._serve_own_routes(router, store, registrar)
        self._serve_jobs, self.serve_routes = router.serve_jobs, router.serve_routes
        self.api = KubernetesApi(router, Auditor(guard), drain)
        self.flat_pods = RestApiPodWriter(router.access, registry, self._watch_caches)
        self.role_store = QuotaEnforcingRoleStore(store, registry.quotas)
        self._renewals = LeaseRenewalForwarder(store, self._leases, self.servers, self._clock)
        self._leader = self._new_leader(pod_tunnel)

    def _new_leader(self, pod_tunnel: str) -> ControlPlaneLeader:
        charts = None
        if self._options.charts is not None:
            charts = ChartConfig(
                self._options.charts, self._identity, self._token_key, self.servers
            )
        return ControlPlaneLeader(
            watch_caches=self._watch_caches,
            supervisor=self._supervisor,
            readiness=self._readiness,
            identity=self._identity,
            clock=self._clock,
            options=self._options,
            pod_tunnel=pod_tunnel,
            charts=charts,
            agents=self.agents,
            new_config=self._new_controller_config,
        )

    def _create_token_key_and_ledger(self) -> None:
        active = self._identity.versions("tokens").active
        self._token_key = self._options.token_key or derive_token_signing_key(active)
        self.follow_token_rotation()
        self.ledger = CredentialLedger(self._identity, self._clock)

    def follow_token_rotation(self) -> None:
        """Sign and verify service account tokens with the keys of the identity's present phase."""
        if "tokens" in self._identity.rotations:
            trusted = self._identity.versions("tokens").trusted
            self._token_key.use([derive_token_signing_key(secret) for secret in trusted])

    @property
    def objects(self) -> tuple[ObjectLister, Registry]:
        """What reads and writes Kubernetes objects as the server itself."""
        return self._listers, self._registry

    def _create_server_and_address_trackers(self, store: Store) -> None:
        own = self._options.reserved
        self.servers = PeerApiServerTracker(
            store, self._clock, lambda: self._is_leading, own or ReservedAddressFields()
        )
        self._reserved: ReservedAddressLister | None = None
        if own is not None:
            of_servers = self.servers.reserved_addresses
            self._reserved = ReservedAddressLister(self._watch_caches, self._networks, of_servers)

    def _new_api_router(self, guard: AlwaysOnGuard) -> Router:
        router = Router(
            self._leases,
            self._registry,
            self._watch_caches,
            listers=self._listers,
            guard=guard,
            clock=self._clock,
            token_key=self._token_key,
            usage=self._usage,
            links=self.agents,
            readiness=self._readiness,
            aggregator=self._aggregator,
            is_store_remote=self._is_store_remote,
        )
        router.access.ledger = self.ledger
        return router

    def _serve_own_routes(
        self, router: Router, store: Store, registrar: MachineRegistrar | None
    ) -> None:
        """Add the routes below `/decube/v1/` that need no other part."""
        registry, clock, virtual = self._registry, self._clock, self._options.virtual_addresses
        self._revision_times = RevisionTimeEstimator(registry.current_store_revision, clock)
        self._diagnosis = ObjectHealthDiagnosisHandler(
            self._watch_caches, router.access, router.denials, clock, registry.reserved
        )
        built_in = BuiltInRoutes(
            router=router,
            store=self._leases,
            registry=registry,
            listers=self._listers,
            clock=clock,
            drain=self._drain,
            certificates=NodeCertificateSigner(self._identity, self.ledger.has_seen),
            links=self.agents,
            addresses=self._addresses,
            diagnosis=self._diagnosis,
            revision_times=self._revision_times,
            registrar=registrar,
            monitoring_directory=self._options.monitoring_directory,
            virtual_addresses=virtual,
        )
        plans = ClusterRoutes(("change-plans",), lambda: self._new_plan_handler(router))
        router.serve_routes((*built_in.declared(), plans))
        if virtual:
            from decube.apiserver.handlers import virtual_addresses  # noqa: PLC0415 - optional

            claims = virtual_addresses.VirtualAddressHandler(store, virtual, clock)
            router.serve_routes((ClusterRoutes(("virtual-addresses",), lambda: claims),))
            self._optional_tasks.append(Task("kubernetes-virtual-addresses", claims.watch_claims))

    async def _offer_deleted_volumes(self) -> None:
        """Let this machine's deleted volumes go before the server lacks space for an operation."""

        async def reclaim(directory: Path, missing_bytes: int) -> bool:
            from decube.apiserver.deleted_volumes import agents  # noqa: PLC0415 - rarely needed

            trashes = agents.NodeTrashes(self.agents, self._listers)
            return await trashes.reclaim(directory, missing_bytes)

        with registered_reclaimer(reclaim):
            await asyncio.Event().wait()

    def _new_plan_handler(self, router: Router) -> PlanHandler:
        from decube.apiserver.plans.handler import PlanHandler  # noqa: PLC0415 - only with plans
        from decube.plans.types import ClusterSettings  # noqa: PLC0415

        settings = ClusterSettings(
            pod_network=self._networks.pod_network,
            service_network=self._networks.service_network,
            cluster_domain=self._networks.cluster_domain,
            node_grace_s=self._node_grace_s,
            controllers=self._options.controllers,
            disabled_plugins=tuple(self._options.disabled_plugins),
            load_balancer_pool=self._options.virtual_addresses.pool,
            reserved=self._options.reserved,
        )

        return PlanHandler(
            self._leases,
            self._watch_caches,
            router.access,
            settings=settings,
            drain=self._drain,
            metrics=router.prometheus.registry,
            clock=self._clock,
        )

    def with_well_known_paths(self, api: ASGIApp) -> ASGIApp:
        """Add the public paths of the Kubernetes API: ACME challenges and the Ingress CA."""
        return WellKnownPaths(api, self._watch_caches, IngressIdentity(self._identity))

    def _web_urls(self) -> list[str] | None:
        if not self._guard.is_access_controlled:
            return None
        return [info.address for info in self.servers.cached_running_servers() if info.address]

    @property
    def listers(self) -> ObjectLister:
        """The objects in the watch caches."""
        return self._listers

    @cached_property
    def _simulations(self) -> SimulationLoader:
        return SimulationLoader(self._watch_caches, self._clock)

    async def simulate_scheduler(self) -> Simulation | None:
        """Return a simulation of the scheduler, or None if the cluster is too large for one."""
        return await self._simulations.load()

    async def find_namespace_uid(self, name: str) -> str:
        """Return the uid of a namespace as the store has it, or "" if there is none."""
        namespace = await self._listers.get_from_store(NAMESPACES, "", name)
        return "" if namespace is None else namespace["metadata"]["uid"]

    def served_kinds(self) -> Sequence[ResourceKind]:
        """Return the built-in and custom kinds."""
        return self._listers.served_kinds()

    def object_fields(self) -> ObjectFields:
        """Return what lists the computed choices of jobs."""
        return ObjectFields(self._listers)

    def connect_jobs(self, content: NamespaceContent, resources: JobResources) -> None:
        """Count and delete the jobs of namespaces, and show jobs and runs in the API."""
        self.namespace_content = content
        self._serve_jobs(resources)

    def run_accounts(self) -> RunAccounts:
        """Return the source of the ServiceAccounts that jobs name."""
        revocations = TokenRevocationCache(self._leases, self._clock)
        return RunAccounts(self._listers, revocations, self.servers, self._identity)

    def add_manifest_applier_task(self, directory: Path, server: str) -> Callable[[], str]:
        """Keep a directory of manifests applied. Return a function that names the failing files."""
        from decube.orchestrator.manifests.directory import ManifestDirectoryApplier  # noqa: PLC0415 - optional

        kinds = self._watch_caches.catalogue
        applier = ManifestDirectoryApplier(directory, server, self._registry, kinds, self._clock)

        async def run() -> None:
            await self._readiness.wait_until_ready()
            await applier.run()

        self._optional_tasks.append(Task("kubernetes-manifests", run))
        return applier.problem_summary

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the REST routes: the Kubernetes API for the web UI, and Mube's node registry.

        Mube is a minimal cluster manager whose agents DeCube supports.
        """
        from decube.serving.rest.routing import RestRoutes  # noqa: PLC0415 - envtest has no REST

        mounts = {"/kubernetes": self.with_well_known_paths(cast("ASGIApp", self.api))}
        if self._node_heartbeat_config is None:
            return RestRoutes(mounts=mounts)
        # Most servers do not need this module.
        from decube.orchestrator.node_registry.rest import LegacyNodeHeartbeatRoutes  # noqa: PLC0415

        return RestRoutes(
            LegacyNodeHeartbeatRoutes(self._node_heartbeat_config, self._registry, self._clock),
            mounts=mounts,
        )

    def problem_sources(self) -> Sequence[AnyProblemSource]:
        """Return the unhealthy Kubernetes objects, and a silence of many nodes."""
        source = PerUserProblemSource(
            name="kubernetes",
            find=self._diagnosis.list_problems,
            policy_version=lambda: self._guard.policy_version,
        )
        silence = ProblemSource(
            name="silent-nodes",
            find=lambda: find_silence_problems(self._watch_caches, self._clock),
            permission=Permission("list", "nodes", group=""),
            needs_roles=True,
        )
        return source, silence

    def background_tasks(self) -> Sequence[Task]:
        """Return the background tasks that every server runs, whether or not it is the leader."""
        return (
            Task("kubernetes-watch-caches", self._watch_caches.run),
            Task("kubernetes-policy-addresses", self._addresses.run),
            Task("kubernetes-readiness", self._readiness.run),
            Task("kubernetes-aggregator", self._run_api_aggregator),
            Task("kubernetes-webhook-connections", self._run_webhook_connection_pool),
            Task("kubernetes-servers", self.servers.run),
            Task("kubernetes-renewal-sender", self._renewals.run_sender),
            Task("kubernetes-renewal-receiver", self._renewals.run_receiver),
            Task("kubernetes-open-streams", self.api.streams.run),
            Task("kubernetes-revision-times", self._revision_times.run),
            Task("kubernetes-deleted-volumes", self._offer_deleted_volumes),
            Task("kubernetes-takeover", self._prepare_takeover),
            *self._optional_tasks,
        )

    async def _prepare_takeover(self) -> None:
        """Load what a new leader needs first, as kube-scheduler does before it is elected."""
        if self._is_store_remote() and self._options.is_controller_enabled(SCHEDULER):
            await preload_scheduler(self._watch_caches)
            await asyncio.to_thread(import_module, "decube.controllers.manager")

    async def _run_api_aggregator(self) -> None:
        with self._drain.calls(self._aggregator.close):
            await self._aggregator.run()

    async def _run_webhook_connection_pool(self) -> None:
        with self._drain.calls(self._listers.webhook_connections.drain):
            await self._listers.webhook_connections.run()

    async def wait_until_ready(self) -> None:
        """Wait until RBAC is loaded and the system objects exist, or until a timeout."""
        await self._readiness.wait_until_ready()

    def startup_problem(self) -> str:
        """Return why the API is not ready yet, or ""."""
        return "" if self._readiness.is_ready else "the Kubernetes API waits for its system objects"

    async def run_controllers_and_scheduler(self, store: Store) -> None:
        """Run the controllers and the scheduler until cancelled.

        All writes go through `store`, which rejects writes once this server loses leadership.
        """
        registry = self._new_registry_for_controllers(store)
        async with self._controllers_lock:
            self._is_leading = True
            try:
                await self._leader.bootstrap_and_run_controllers(registry, store)
            finally:
                self._is_leading = False

    async def run_deletion_controllers_while_etcd_full(self, store: Store) -> None:
        """Run only the controllers that complete deletions, until cancelled.

        When etcd is out of space, no leader can be elected, but deletions must still free space.
        """
        async with self._controllers_lock:
            await self._leader.run_deletion_controllers(self._new_registry_for_controllers(store))

    def _new_controller_config(self) -> ControllerConfig:
        return ControllerConfig(
            ca_certificate=self._identity.ca_bundle,
            client_ca_certificate=self._options.client_ca_pem or self._replacement_client_ca(),
            kubelet_ca_certificate=self._identity.kubelet_ca_bundle,
            token_key=self._token_key,
            user_certificates=UserCertificateSigner(lambda: self._identity.client_ca.signer()),  # noqa: PLW0108
            api_servers=self.servers.all_addresses,
            server_hosts=self.server_hosts,
            usage=self._usage,
            aggregator=self._aggregator,
            terminal_pods_max=self._options.terminal_pods_max,
            node_grace_s=self._node_grace_s,
            is_agent_responding=self.agents.is_agent_responding,
            simulate_scheduler=self.simulate_scheduler,
            host_name=default_node_name(),
            networks=self._networks,
            load_balancer_pool=pool_addresses(self._options.virtual_addresses.pool),
            fence_store=self._leases,
            namespace_content=self.namespace_content,
            ingress_identity=IngressIdentity(self._identity),
            web_urls=self._web_urls,
            reserved=self._reserved.current if self._reserved else ReservedAddressSet,
        )

    def _replacement_client_ca(self) -> str:
        """Extension servers cannot tell a forged certificate, so they never trust an old CA."""
        is_rotated = "ca" in self._identity.rotations
        return self._identity.client_ca.certificate.decode() if is_rotated else ""

    def _new_registry_for_controllers(self, store: Store) -> Registry:
        return self._new_registry(EncryptingStore(store, self._encryption), self._registry.quotas)

    def _new_registry(self, store: Store, quotas: QuotaEnforcer | None = None) -> Registry:
        return Registry(
            store,
            self._clock,
            RandomIds(),
            self._leases,
            self._listers,
            networks=self._networks,
            disabled_plugins=self._options.disabled_plugins,
            guard=self._guard,
            is_store_remote=self._is_store_remote,
            quotas=quotas,
            reserved=self._reserved,
        )
