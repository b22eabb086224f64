"""Runs the controller of HelmCharts while the add-on `charts` is enabled."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import msgspec

from decube.controllers.runtime.runner import run_controller
from decube.kube.charts.specs import CHART_DEFINITION, CHARTS_GROUP, is_of_charts_addon
from decube.kube.kinds import CUSTOM_RESOURCE_DEFINITIONS
from decube.reconcile.informer import list_and_watch

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.orchestrator.charts.config import ChartConfig
    from decube.reconcile.supervisor import ControllerStatus
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.service import Registry


async def run_charts_while_enabled(
    config: ChartConfig,
    registry: Registry,
    caches: WatchCacheManager,
    clock: Clock,
    status: ControllerStatus,
) -> None:
    """Start and stop the controller as its CRDs come and go, until cancelled."""
    changed = asyncio.Event()

    async def run(charts: ResourceKind, configs: ResourceKind) -> None:
        from decube.orchestrator.charts.controller import HelmChartController  # noqa: PLC0415 - optional

        controller = HelmChartController(config, charts, configs)
        await run_controller(controller, registry, caches, clock, status)

    async with asyncio.TaskGroup() as tasks:
        informer = list_and_watch(caches.definitions.cache, lambda _: changed.set())
        tasks.create_task(informer, name="chart-definitions")
        running: asyncio.Task[None] | None = None
        identities: list[object] = []
        while True:
            await changed.wait()
            changed.clear()
            kinds = _own_kinds(caches)
            current: list[object] = [kind.custom and kind.custom.spec_identity for kind in kinds]
            if current != identities:
                if running is not None:
                    running.cancel()
                    await asyncio.wait([running])
                running = tasks.create_task(run(*kinds), name="charts") if kinds else None
                identities = current


def _own_kinds(caches: WatchCacheManager) -> list[ResourceKind]:
    """Return HelmChart and HelmChartConfig if the add-on serves both, else nothing."""
    entry = caches.definitions.cache.get(CUSTOM_RESOURCE_DEFINITIONS.key("", CHART_DEFINITION))
    if entry is None or not is_of_charts_addon(msgspec.json.decode(entry.row.value)):
        return []
    resolve = caches.catalogue.resolve_group_version_resource
    charts, configs = (
        resolve(CHARTS_GROUP, "v1", name) for name in ("helmcharts", "helmchartconfigs")
    )
    return [charts, configs] if charts and configs else []
