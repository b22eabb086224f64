"""Lists the routes below `/decube/v1/` that belong to the API server itself, and loads them."""
# ruff: noqa: PLC0415 - the first request for a route imports its handler

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING

from decube.apiserver.identity.join_tokens import JoinTokenManager
from decube.serving.part import ClusterRoutes

if TYPE_CHECKING:
    from pathlib import Path

    from decube.apiserver.deleted_volumes.handler import DeletedVolumeHandler
    from decube.apiserver.handlers.diagnosis import ObjectHealthDiagnosisHandler
    from decube.apiserver.handlers.machine_join import MachineRegistrar
    from decube.apiserver.handlers.retirement import RetirementHandler
    from decube.apiserver.history.revision_times import RevisionTimeEstimator
    from decube.apiserver.identity.signers import NodeCertificateSigner
    from decube.apiserver.policy_addresses.publisher import NetworkPolicyPeerIpPublisher
    from decube.apiserver.router import Router
    from decube.apiserver.streaming.agent_connections import AgentConnectionBroker
    from decube.apiserver.watch_stream.handler import WatchStreamHandler
    from decube.kit.clock import Clock
    from decube.model.virtual_addresses import VirtualAddressConfig
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.service import Registry
    from decube.serving.rest.streams import Drain
    from decube.store.protocol import Store


@dataclass(frozen=True, kw_only=True)
class BuiltInRoutes:
    """What the handlers need. Without a `registrar`, only nodes can join."""

    router: Router
    store: Store
    registry: Registry
    listers: ObjectLister
    clock: Clock
    drain: Drain
    certificates: NodeCertificateSigner
    links: AgentConnectionBroker
    addresses: NetworkPolicyPeerIpPublisher
    diagnosis: ObjectHealthDiagnosisHandler
    revision_times: RevisionTimeEstimator
    registrar: MachineRegistrar | None = None
    monitoring_directory: Path | None = None
    virtual_addresses: VirtualAddressConfig | None = None

    def declared(self) -> list[ClusterRoutes]:
        """Return the routes for `Router.serve_routes`."""
        authorities = ("authority", "authorities", "kubelet-authority")
        credentials = ("node-tokens", "node-certificates", "kubelet-certificates")
        routes = [
            ClusterRoutes((*authorities, *credentials), self._load_node_join),
            ClusterRoutes(("agents",), self._load_agents),
            ClusterRoutes(("fences",), self._load_fences),
            ClusterRoutes(("networks",), self._load_networks),
            ClusterRoutes(("reserved-addresses",), self._load_reserved_addresses),
            ClusterRoutes(("history",), self._load_history),
            ClusterRoutes(("why",), self._load_why),
            ClusterRoutes(("deleted-volumes",), self._load_deleted_volumes),
            ClusterRoutes(("ingress-certificates",), self._load_ingress_certificates),
        ]
        if (registrar := self.registrar) is not None:
            routes.append(ClusterRoutes(("join",), lambda: self._load_machine_join(registrar)))
            routes.append(ClusterRoutes(("retirements",), lambda: self._load_retirement(registrar)))
        if (directory := self.monitoring_directory) is not None:
            routes.append(ClusterRoutes(("monitoring",), lambda: self._load_monitoring(directory)))
        return routes

    @cached_property
    def _join_tokens(self) -> JoinTokenManager:
        return JoinTokenManager(self.registry, self.listers, self.clock, self.certificates)

    def _load_node_join(self) -> object:
        from decube.apiserver.handlers.node_join import NodeJoinHandler

        return NodeJoinHandler(
            self.router.access,
            self.certificates,
            self._join_tokens,
            self.listers,
            self.clock,
            networks=self.registry.networks,
            registrar=self.registrar,
        )

    def _load_machine_join(self, registrar: MachineRegistrar) -> object:
        from decube.apiserver.handlers.machine_join import MachineJoinHandler

        retirements = self._load_retirement(registrar)
        return MachineJoinHandler(self._join_tokens, self.listers, registrar, retirements)

    def _load_retirement(self, registrar: MachineRegistrar) -> RetirementHandler:
        from decube.apiserver.handlers.retirement import RetirementHandler

        return RetirementHandler(self._join_tokens, self.registry, self.listers, registrar.remover)

    def _load_agents(self) -> object:
        from decube.apiserver.agent_routes import AgentRoutes

        return AgentRoutes(self.links, self.addresses, self._load_watch_streams)

    def _load_watch_streams(self) -> WatchStreamHandler:
        from decube.apiserver.watch_stream.handler import WatchStreamHandler

        router = self.router
        return WatchStreamHandler(router.watch_caches, router.reads, router.access, self.drain)

    def _load_fences(self) -> object:
        from decube.apiserver.handlers.fences import FenceHandler

        return FenceHandler(self.store, self.listers)

    def _load_networks(self) -> object:
        from decube.apiserver.handlers.reserved_addresses import NetworkRoutes

        return NetworkRoutes(self.registry.networks)

    def _load_reserved_addresses(self) -> object:
        from decube.apiserver.handlers.reserved_addresses import ReservedAddressHandler

        return ReservedAddressHandler(self.registry.reserved, self.virtual_addresses)

    def _load_history(self) -> object:
        from decube.apiserver.deleted_volumes.claim_restorer import ClaimRestorer
        from decube.apiserver.handlers.history import ObjectChangeHistoryHandler

        return ObjectChangeHistoryHandler(
            self.store,
            self.registry,
            self.router.watch_caches,
            listers=self.listers,
            access=self.router.access,
            writes=self.router.writes,
            write_options=self.router.build_write_options,
            revision_times=self.revision_times,
            claims=ClaimRestorer(self.listers, self._load_deleted_volumes()),
        )

    def _load_why(self) -> object:
        from decube.apiserver.handlers.why import WhyRoutes

        return WhyRoutes(self.diagnosis, self.router.watch_caches.catalogue, self.router.access)

    def _load_deleted_volumes(self) -> DeletedVolumeHandler:
        from decube.apiserver.deleted_volumes.handler import DeletedVolumeHandler

        return DeletedVolumeHandler(self.links, self.listers, self.registry, self.clock)

    def _load_ingress_certificates(self) -> object:
        from decube.apiserver.handlers.ingress_certificates import IngressCertificateRoutes

        return IngressCertificateRoutes(self.listers)

    def _load_monitoring(self, directory: Path) -> object:
        from decube.apiserver.monitoring.handler import MonitoringHandler

        catalogue = self.router.watch_caches.catalogue
        return MonitoringHandler(directory, self.router.access, self.listers, catalogue, self.clock)
