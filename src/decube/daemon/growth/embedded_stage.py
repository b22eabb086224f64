"""The first server while it has the embedded store: waits until two other servers are up.

It gossips with their managers, which proves that they run, have the peer secret, and can be
reached. So a server that joined but never came up does not start a conversion. The manager's socket
is served here too, for `decube cluster status`, `members` and `remove`.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.config.cluster_paths import SERVER_MANAGER_DIRECTORY
from decube.config.clusters import gossip_address
from decube.daemon.growth.conversion import etcd_problem, prepare_conversion
from decube.daemon.growth.member import cluster_size, peer_address, peer_url, plan_own_member
from decube.daemon.growth.removal import find_server_to_remove, remove_from_list
from decube.etcd_clusters.api.listeners import ManagerListeners, serve
from decube.etcd_clusters.api.routes import ManagerRouter, change_route
from decube.etcd_clusters.peers.gossip import Gossip
from decube.etcd_clusters.peers.machines import GossipView
from decube.etcd_clusters.peers.metadata import MemberMetadata, encode_metadata
from decube.etcd_clusters.types import ChangePlan, ClusterStatus, MachineStatus, ReplaceRequest
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Conflict, DecubeError
from decube.kit.http.server import Request, Response, json_response
from decube.model.joining import MEMBERS_MIN, THIRD_NEEDED

if TYPE_CHECKING:
    from pathlib import Path

    from decube.daemon.backends.backend import Backend
    from decube.daemon.backends.cluster import MemberPlan
    from decube.daemon.growth.registry import ServerRegistry
    from decube.model.joining import Server
    from decube.server_state import NodeState

_POLL_S: Final = 0.5
# Each attempt interrupts the server, so a failure that persists must not repeat often.
_RETRY_DELAYS_S: Final = (0.0, 10.0, 60.0, 600.0)
_READS_OF_CLUSTERS: Final = ("/history", "/snapshots")
_CHANGES_OF_CLUSTERS: Final = (
    *("/pause", "/resume", "/switchover", "/replace"),
    *("/resize", "/upgrade", "/restore", "/snapshots", "/snapshots/remove"),
)
_SYSTEM_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.cluster")


class EmbeddedStage:
    """Decides when the first server converts its store. `waits_for` says why it does not yet."""

    def __init__(
        self,
        registry: ServerRegistry,
        node: NodeState,
        backend: Backend,
        directory: Path,
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self.waits_for = ""
        self._registry = registry
        self._node = node
        self._backend = backend
        self._directory = directory
        self._clock = clock
        registry.remove_server = lambda name, dry_run: self._remove_server(
            ReplaceRequest(member=name, dry_run=dry_run)
        )
        self._started_s = clock.monotonic_s()
        self._machines: GossipView | None = None

    async def run(self) -> None:
        """Return when the other servers are up, and the store can move to etcd."""
        while True:
            try:
                if len(self._registry.servers) > 1 and await self._gossip_until_servers_are_up():
                    _log.info("the other servers are up: this one restarts to move its store")
                    return
                self._report("")
                await self._clock.sleep(_POLL_S)
            except DecubeError as error:
                self._report(f"the cluster cannot grow: {error.message}")
                await self._clock.sleep(_RETRY_DELAYS_S[1])

    async def _gossip_until_servers_are_up(self) -> bool:
        """Return True when they are, and False if all were removed. Raises `DecubeError`."""
        state = self._registry.state
        plan = await asyncio.to_thread(plan_own_member, self._node.settings, state, self._directory)
        member = plan.options.member
        metadata = MemberMetadata(
            name=member.name,
            peer_url=member.peer_url,
            client_url=member.client_url,
            size=plan.options.size,
            phase="starting",
            has_data=True,
            reason=self.waits_for or f"{member.name} looks for the other servers",
        )
        gossip = await Gossip.open(plan.dependencies.gossip, encode_metadata(metadata))
        try:
            self._machines = machines = GossipView(gossip, metadata)
            while len(servers := self._registry.servers) > 1:
                gossip.join([str(gossip_address(peer_address(server))) for server in servers])
                await self._clock.sleep(_POLL_S)
                self._report(await self._reason_to_wait(plan))
                if not self.waits_for:
                    return True
                machines.update(reason=self.waits_for)
            return False
        finally:
            self._machines = None
            await gossip.close()

    async def _reason_to_wait(self, plan: MemberPlan) -> str:
        state = self._registry.state
        others = [server for server in self._registry.servers if server != state.own]
        if len(others) < MEMBERS_MIN - 1:
            return THIRD_NEEDED
        problems = [problem for server in others if (problem := self._problem_of(server))]
        has_rival = any(peer.has_data for peer in self._alive())
        if has_rival or len(others) - len(problems) < MEMBERS_MIN - 1:
            return f"the cluster cannot grow yet: {'; '.join(problems)}"
        delay_s = _RETRY_DELAYS_S[min(state.failed_conversions, len(_RETRY_DELAYS_S) - 1)]
        if self._clock.monotonic_s() - self._started_s < delay_s:
            return f"the store did not move to etcd, and tries again: {state.conversion_error}"
        if self._backend.requires_users() and not self._node.settings.store.username:
            return "the cluster cannot grow: the store has users of etcd: set store.username"
        await prepare_conversion(plan, self._directory)
        return ""

    def _alive(self) -> list[MemberMetadata]:
        """Return the metadata of the listed servers that are up."""
        listed = set(map(peer_url, self._registry.servers))
        peers = self._machines.alive() if self._machines else []
        return [peer for peer in peers if peer.peer_url in listed]

    def _problem_of(self, server: Server) -> str:
        peer = next((peer for peer in self._alive() if peer.peer_url == peer_url(server)), None)
        if peer is None:
            return (
                f"{server.name} does not respond at {server.host}: start it, open the port 7980 "
                f"for TCP and UDP, or run `decube cluster remove {server.name}`"
            )
        if peer.has_data:
            return f"{server.name} has the data of an etcd member, which may be newer"
        problem = etcd_problem(peer.etcd_version)
        return f"{server.name}: {problem}" if problem else ""

    def _report(self, reason: str) -> None:
        if reason and reason != self.waits_for:
            _log.warning("waits", reason=reason)
        self.waits_for = reason

    async def serve_commands(self) -> None:
        """Serve the socket of `decube cluster` until cancelled."""

        async def status(_: Request) -> Response:
            return json_response(self._status())

        async def members(_: Request) -> Response:
            return json_response(self._status().machines)

        async def reject(_: Request) -> Response:
            raise Conflict(
                "this server has the embedded store: there is no etcd cluster yet",
                hint="`decube cluster status` says what it waits for",
            )

        reads = {"/cluster": status, "/members": members}
        remove = change_route(ReplaceRequest, self._remove_server)
        routes = ManagerRouter(
            {**dict.fromkeys(_READS_OF_CLUSTERS, reject), **reads},
            {**dict.fromkeys(_CHANGES_OF_CLUSTERS, reject), "/remove": remove},
        )
        directory = self._directory / SERVER_MANAGER_DIRECTORY
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        await serve(ManagerListeners.open(directory, "").unix, routes)

    async def _remove_server(self, request: ReplaceRequest) -> ChangePlan:
        server = find_server_to_remove(self._registry, request.member)
        return await remove_from_list(self._registry, server, dry_run=request.dry_run)

    def _status(self) -> ClusterStatus:
        own, servers = self._registry.state.own, self._registry.servers
        problem = self._node.stopped()
        machines = [
            MachineStatus(name=own.name, role="leader", healthy=not problem, version="embedded"),
            *(
                MachineStatus(
                    name=server.name,
                    role="waiting",
                    healthy=False,
                    reason=self._problem_of(server) or "it is ready to join",
                )
                for server in servers
                if server != own
            ),
        ]
        return ClusterStatus(
            machine=own.name,
            cluster_id="",
            size=cluster_size(len(servers)) if len(servers) > 1 else 1,
            healthy=not problem,
            reason=problem,
            leader=own.name,
            tolerates=0,
            machines=tuple(machines),
            waits_for=self.waits_for,
        )
