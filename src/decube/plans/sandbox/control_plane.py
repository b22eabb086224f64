"""Wires the real registry, controllers and scheduler to a sandbox's store and clock."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from decube.access.authorization.authorizer import Authorizer
from decube.apiserver.aggregation.aggregator import Aggregator
from decube.apiserver.auth.access_control import ApiServerAccessControl
from decube.apiserver.auth.escalation import RbacEscalationChecker
from decube.apiserver.auth.node_authorizer import NodeAuthorizer
from decube.apiserver.diagnosis.evaluator import ObjectDiagnoser
from decube.apiserver.identity.account_tokens import ServiceAccountAuthenticator
from decube.apiserver.identity.cluster import ClusterIdentity
from decube.apiserver.identity.ingress import IngressIdentity
from decube.apiserver.identity.revocations import TokenRevocationCache
from decube.apiserver.identity.signers import UserCertificateSigner
from decube.apiserver.identity.token_key import derive_token_signing_key
from decube.controllers.config import ControllerConfig
from decube.controllers.custom_resource_definition import CustomResourceDefinitionController
from decube.controllers.manager import new_controllers
from decube.controllers.node_lifecycle.health import NODE_MONITOR_GRACE_S
from decube.controllers.runtime.runner import run_controller
from decube.controllers.volume_snapshots.clones import CloneProvisionerController
from decube.controllers.volume_snapshots.kinds import served_snapshot_kinds
from decube.kit.ids import RandomIds
from decube.kube import kinds
from decube.kube.service_accounts import TOKEN_SECRET_TYPE
from decube.kube.usage.reports import ResourceUsageCache
from decube.kube.volume_snapshots.definitions import snapshot_definitions
from decube.kube.volume_snapshots.messages import ListSnapshots, NodeSnapshot, Owner, Request
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks
from decube.model.reserved_addresses import ReservedAddressSet
from decube.objects.codec import UnreadableRows
from decube.orchestrator.options import SCHEDULER, ControlPlaneOptions
from decube.plans.sandbox.memory_store import MemoryStore
from decube.plans.sandbox.subjects import Unknowns, new_subject
from decube.plans.sandbox.virtual_time import VirtualClock
from decube.registry.cache.listers import ObjectLister
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.reserved_addresses import ReservedAddressLister
from decube.registry.service import Registry
from decube.registry.storage.node_leases import NodeLeaseStore
from decube.registry.storage.rows import decode_stored_object
from decube.registry.webhooks.conversion import CustomResourceConverter
from decube.scheduler.scheduler import run_scheduler_with_restarts
from decube.scheduler.simulation import SimulationLoader

if TYPE_CHECKING:
    from collections.abc import Coroutine, Iterator
    from datetime import datetime

    from decube.access.control import AlwaysOnGuard
    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.plans.types import PlanRequest
    from decube.registry.admission.plugin_names import DisabledPlugins
    from decube.registry.webhooks.connection_pool import WebhookConnectionPool
    from decube.store.protocol import Store

_OMITTED_CONTROLLERS: Final = frozenset(
    {
        "addon-upgrade-controller",
        "certificatesigningrequest-signing-controller",
        "ingress-certificate-controller",
        "ingress-password-controller",
        "ingress-route-controller",
        "serviceaccount-token-controller",
        "storage-version-migrator-controller",
    }
)
"""They need the cluster's keys or outside services, or only rewrite objects."""
_OWN_CONTROLLERS: Final = frozenset({"node-ipam-controller", "service-lb-controller"})
"""Another Kubernetes does their work in its own way."""
_STALENESS_S_MAX: Final = 24 * 3600


