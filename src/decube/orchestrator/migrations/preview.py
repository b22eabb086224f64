"""Lists what the migrations will do, through the API of the running server."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef
from decube.kube.kinds import FLOW_SCHEMAS, NAMESPACES
from decube.orchestrator.migrations.catalogue import MIGRATIONS
from decube.orchestrator.migrations.origin import infer_record, read_record
from decube.registry.upgrade_marks import RECORD_NAMESPACE

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from datetime import datetime

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.kinds import ResourceKind


class AffectedObject(msgspec.Struct, frozen=True):
    """An object that an upgrade changes or marks. Without a `remedy`, nothing is left to do."""

    object: str
    migration: str
    message: str
    remedy: str


async def list_affected_objects(api: KubernetesClient, now: datetime) -> list[AffectedObject]:
    """Return the objects that this release will migrate. Raises `DecubeError`."""
    source = partial(_list_objects, api)
    record = read_record(await api.get(NAMESPACES, "", RECORD_NAMESPACE))
    record = record or infer_record([schema async for schema in source(FLOW_SCHEMAS)], now)
    affected = []
    for migration in MIGRATIONS:
        if migration.name in record.done:
            continue
        context = await migration.load_context(source, record, now)
        for kind in migration.kinds:
            async for obj in source(kind):
                if change := migration.plan_if_old(kind, obj, context):
                    name = str(DiagnosedObjectRef.from_object(kind, obj))
                    affected.append(
                        AffectedObject(name, migration.name, change.message, change.remedy)
                    )
    return affected


async def _list_objects(api: KubernetesClient, kind: ResourceKind) -> AsyncIterator[Any]:
    async for page in api.pages(kind.path(), {}):
        for obj in page["items"] or ():
            yield obj
