"""How a terminating namespace is emptied, and what its conditions say."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, cast

from tests.support.cost import calls_on_loop
from tests.support.orchestrator.controllers import NAMESPACES, cluster, new_aggregator
from tests.support.orchestrator.held_cache import held_cluster

from decube.controllers.namespace import controller
from decube.controllers.runtime.controller import ControllerContext
from decube.kit.clock import ManualClock
from decube.kube.kinds import CONFIG_MAPS
from decube.kube.metadata import without_finalizer
from decube.registry.options import DeleteOptions, WriteOptions
from decube.store.types import Revision

if TYPE_CHECKING:
    import pytest

    from decube.kube.api import Namespace


async def test_an_emptied_namespace_with_its_own_finalizer_reports_no_content() -> None:
    """Its conditions still blamed objects that were gone."""
    metadata = {"name": "held", "finalizers": ["example.com/hold"]}
    async with cluster() as it:
        await it.create(NAMESPACES, {"metadata": {**metadata, "namespace": ""}})
        await it.create(CONFIG_MAPS, {"metadata": {**metadata, "namespace": "held"}})
        await it.registry.delete(NAMESPACES, "", "held", DeleteOptions())

        def statuses() -> set[str]:
            conditions = (found["status"].get("conditions", ()) for found in it.all(NAMESPACES))
            return {condition["status"] for listed in conditions for condition in listed}

        await it.until(lambda: "True" in statuses(), "the ConfigMap is reported")
        await it.registry.update(
            CONFIG_MAPS,
            ("held", "held"),
            partial(without_finalizer, finalizer="example.com/hold"),
            WriteOptions(),
        )
        await it.until(lambda: statuses() == {"False"}, "no content is reported")


async def calls_to_plan_deletions(object_count: int) -> int:
    async with held_cluster(has_graph=True) as it:
        await it.create(NAMESPACES, "large")
        for number in range(object_count):
            await it.create(CONFIG_MAPS, f"map-{number}", metadata={"namespace": "large"})
        namespace, _ = await it.registry.delete(NAMESPACES, "", "large", DeleteOptions())
        graph = it.caches.owner_graph
        await graph.wait_for_revision(Revision(await it.registry.current_store_revision()))
        planner = controller.NamespaceController(graph, new_aggregator(it.caches))
        context = ControllerContext(it.registry, it.caches, ManualClock(), "test")

        async def plan() -> None:
            snapshot = context.new_cache_snapshot()
            assert (await planner.reconcile(cast("Namespace", namespace), snapshot, context)).steps

        return await calls_on_loop(plan)


async def test_a_plan_visits_only_the_objects_that_it_deletes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each batch of deletions blocked the event loop for a scan of the whole namespace."""
    monkeypatch.setattr(controller, "_DELETIONS_PER_PLAN_MAX", 5)
    assert await calls_to_plan_deletions(100) < 1.5 * await calls_to_plan_deletions(5)