class ControlPlane:
    """A control plane without ports, keys or other parts. Create it in its running loop."""

    def __init__(self, store: MemoryStore, request: PlanRequest, start: datetime) -> None:
        self.store, self.settings, self.unknowns = store, request.settings, Unknowns()
        self.identity = request.user
        self.lost_nodes: dict[str, float] = {}
        """When each lost node sent its last heartbeat."""
        self.fence_ends_s: dict[tuple[str, str], float] = {}
        """By namespace and singleton: when its pod on a lost node is certainly cut off."""
        self._start, self._calls_webhooks = start, request.calls_webhooks
        self._tasks: list[asyncio.Task[Any]] = []
        self.clock = clock = VirtualClock(asyncio.get_running_loop(), start)
        self.keys = _HeartbeatStore(cast("Store", store), clock, self.lost_nodes)
        definitions = () if self.settings.is_foreign else snapshot_definitions()
        self.caches = caches = WatchCacheManager(self.keys, definitions)
        listers = self._listers = ObjectLister(self.keys, caches, clock)
        listers.may_call_webhook = self._may_call_webhook
        if not request.calls_webhooks or self.settings.is_foreign:
            listers.converter = _RelabellingConverter(listers.webhook_connections, self.unknowns)
        self._networks = ClusterNetworks(
            self.settings.pod_network or DEFAULT_NETWORKS.pod_network,
            self.settings.service_network or DEFAULT_NETWORKS.service_network,
            self.settings.cluster_domain or DEFAULT_NETWORKS.cluster_domain,
        )
        own = self.settings.reserved
        reserved = ReservedAddressLister(caches, self._networks, lambda: (own,)) if own else None
        self._reserved = reserved.current if reserved else ReservedAddressSet
        self.authorizer = Authorizer(
            self.keys, UnreadableRows(), staleness_s_max=_STALENESS_S_MAX, clock=clock
        )
        # Nothing is authenticated or audited here, and an authorizer has a guard's other methods.
        guard = cast("AlwaysOnGuard", self.authorizer)
        self.registry = Registry(
            self.keys,
            clock,
            RandomIds(),
            self.keys,
            listers,
            networks=self._networks,
            disabled_plugins=cast("DisabledPlugins", frozenset(self.settings.disabled_plugins)),
            guard=guard,
            reserved=reserved,
        )
        self._token_key = derive_token_signing_key(RandomIds().token())
        revocations = TokenRevocationCache(self.keys, clock)
        accounts = ServiceAccountAuthenticator(self._token_key, listers, revocations, clock)
        self.access = ApiServerAccessControl(guard, accounts, NodeAuthorizer(caches))
        self.escalation = RbacEscalationChecker(guard, self.registry, listers)
        self.diagnoser = ObjectDiagnoser(
            caches,
            clock,
            self._reserved,
            knows_keys_of=self.knows_keys_of,
            unread=self.settings.unread,
        )
        self.start_task(caches.run(), "watch-caches")

    def start_task(self, work: Coroutine[Any, Any, object], name: str) -> None:
        """Run a task in the background. `raise_if_task_failed` reports its error."""
        self._tasks.append(asyncio.create_task(work, name=name))

    def raise_if_task_failed(self) -> None:
        """Raise the error of a task: without one of its controllers, a plan would be wrong."""
        for task in self._tasks:
            if task.done():
                task.result()

    async def start_controllers(self) -> None:
        """Start authorization, the controllers and the scheduler."""
        caches, registry = self.caches, self.registry
        options = ControlPlaneOptions(controllers=self.settings.controllers)
        omitted = _OMITTED_CONTROLLERS | (_OWN_CONTROLLERS if self.settings.is_foreign else set())
        controllers = [
            controller
            for controller in new_controllers(caches, self._new_controller_config(options))
            if controller.name not in omitted and options.is_controller_enabled(controller.name)
        ]
        if not self.settings.is_foreign and (served := served_snapshot_kinds(caches.catalogue)):
            controllers.append(CloneProvisionerController(served, _ask_willing_node))
        # Otherwise a plan would depend on the minute in which it is made.
        fixed_date = VirtualClock(asyncio.get_running_loop(), self._start, is_date_fixed=True)
        self.start_task(self.authorizer.run(), "authorization")
        self.start_task(caches.owner_graph.run(), "owner-graph")
        definitions = CustomResourceDefinitionController(
            caches.owner_graph, caches.definitions.built_in
        )
        for controller in (*controllers, definitions):
            clock = fixed_date if controller.name == "cronjob-controller" else self.clock
            self.start_task(run_controller(controller, registry, caches, clock), controller.name)
            await asyncio.sleep(0.001)  # The names of its Events count up from its start time.
        if options.is_controller_enabled(SCHEDULER):
            self.start_task(run_scheduler_with_restarts(registry, caches, self.clock), SCHEDULER)

    def get[ObjectT = Any](
        self, kind: ResourceKind[ObjectT], namespace: str, name: str
    ) -> ObjectT | None:
        """Return an object as it is stored now."""
        row = self.store.get(kind.key(namespace, name))
        return decode_stored_object(kind, row.value, row.mod_revision) if row else None

    def knows_keys_of(self, secret: Object) -> bool:
        """Return False for a Secret of another Kubernetes, or one that a token would fill."""
        if secret.get("type") == TOKEN_SECRET_TYPE:
            return "token" in (secret.get("data") or {})
        return bool(secret.get("data")) or not self.settings.is_foreign

    def objects[ObjectT = Any](self, kind: ResourceKind[ObjectT]) -> Iterator[ObjectT]:
        """Return all objects of a built-in kind."""
        rows = self.store.rows_under(kind.key_prefix.encode())
        return (msgspec.json.decode(row.value) for row in rows)

    def _new_controller_config(self, options: ControlPlaneOptions) -> ControllerConfig:
        identity = ClusterIdentity(RandomIds().token())
        # Its caches are empty, so that no controller waits for an extension server.
        no_objects = WatchCacheManager(cast("Store", MemoryStore()))
        self.start_task(no_objects.run(), "no-api-services")
        published = self.get(kinds.CONFIG_MAPS, "kube-system", "kube-root-ca.crt") or {}
        return ControllerConfig(
            ca_certificate=published.get("data", {}).get("ca.crt", "unknown"),
            token_key=self._token_key,
            user_certificates=UserCertificateSigner(lambda: identity.client_ca.signer()),  # noqa: PLW0108
            api_servers=tuple,
            usage=ResourceUsageCache(self.clock),
            aggregator=Aggregator(no_objects, self._listers, identity, self.clock),
            terminal_pods_max=options.terminal_pods_max,
            node_grace_s=self.settings.node_grace_s or NODE_MONITOR_GRACE_S,
            simulate_scheduler=SimulationLoader(self.caches, self.clock).load,
            networks=self._networks,
            reserved=self._reserved,
            load_balancer_pool=self.settings.load_balancer_pool,
            ingress_identity=IngressIdentity(identity),
        )

    def _may_call_webhook(self, kind: ResourceKind, name: str, is_safe: bool) -> bool:  # noqa: FBT001
        if not self._calls_webhooks:
            why = "that was not requested"
        elif not is_safe:
            why = "it has side effects"
        elif self.settings.is_foreign and self._runs_in_cluster(kind, name):
            why = "only the cluster reaches its Service"  # Here, others may have its pods' IPs.
        else:
            return True
        message = f"may change or reject objects, but was not called, because {why}"
        self.unknowns.add(new_subject(kind, "", name), "WebhookNotCalled", message)
        return False

    def _runs_in_cluster(self, kind: ResourceKind, name: str) -> bool:
        webhooks = (self.get(kind, "", name) or {}).get("webhooks") or ()
        return any(webhook["clientConfig"].get("service") for webhook in webhooks)


