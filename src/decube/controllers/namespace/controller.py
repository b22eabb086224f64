"""The namespace controller: empties a terminating namespace, and then finalizes it.

Admission rejects new objects in a terminating namespace, so the content can only shrink.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from itertools import chain, islice
from typing import TYPE_CHECKING, Final, override

from decube.controllers.garbage_collector.dependents import (
    deletion_poll_interval_s,
    plan_delete_as_part_of_cascade,
)
from decube.controllers.namespace.conditions import (
    RemainingNamespaceContent,
    namespace_deletion_conditions,
)
from decube.controllers.runtime.controller import ControllerContext, ObjectController
from decube.controllers.runtime.plan import ReconcilePlan, Step, plan_status_update, plan_update
from decube.kit.errors import DecubeError
from decube.kube.api import Namespace
from decube.kube.kinds import API_SERVICES, JOBS, NAMESPACES
from decube.kube.metadata import is_terminating, name_of, uid_of
from decube.kube.namespaces import NAMESPACE_FINALIZER
from decube.store.types import Revision

if TYPE_CHECKING:
    from decube.apiserver.aggregation.aggregator import Aggregator
    from decube.controllers.runtime.snapshot import CacheSnapshot
    from decube.model.namespace_content import NamespaceContent
    from decube.registry.cache.owner_graph import OwnerGraph

_JOB_KEY_PREFIX: Final = JOBS.key_prefix.encode()
_DELETIONS_PER_PLAN_MAX: Final = 1000
_DELETION_POLL_S: Final = 0.2
_REJECTED_DEBOUNCE_S: Final = 5.0
"""A rejection whose message varies would otherwise requeue its namespace without a pause."""
_AGGREGATED_POLL_S: Final = 2.0
_AGGREGATED_GRACE: Final = timedelta(seconds=5)
"""How long extension servers get to learn that a namespace takes no new objects, as upstream."""


class NamespaceController(ObjectController[Namespace]):
    """Deletes all objects in a terminating namespace, pods first, like `deleteAllContent`."""

    name = "namespace-controller"
    kind = NAMESPACES
    reads = (API_SERVICES,)
    runs_on_full_store = True

    def __init__(
        self, graph: OwnerGraph, aggregator: Aggregator, content: NamespaceContent | None = None
    ) -> None:
        self._content = content
        self._graph = graph
        self._aggregator = aggregator

    @override
    async def reconcile(
        self, namespace: Namespace, snapshot: CacheSnapshot, context: ControllerContext
    ) -> ReconcilePlan:
        finalizers = namespace.get("spec", {}).get("finalizers", [])
        if not is_terminating(namespace) or NAMESPACE_FINALIZER not in finalizers:
            return ReconcilePlan()
        graph, name = self._graph, name_of(namespace)
        # The graph then has all that was created before admission began to reject new objects.
        await graph.wait_for_revision(Revision(int(namespace["metadata"]["resourceVersion"])))
        of_jobs = await self._delete_content_of_jobs(namespace)
        # Lazily, because a plan deletes only the first objects of a large namespace.
        pods, objects = graph.pods_in_namespace(name), graph.objects_in_namespace(name)
        # A Job can hold a pod's finalizer until it has a replacement, which admission rejects.
        jobs = (entry for entry in objects if entry.row.key.startswith(_JOB_KEY_PREFIX))
        has_real_pods = not all(pod.view.is_record for pod in pods)
        candidates = chain(pods, jobs) if has_real_pods else objects
        live = (entry for entry in candidates if not entry.view.is_terminating)
        steps: list[Step] = [
            plan_delete_as_part_of_cascade(entry, graph)
            for entry in islice(live, _DELETIONS_PER_PLAN_MAX)
        ]
        if steps and not snapshot.last_rejection:
            return ReconcilePlan(steps, _DELETION_POLL_S)
        content = list(graph.objects_in_namespace(name))
        aggregated = (
            None if pods or steps else await self._delete_aggregated_api_objects(namespace, context)
        )
        remaining = RemainingNamespaceContent() if aggregated is None else aggregated
        remaining.merge(of_jobs)
        for entry in content:
            remaining.add(graph.kind_of_storage_key(entry.row.key), entry.view.finalizers)
        if steps:
            remaining.failures.append(snapshot.last_rejection)
        poll_s = _DELETION_POLL_S if aggregated is None else _AGGREGATED_POLL_S
        if remaining:
            update = _plan_conditions_update(namespace, remaining, snapshot)
            if steps:  # They were rejected, and are retried with backoff.
                return ReconcilePlan(steps + update, debounce_s=_REJECTED_DEBOUNCE_S)
            return ReconcilePlan(update, max(poll_s, deletion_poll_interval_s(len(content))))
        deleted = datetime.fromisoformat(namespace["metadata"]["deletionTimestamp"])
        if aggregated is not None and abs(snapshot.now - deleted) < _AGGREGATED_GRACE:
            return ReconcilePlan(requeue_after_s=poll_s)
        if len(finalizers) > 1 or namespace["metadata"].get("finalizers"):  # it stays
            steps += _plan_conditions_update(namespace, remaining, snapshot)
        steps.append(plan_update(namespace, _without_namespace_finalizer, "finalize"))
        return ReconcilePlan(steps, poll_s)

    async def _delete_content_of_jobs(self, namespace: Namespace) -> RemainingNamespaceContent:
        remaining = RemainingNamespaceContent()
        if self._content is not None:
            try:
                counts = await self._content.delete(name_of(namespace), uid_of(namespace))
            except DecubeError as error:
                remaining.failures.append(f"jobs.decube: {error.message}")
            else:
                remaining.resources.update(
                    {f"{name}.decube": size for name, size in counts.items()}
                )
        return remaining

    async def _delete_aggregated_api_objects(
        self, namespace: Namespace, context: ControllerContext
    ) -> RemainingNamespaceContent | None:
        if not self._aggregator.servers:
            return None
        # These deletes are in no plan, so the runner does not wait for the cache.
        await context.wait_until_caches_are_current([NAMESPACES])
        current = context.new_cache_snapshot().get(NAMESPACES, "", name_of(namespace))
        if current is None or uid_of(current) != uid_of(namespace):
            return None
        from decube.controllers.namespace import (  # noqa: PLC0415
            aggregated_content,  # Most clusters have no extension server.
        )

        servers = self._aggregator.servers.values()
        return await aggregated_content.delete_aggregated_api_objects(servers, name_of(namespace))


def _plan_conditions_update(
    namespace: Namespace, remaining: RemainingNamespaceContent, snapshot: CacheSnapshot
) -> list[Step]:
    old = namespace.get("status", {})
    conditions = namespace_deletion_conditions(old, remaining, snapshot.timestamp)
    if conditions == old.get("conditions"):
        return []
    return [plan_status_update(namespace, {**old, "conditions": conditions})]


def _without_namespace_finalizer(namespace: Namespace) -> Namespace:
    finalizers = [
        name for name in namespace["spec"].get("finalizers", ()) if name != NAMESPACE_FINALIZER
    ]
    return {**namespace, "spec": {**namespace["spec"], "finalizers": finalizers}}
