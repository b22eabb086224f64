"""The REST and gRPC APIs on a store in memory, listening on loopback."""

from __future__ import annotations

from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, cast

import httpx2
from prometheus_client import CollectorRegistry
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX

from decube.access.control import AccessControl
from decube.access.web_sessions import WebSessions
from decube.api.access_control.part import AccessPart
from decube.api.keys.part import KeysPart
from decube.api.leases.part import LeasesPart
from decube.api.pods.part import PodsPart
from decube.api.problems.part import ProblemsPart
from decube.api.replication.part import ReplicationPart
from decube.config.sections.access import AccessSettings
from decube.config.sections.snapshot import SnapshotSettings
from decube.daemon.api.part import NodePart
from decube.daemon.maintenance.part import MaintenancePart
from decube.etcd_clusters.known_clusters import ClusterStatusCache
from decube.etcd_clusters.part import EtcdClustersPart
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.kit.net.addresses import Address
from decube.objects.codec import UnreadableRows
from decube.serving.grpc.dependencies import GrpcDependencies, GrpcOptions
from decube.serving.grpc.server import GrpcServer
from decube.serving.node_info import NodeInfo
from decube.serving.rest.dependencies import RestDependencies, RestOptions
from decube.serving.rest.server import RestServer
from decube.snapshots.dependencies import ServerRole
from decube.snapshots.part import SnapshotsPart
from decube.web.live import LiveUpdates
from decube.web.part import WebPart

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.access.audit.log import AuditLog
    from decube.serving.part import Part
    from decube.store.embedded import EmbeddedStore
    from decube.store.protocol import MaintainedStore, Store

ANY_PORT = Address("127.0.0.1", 0)


class StaticNode:
    """A server with constant facts."""

    def __init__(self, info: NodeInfo) -> None:
        self.info = info

    def node_info(self) -> NodeInfo:
        return self.info

    def stopped(self) -> str:
        return ""

    def degraded(self) -> str:
        return ""

    def alarm(self) -> str:
        return ""


NODE = StaticNode(
    NodeInfo(
        node_id="node-1",
        version="0.1.0",
        is_leader=True,
        leader_addr="127.0.0.1:2379",
        address="127.0.0.1:8080",
    )
)


def _sessions() -> WebSessions:
    return WebSessions(SystemClock(), RandomIds())


def _no_audit_log() -> AuditLog:
    raise NotImplementedError


@dataclass(frozen=True)
class RestApi:
    """A REST server and its client."""

    server: RestServer
    client: httpx2.AsyncClient
    store: EmbeddedStore
    metrics: CollectorRegistry

    @property
    def address(self) -> Address:
        return self.server.address


@asynccontextmanager
async def parts_over(
    store: Store, metrics: CollectorRegistry, sessions: WebSessions | None = None
) -> AsyncIterator[tuple[Part, ...]]:
    """Create all parts for a store, with a directory for its snapshots."""
    with TemporaryDirectory(prefix="decube-snapshots-") as directory:
        unreadable = UnreadableRows(metrics)
        role = ServerRole(restore=getattr(store, "restore", None))
        control = AccessControl(store, store, unreadable, AccessSettings(), _no_audit_log)
        snapshots = SnapshotsPart(store, SnapshotSettings(), Path(directory), metrics, role)
        try:
            yield (
                NodePart(NODE, metrics),
                PodsPart(store, unreadable),
                LeasesPart(store, unreadable),
                KeysPart(store, control),
                MaintenancePart(cast("MaintainedStore", store), {}, metrics),
                snapshots,
                ReplicationPart(store, None, NODE, metrics),
                AccessPart(store, unreadable, control, "embedded"),
                EtcdClustersPart(ClusterStatusCache(None, (), SystemClock())),
                ProblemsPart((), (), control),
                WebPart(
                    LiveUpdates(store, NODE, metrics, SystemClock()),
                    sessions or _sessions(),
                    control,
                ),
            )
        finally:
            await control.close()
            await snapshots.close()


@asynccontextmanager
async def rest_api(options: RestOptions | None = None) -> AsyncIterator[RestApi]:
    """Serve REST with a new store."""
    async with embedded() as store, rest_server(store, options) as (server, metrics):
        base = f"http://{server.address}"
        async with httpx2.AsyncClient(base_url=base, timeout=WAIT_S_MAX) as client:
            yield RestApi(server, client, store, metrics)


@asynccontextmanager
async def rest_server(
    store: Store, options: RestOptions | None = None, sessions: WebSessions | None = None
) -> AsyncIterator[tuple[RestServer, CollectorRegistry]]:
    """Serve REST with a given store."""
    metrics, sessions = CollectorRegistry(), sessions or _sessions()
    async with parts_over(store, metrics, sessions) as parts:
        server = RestServer(
            RestDependencies(
                parts=parts,
                version=NODE.info.version,
                options=options or RestOptions(listen=ANY_PORT),
                metrics=metrics,
                web_sessions=sessions,
            )
        )
        await server.start()
        try:
            yield server, metrics
        finally:
            await server.stop(timeout_s=2.0)


@asynccontextmanager
async def grpc_server(
    store: Store, options: GrpcOptions | None = None
) -> AsyncIterator[GrpcServer]:
    """Serve gRPC with a given store."""
    async with parts_over(store, CollectorRegistry()) as parts:
        server = GrpcServer(
            GrpcDependencies(
                parts=parts,
                node=NODE,
                options=options or GrpcOptions(listen=ANY_PORT),
            )
        )
        await server.start()
        try:
            yield server
        finally:
            await server.stop(timeout_s=2.0)