class _HeartbeatStore(NodeLeaseStore):
    """Says that each node has just renewed its Lease, unless it is lost. That needs no writes."""

    def __init__(self, store: Store, clock: Clock, lost_nodes: dict[str, float]) -> None:
        super().__init__(store, clock, lambda: True)
        self._lost_nodes = lost_nodes

    def last_node_heartbeat_time_s(self, node: str) -> float:
        return self._lost_nodes.get(node) or self._clock.monotonic_s()


class _RelabellingConverter(CustomResourceConverter):
    """Changes only the `apiVersion` of custom resources, instead of calling their webhook."""

    def __init__(self, pool: WebhookConnectionPool, unknowns: Unknowns) -> None:
        super().__init__(pool)
        self._unknowns = unknowns

    async def convert(
        self,
        kind: ResourceKind,
        items: list[Object],
        api_version: str,
        *,
        is_raw: bool = False,  # noqa: ARG002
    ) -> list[Object]:
        if any(item["apiVersion"] != api_version for item in items):
            subject = new_subject(kinds.CUSTOM_RESOURCE_DEFINITIONS, "", kind.group_resource)
            self._unknowns.add(subject, "WebhookNotCalled", "has a conversion that was not called")
        return [{**item, "apiVersion": api_version} for item in items]


async def _ask_willing_node(_: str, request: Request) -> list[NodeSnapshot]:
    """Stand in for an agent that has each snapshot, and makes each clone."""
    if not isinstance(request, ListSnapshots):
        return []
    return [NodeSnapshot(request.name or "", Owner("", "", ""), 0, is_sized=False, created_ns=0)]
