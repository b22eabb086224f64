"""What the leader of the control plane runs: the bootstrap, the controllers and the scheduler."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.controllers.api_server import new_api_server_controllers
from decube.controllers.runtime.runner import controller_task_factories
from decube.controllers.volume_snapshots.activation import run_snapshot_controllers_once_needed
from decube.kit.tasks import cancel_and_wait
from decube.orchestrator.bootstrap import bootstrap_cluster, create_system_objects
from decube.orchestrator.charts.activation import run_charts_while_enabled
from decube.orchestrator.migrations.runner import complete_migrations, try_migrating_objects
from decube.orchestrator.options import SCHEDULER
from decube.scheduler.start import run_scheduler_once_node_or_pod_exists

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.apiserver.health import ApiServerReadinessTracker
    from decube.apiserver.identity.cluster import ClusterIdentity
    from decube.apiserver.streaming.agent_connections import AgentConnectionBroker
    from decube.controllers.config import ControllerConfig
    from decube.controllers.runtime.controller import AnyController
    from decube.kit.clock import Clock
    from decube.kube.volume_snapshots.messages import AskNode
    from decube.orchestrator.charts.config import ChartConfig
    from decube.orchestrator.options import ControlPlaneOptions
    from decube.reconcile.supervisor import ControllerStatus, Supervisor
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.service import Registry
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


@dataclass(frozen=True, kw_only=True)
class ControlPlaneLeader:
    """Runs the controllers. `new_config` returns their settings with the CAs of that moment."""

    watch_caches: WatchCacheManager
    supervisor: Supervisor
    readiness: ApiServerReadinessTracker
    identity: ClusterIdentity
    clock: Clock
    options: ControlPlaneOptions
    pod_tunnel: str
    charts: ChartConfig | None
    agents: AgentConnectionBroker
    new_config: Callable[[], ControllerConfig]

    async def bootstrap_and_run_controllers(self, registry: Registry, store: Store) -> None:
        """Create the system objects, then run the controllers until cancelled."""
        tunnel, has_dns = self.pod_tunnel, self.options.has_dns
        # Before the controllers, so that readiness implies all system objects exist.
        # The tasks "bootstrap" and "migrations" retry and report a failure.
        with self.readiness.postponed():
            with suppress(Exception):
                await create_system_objects(registry, store, tunnel, has_dns=has_dns)
            record = await try_migrating_objects(registry, store, self.clock)
        # Without the CRDs, the garbage collector could not find owners of custom kinds.
        await self.watch_caches.definitions.cache.wait_until_loaded()
        watch_caches, clock = self.watch_caches, self.clock
        tasks = controller_task_factories(self._new_controllers(), registry, watch_caches, clock)
        for name in tasks.keys() & _PUBLISHERS_OF_KEYS:
            tasks[name] = partial(self._run_with_current_keys, name, registry)
        if self.options.is_controller_enabled(SCHEDULER):
            tasks[SCHEDULER] = partial(
                run_scheduler_once_node_or_pod_exists, registry, watch_caches, clock
            )
        if self.charts is not None:
            tasks["helm-chart-controller"] = partial(
                run_charts_while_enabled, self.charts, registry, watch_caches, clock
            )
        if self.options.has_volume_snapshots:
            tasks["local-snapshot-controllers"] = partial(
                run_snapshot_controllers_once_needed, self._new_asker, registry, watch_caches, clock
            )
        tasks["bootstrap"] = lambda _: bootstrap_cluster(
            registry, store, clock, tunnel, has_dns=has_dns
        )
        tasks["migrations"] = partial(complete_migrations, registry, store, clock, record)
        await self.supervisor.run(tasks)

    async def run_deletion_controllers(self, registry: Registry) -> None:
        """Run only the controllers that complete deletions, until cancelled."""
        await self.watch_caches.definitions.cache.wait_until_loaded()
        needed = [
            controller for controller in self._new_controllers() if controller.runs_on_full_store
        ]
        tasks = controller_task_factories(needed, registry, self.watch_caches, self.clock)
        await self.supervisor.run(tasks)

    def _new_asker(self) -> AskNode:
        from decube.orchestrator.snapshot_agents import ask_agent  # noqa: PLC0415 - optional

        return partial(ask_agent, self.agents)

    def _new_controllers(self) -> list[AnyController]:
        config = self.new_config()
        controllers = new_api_server_controllers(self.watch_caches, config)
        if self.options.controllers:
            from decube.controllers.manager import new_controllers  # noqa: PLC0415 - only the leader

            controllers += (
                controller
                for controller in new_controllers(self.watch_caches, config)
                if self.options.is_controller_enabled(controller.name)
            )
        return controllers

    async def _run_with_current_keys(
        self, name: str, registry: Registry, status: ControllerStatus
    ) -> None:
        """Run a controller that publishes CAs or tokens, and start it anew when they change."""
        while True:
            seen = self.identity.rotations
            named = [
                controller for controller in self._new_controllers() if controller.name == name
            ]
            run = controller_task_factories(named, registry, self.watch_caches, self.clock)[name]
            running = asyncio.ensure_future(run(status))
            changed = asyncio.ensure_future(self.identity.wait_for_change(seen))
            try:
                await asyncio.wait((running, changed), return_when=asyncio.FIRST_COMPLETED)
                if running.done():
                    return running.result()
            finally:
                await cancel_and_wait(running, changed)
