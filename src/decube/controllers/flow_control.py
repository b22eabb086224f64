"""The controllers of API Priority and Fairness: the default objects, and FlowSchemas' status."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast, override

from decube.controllers.runtime.controller import (
    Controller,
    ControllerContext,
    CustomQueueController,
)
from decube.controllers.runtime.plan import ReconcilePlan, Step, plan_update, send_api_writes
from decube.controllers.runtime.watches import Watch, map_to_all_objects
from decube.kit.tasks import run_all
from decube.kube.api import (
    FlowSchema,
    FlowSchemaCondition,
    FlowSchemaSpec,
    ObjectMeta,
    PriorityLevelConfiguration,
    PriorityLevelConfigurationSpec,
)
from decube.kube.conditions import with_condition
from decube.kube.flow_control import (
    AUTO_UPDATE,
    EXEMPT,
    MANDATORY_NAMES,
    default_flow_schemas,
    default_priority_levels,
)
from decube.kube.kinds import FLOW_SCHEMAS, PRIORITY_LEVEL_CONFIGURATIONS
from decube.kube.metadata import annotations_of, name_of
from decube.reconcile.informer import list_and_watch
from decube.registry.batches import create_default_objects

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CacheSnapshot
    from decube.kube.kinds import ResourceKind
    from decube.reconcile.queue import WorkQueue


class FlowSchemaStatusController(Controller[FlowSchema]):
    """Sets the condition `Dangling`, which says whether a FlowSchema's priority level exists."""

    name = "flowschema-controller"
    field_manager = "api-priority-and-fairness-config-consumer-v1"
    workers = 1
    kind = FLOW_SCHEMAS
    watches = (Watch(PRIORITY_LEVEL_CONFIGURATIONS, map_to_all_objects(FLOW_SCHEMAS)),)

    @override
    def plan(self, schema: FlowSchema, snapshot: CacheSnapshot) -> ReconcilePlan:
        level = schema.get("spec", {}).get("priorityLevelConfiguration", {}).get("name", "")
        exists = bool(snapshot.object_resource_version(PRIORITY_LEVEL_CONFIGURATIONS, "", level))
        condition = _flow_schema_dangling_condition(level, snapshot.timestamp, exists=exists)

        def mutate(current: FlowSchema) -> FlowSchema:
            conditions = with_condition(current.get("status", {}).get("conditions"), condition)
            return {**current, "status": {"conditions": conditions}}

        return ReconcilePlan(
            [] if mutate(schema) == schema else [plan_update(schema, mutate, "status")]
        )


def _flow_schema_dangling_condition(level: str, now: str, *, exists: bool) -> FlowSchemaCondition:
    return {
        "type": "Dangling",
        "status": str(not exists),
        "lastTransitionTime": now,
        "reason": "Found" if exists else "NotFound",
        "message": (
            f'This FlowSchema references the PriorityLevelConfiguration object named "{level}" '
            f"{'and it exists' if exists else 'but there is no such object'}"
        ),
    }


class FlowControlDefaultsController(CustomQueueController[str]):
    """Creates the default priority levels and FlowSchemas, and restores their specs."""

    name = "flowcontrol-defaults-controller"
    workers = 1

    @override
    async def feed_work_queue(self, context: ControllerContext, queue: WorkQueue[str]) -> None:
        queue.add("all")
        caches = map(context.watch_cache_of_kind, (PRIORITY_LEVEL_CONFIGURATIONS, FLOW_SCHEMAS))
        await run_all(*(list_and_watch(cache, lambda _: queue.add("all")) for cache in caches))

    @override
    async def reconcile(self, key: str, context: ControllerContext) -> None:
        now = context.new_cache_snapshot().timestamp
        levels = [
            _new_priority_level(name, spec) for name, spec in default_priority_levels().items()
        ]
        schemas = [
            _new_flow_schema(name, spec, now) for name, spec in default_flow_schemas().items()
        ]
        await _ensure_flow_control_defaults(PRIORITY_LEVEL_CONFIGURATIONS, levels, context)
        await _ensure_flow_control_defaults(FLOW_SCHEMAS, schemas, context)


async def _ensure_flow_control_defaults[
    ConfigT: (FlowSchema, PriorityLevelConfiguration),
](kind: ResourceKind[ConfigT], defaults: list[ConfigT], context: ControllerContext) -> None:
    cache = context.watch_cache_of_kind(kind)
    await cache.wait_until_loaded()
    snapshot = context.new_cache_snapshot()
    missing: list[ConfigT] = []
    steps: list[Step] = []
    for default in defaults:
        if snapshot.is_object_unreadable(kind, "", name_of(default)):
            continue
        if (stored := snapshot.get(kind, "", name_of(default))) is None:
            missing.append(default)
        elif stored.get("spec") != default["spec"] and _should_restore_default_spec(stored):
            steps.append(_plan_reset_to_default_spec(stored, default))
    await create_default_objects(context.registry, kind, missing)
    result = await send_api_writes(context.registry, steps, "kube-apiserver")
    result.raise_if_any_write_failed()


def _new_priority_level(
    name: str, spec: PriorityLevelConfigurationSpec
) -> PriorityLevelConfiguration:
    return {
        "kind": PRIORITY_LEVEL_CONFIGURATIONS.kind,
        "apiVersion": PRIORITY_LEVEL_CONFIGURATIONS.api_version,
        "metadata": _metadata_with_autoupdate_annotation(name),
        "spec": spec,
        "status": {},
    }


def _new_flow_schema(name: str, spec: FlowSchemaSpec, now: str) -> FlowSchema:
    level = spec["priorityLevelConfiguration"]["name"]
    return {
        "kind": FLOW_SCHEMAS.kind,
        "apiVersion": FLOW_SCHEMAS.api_version,
        "metadata": _metadata_with_autoupdate_annotation(name),
        "spec": spec,
        # With its condition, a new cluster needs no further write for each FlowSchema.
        "status": {"conditions": [_flow_schema_dangling_condition(level, now, exists=True)]},
    }


def _metadata_with_autoupdate_annotation(name: str) -> ObjectMeta:
    return {"name": name, "generation": 1, "annotations": {AUTO_UPDATE: "true"}}


def _should_restore_default_spec(stored: FlowSchema | PriorityLevelConfiguration) -> bool:
    level = cast("PriorityLevelConfiguration", stored)  # A FlowSchema has no `type`.
    if name_of(level) == EXEMPT and level.get("spec", {}).get("type") == "Exempt":
        return False  # Its shares may be changed.
    return name_of(stored) in MANDATORY_NAMES or annotations_of(stored).get(AUTO_UPDATE) == "true"


def _plan_reset_to_default_spec[
    ConfigT: (FlowSchema, PriorityLevelConfiguration),
](stored: ConfigT, default: ConfigT) -> Step:
    def mutate(current: ConfigT) -> ConfigT:
        if not _should_restore_default_spec(current):
            return current
        return {**current, "spec": default["spec"]}

    return plan_update(stored, mutate)
