"""A server with an etcd member: waits for the cluster, and follows the list of servers."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.daemon.backends.cluster import connect_to_cluster, start_manager
from decube.daemon.growth.member import peer_url, plan_own_member
from decube.daemon.growth.removal import remove_member_and_server
from decube.daemon.health.server import HealthSocket
from decube.etcd_clusters.api.routes import change_route
from decube.etcd_clusters.types import ChangePlan, ReplaceRequest, ResizeRequest
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Conflict, DecubeError
from decube.kit.net.addresses import Address
from decube.kit.process.service_manager import notify_systemd
from decube.kit.tasks import cancel_and_wait
from decube.model.joining import MEMBERS_MIN, THIRD_NEEDED

if TYPE_CHECKING:
    from contextlib import AsyncExitStack
    from pathlib import Path

    from decube.daemon.growth.registry import ServerRegistry
    from decube.etcd_clusters.manager import Manager
    from decube.server_state import NodeState
    from decube.store.remote import RemoteStore

_POLL_S: Final = 2.0
# A member with data usually serves by then, and systemd's "started" should mean that.
_START_S_MAX: Final = 15.0
_SYSTEM_CLOCK: Final = SystemClock()


class ClusterStage:
    """Runs a server's etcd member. `waits_for` says why the cluster is not complete."""

    def __init__(
        self,
        registry: ServerRegistry,
        node: NodeState,
        directory: Path,
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self.waits_for = ""
        self._registry = registry
        self._node = node
        self._directory = directory
        self._clock = clock
        registry.remove_server = lambda name, dry_run: self._remove_server(
            ReplaceRequest(member=name, dry_run=dry_run)
        )
        self._manager: Manager

    async def open_store(self, resources: AsyncExitStack) -> RemoteStore:
        """Start the member, and connect once it serves. That can take any time."""
        node, state = self._node, self._registry.state
        plan = await asyncio.to_thread(plan_own_member, node.settings, state, self._directory)
        routes = {
            "/remove": change_route(ReplaceRequest, self._remove_server),
            "/resize": change_route(ResizeRequest, _reject_resize),
        }
        plan = plan._replace(dependencies=plan.dependencies._replace(write_routes=routes))
        self._manager = await start_manager(node.settings, plan, resources)
        await self._wait_for_member()
        port = node.settings.node.listen_address.port
        # The first server connects before the others are members.
        others = [f"https://{Address(host, port)}" for host in self._registry.hosts]
        return await connect_to_cluster(node, self._manager, plan, resources, others)

    async def _wait_for_member(self) -> None:
        """Wait without holding up systemd, and tell it and `decube health` the reason."""
        self._node.health = health = _WaitingHealth(self._manager)
        checks = asyncio.create_task(HealthSocket(self._directory, self._node).run(), name="health")
        running = asyncio.create_task(self._manager.wait_until_running(), name="member")
        has_data = self._manager.context.disk.has_data
        try:
            await asyncio.wait((running,), timeout=_START_S_MAX if has_data else _POLL_S)
            while not running.done():
                notify_systemd(f"READY=1\nSTATUS={health.stopped()}")
                await asyncio.wait((running,), timeout=_POLL_S)
            notify_systemd("STATUS=")
        finally:
            await cancel_and_wait(checks, running)

    async def run(self) -> None:
        """Follow the list, and return when this server was removed, or has new peer secrets."""
        while True:
            with suppress(DecubeError):  # other parts report a store that is down
                await self._registry.synchronize()
                self.waits_for = await self._describe_missing_members()
            if self._registry.state.own not in self._registry.servers:
                return
            if self._registry.must_restart:
                return
            await self._clock.sleep(_POLL_S)

    async def _describe_missing_members(self) -> str:
        context, servers = self._manager.context, self._registry.servers
        if len(servers) < MEMBERS_MIN:
            return THIRD_NEEDED
        members = (await context.etcd.list_members(context.options.local_url)).members
        voters = {url for member in members if not member.is_learner for url in member.peer_urls}
        missing = [server.name for server in servers if peer_url(server) not in voters]
        if len(voters) >= MEMBERS_MIN or not missing:
            return ""
        return (
            f"no server may fail before {', '.join(missing)} can vote: see `decube cluster status`"
        )

    async def _remove_server(self, request: ReplaceRequest) -> ChangePlan:
        return await remove_member_and_server(self._registry, self._manager, request)


async def _reject_resize(_: ResizeRequest) -> ChangePlan:
    raise Conflict(
        "the size of this cluster follows the number of its servers",
        hint="`decube join --as server` adds one, and `decube cluster remove NAME` removes one",
    )


class _WaitingHealth:
    """The health of a server whose member does not serve yet."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager

    def stopped(self) -> str:
        reason = self._manager.context.machines.metadata.reason
        return f"this server waits: {reason or 'its etcd member starts, or catches up'}"

    def alarm(self) -> str:
        return ""
