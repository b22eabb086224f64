"""Keeps FlowSchemas and APIServices without effect, as they were in release a9347073."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.flow_control import AUTO_UPDATE, MANDATORY_NAMES, default_flow_schemas
from decube.kube.metadata import annotations_of, name_of
from decube.orchestrator.migrations.planning import plan_mark
from decube.registry.upgrade_marks import INACTIVE, REVIEW

if TYPE_CHECKING:
    from decube.kube.api import APIService, FlowSchema
    from decube.kube.kinds import ResourceKind
    from decube.orchestrator.migrations.planning import Change, MigrationContext

_INACTIVE: Final = (
    "stays inactive until its next write, because it had no effect when it was stored"
)


def plan_flow_schema(
    kind: ResourceKind, schema: FlowSchema, context: MigrationContext
) -> Change | None:
    """Deactivate a user's FlowSchema, or ask for its review if it is in effect already."""
    name, is_updated = name_of(schema), annotations_of(schema).get(AUTO_UPDATE) == "true"
    if name in MANDATORY_NAMES or (is_updated and name in default_flow_schemas()):
        return None  # It gets the default spec.
    if context.record.is_direct:
        return plan_mark(kind, schema, INACTIVE, _INACTIVE)
    message = "had no effect when it was stored, and now queues or rejects requests"
    return plan_mark(kind, schema, REVIEW, message)


def plan_api_service(
    kind: ResourceKind, api_service: APIService, context: MigrationContext
) -> Change | None:
    """Deactivate the APIService of an extension server, unless it is in effect already.

    Then it either works, or is listed as unavailable.
    """
    if context.record.is_direct and api_service.get("spec", {}).get("service"):
        return plan_mark(kind, api_service, INACTIVE, _INACTIVE)
    return None
