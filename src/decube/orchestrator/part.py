"""Wires the orchestrator into a server: the API server, the registry and the controllers."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import cache, partial
from importlib import import_module
from typing import TYPE_CHECKING, Final, cast

from decube.apiserver.aggregation.aggregator import Aggregator
from decube.apiserver.app import KubernetesApi
from decube.apiserver.audit import Auditor
from decube.apiserver.health import ApiServerReadinessTracker, ControlPlaneHealthReporter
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
from decube.controllers.api_server import new_api_server_controllers
from decube.controllers.config import ControllerConfig
from decube.controllers.node_lifecycle.health import NODE_MONITOR_GRACE_S
from decube.controllers.runtime.runner import controller_task_factories
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.kit.tasks import cancel_and_wait
from decube.kube.usage.reports import ResourceUsageCache
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks
from decube.model.reserved_addresses import ReservedAddressFields, ReservedAddressSet
from decube.model.virtual_addresses import pool_addresses
from decube.orchestrator.api_servers import PeerApiServerTracker
from decube.orchestrator.bootstrap import bootstrap_cluster, create_system_objects
from decube.orchestrator.charts.activation import run_charts_while_enabled
from decube.orchestrator.charts.config import ChartConfig
from decube.orchestrator.migrations.runner import complete_migrations, try_migrating_objects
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
from decube.scheduler.start import preload_scheduler, run_scheduler_once_node_or_pod_exists
from decube.serving.part import Part, Task
from decube.serving.problem_source import PerUserProblemSource

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from decube.access.control import AlwaysOnGuard
    from decube.apiserver.handlers.machine_join import MachineRegistrar
    from decube.apiserver.identity.cluster import ClusterIdentity
    from decube.apiserver.plans.handler import PlanHandler
    from decube.controllers.runtime.controller import AnyController
    from decube.kit.crypto.encryption import Encryption
    from decube.kube.kinds import ResourceKind
    from decube.model.job_resources import JobResources
    from decube.model.namespace_content import NamespaceContent
    from decube.orchestrator.node_registry.configuration import NodeHeartbeatConfig
    from decube.reconcile.supervisor import ControllerStatus
    from decube.registry.quotas.enforcer import QuotaEnforcer
    from decube.serving.node_info import NodeInfoSource
    from decube.serving.rest.asgi import ASGIApp
    from decube.serving.rest.routing import RestRoutes, RestStreams
    from decube.serving.rest.streams import Drain
    from decube.store.protocol import Store

_PUBLISHERS_OF_KEYS: Final = frozenset(
    {
        "cluster-authentication-trust-controller",
        "ingress-certificate-controller",
        "ingress-route-controller",
        "root-ca-certificate-publisher-controller",
        "serviceaccount-token-controller",
    }
)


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
        self._pod_tunnel = pod_tunnel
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
        encrypted = EncryptingStore(store, self._encryption)
        self._leases = NodeLeaseStore(encrypted, self._clock, lambda: self._is_leading)
        self._watch_caches = WatchCacheManager(self._leases)
        self._supervisor = Supervisor(self._clock)
        # Only one set of controllers runs at a time: they share the cache of relations.
        self._controllers_lock = asyncio.Lock()
        self.health = ControlPlaneHealthReporter(self._watch_caches, self._supervisor)
        links = self.agents = AgentConnectionBroker(RandomIds())
        self._listers = ObjectLister(
            self._leases, self._watch_caches, self._clock, AgentTunnelDialer(links)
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
        router = self._new_api_router(store, guard, links, registrar)
        self._revision_times = router.history.revision_times
        self._diagnosis = router.diagnosis
        self._serve_jobs, self.serve_images = router.serve_jobs, router.serve_images
        self.serve_backups, self.serve_machine_plans = router.serve_backups, router.serve_plans
        self.api = KubernetesApi(router, Auditor(guard), drain)
        self.flat_pods = RestApiPodWriter(router.access, registry, self._watch_caches)
        self.role_store = QuotaEnforcingRoleStore(store, registry.quotas)
        self._renewals = LeaseRenewalForwarder(store, self._leases, self.servers, self._clock)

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

    def _new_api_router(
        self,
        store: Store,
        guard: AlwaysOnGuard,
        links: AgentConnectionBroker,
        registrar: MachineRegistrar | None,
    ) -> Router:
        router = Router(
            self._leases,
            self._registry,
            self._watch_caches,
            listers=self._listers,
            guard=guard,
            clock=self._clock,
            token_key=self._token_key,
            certificates=NodeCertificateSigner(self._identity, self.ledger.has_seen),
            usage=self._usage,
            addresses=self._addresses,
            links=links,
            readiness=self._readiness,
            aggregator=self._aggregator,
            drain=self._drain,
            registrar=registrar,
            is_store_remote=self._is_store_remote,
        )
        router.monitoring_directory = self._options.monitoring_directory
        router.access.ledger = self.ledger
        router.change_plans = cache(lambda: self._new_plan_handler(router))
        if self._options.virtual_addresses:
            claims = router.serve_virtual_addresses(store, self._options.virtual_addresses)
            self._optional_tasks.append(Task("kubernetes-virtual-addresses", claims.watch_claims))
        return router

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
        """Add the public paths of the Kubernetes port: ACME challenges and the Ingress CA."""
        return WellKnownPaths(api, self._watch_caches, IngressIdentity(self._identity))

    def _web_urls(self) -> list[str] | None:
        if not self._guard.is_access_controlled:
            return None
        return [info.address for info in self.servers.cached_running_servers() if info.address]

    @property
    def listers(self) -> ObjectLister:
        """The objects in the watch caches."""
        return self._listers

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

        mounts = {"/kubernetes": cast("ASGIApp", self.api)}
        if self._node_heartbeat_config is None:
            return RestRoutes(mounts=mounts)
        # Most servers do not need this module.
        from decube.orchestrator.node_registry.rest import LegacyNodeHeartbeatRoutes  # noqa: PLC0415

        return RestRoutes(
            LegacyNodeHeartbeatRoutes(self._node_heartbeat_config, self._registry, self._clock),
            mounts=mounts,
        )

    def problem_sources(self) -> Sequence[PerUserProblemSource]:
        """Return the provider that lists unhealthy Kubernetes objects in `GET /api/v1/problems`."""
        source = PerUserProblemSource(
            name="kubernetes",
            find=self._diagnosis.list_problems,
            policy_version=lambda: self._guard.policy_version,
        )
        return (source,)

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
                await self._bootstrap_and_run_controllers(registry, store)
            finally:
                self._is_leading = False

    async def run_deletion_controllers_while_etcd_full(self, store: Store) -> None:
        """Run only the controllers that complete deletions, until cancelled.

        When etcd is out of space, no leader can be elected, but deletions must still free space.
        """
        async with self._controllers_lock:
            await self._watch_caches.definitions.cache.wait_until_loaded()
            needed = [
                controller
                for controller in self._new_controllers()
                if controller.runs_on_full_store
            ]
            await self._supervisor.run(
                controller_task_factories(
                    needed,
                    self._new_registry_for_controllers(store),
                    self._watch_caches,
                    self._clock,
                )
            )

    def _new_controllers(self) -> list[AnyController]:
        config = ControllerConfig(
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
            networks=self._networks,
            load_balancer_pool=pool_addresses(self._options.virtual_addresses.pool),
            namespace_content=self.namespace_content,
            ingress_identity=IngressIdentity(self._identity),
            web_urls=self._web_urls,
            reserved=self._reserved.current if self._reserved else ReservedAddressSet,
        )
        controllers = new_api_server_controllers(self._watch_caches, config)
        if self._options.controllers:
            from decube.controllers.manager import new_controllers  # noqa: PLC0415 - only the leader

            controllers += (
                controller
                for controller in new_controllers(self._watch_caches, config)
                if self._options.is_controller_enabled(controller.name)
            )
        return controllers

    def _replacement_client_ca(self) -> str:
        """Extension servers cannot tell a forged certificate, so they never trust an old CA."""
        is_rotated = "ca" in self._identity.rotations
        return self._identity.client_ca.certificate.decode() if is_rotated else ""

    async def _run_with_current_keys(
        self, name: str, registry: Registry, status: ControllerStatus
    ) -> None:
        """Run a controller that publishes CAs or tokens, and start it anew when they change."""
        while True:
            seen = self._identity.rotations
            named = [
                controller for controller in self._new_controllers() if controller.name == name
            ]
            run = controller_task_factories(named, registry, self._watch_caches, self._clock)[name]
            running = asyncio.ensure_future(run(status))
            changed = asyncio.ensure_future(self._identity.wait_for_change(seen))
            try:
                await asyncio.wait((running, changed), return_when=asyncio.FIRST_COMPLETED)
                if running.done():
                    return running.result()
            finally:
                await cancel_and_wait(running, changed)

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

    async def _bootstrap_and_run_controllers(self, registry: Registry, store: Store) -> None:
        tunnel, has_dns = self._pod_tunnel, self._options.has_dns
        # Before the controllers, so that readiness implies all system objects exist.
        # The tasks "bootstrap" and "migrations" retry and report a failure.
        with self._readiness.postponed():
            with suppress(Exception):
                await create_system_objects(registry, store, tunnel, has_dns=has_dns)
            record = await try_migrating_objects(registry, store, self._clock)
        # Without the CRDs, the garbage collector could not find owners of custom kinds.
        await self._watch_caches.definitions.cache.wait_until_loaded()
        watch_caches, clock = self._watch_caches, self._clock
        tasks = controller_task_factories(self._new_controllers(), registry, watch_caches, clock)
        for name in tasks.keys() & _PUBLISHERS_OF_KEYS:
            tasks[name] = partial(self._run_with_current_keys, name, registry)
        if self._options.is_controller_enabled(SCHEDULER):
            tasks[SCHEDULER] = partial(
                run_scheduler_once_node_or_pod_exists, registry, watch_caches, clock
            )
        if self._options.charts is not None:
            charts = ChartConfig(
                self._options.charts, self._identity, self._token_key, self.servers
            )
            tasks["helm-chart-controller"] = partial(
                run_charts_while_enabled, charts, registry, watch_caches, clock
            )
        tasks["bootstrap"] = lambda _: bootstrap_cluster(
            registry, store, clock, tunnel, has_dns=has_dns
        )
        tasks["migrations"] = partial(complete_migrations, registry, store, clock, record)
        await self._supervisor.run(tasks)
