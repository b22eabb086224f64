"""Expresses what `apply`, `delete` and `deploy` would send as the changes of a plan."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

from decube.applications.names import RESOURCES, reference_of
from decube.applications.objects import FIELD_MANAGER as DEPLOY_MANAGER
from decube.applications.objects import needs_replacement
from decube.cli.orchestrator.manifest_scalars import settle_scalars
from decube.cli.orchestrator.manifests import FIELD_MANAGER, resolve_manifests
from decube.cli.terminal.errors import report
from decube.kit.text import count_of
from decube.plans.types import Apply, Change, Delete

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.applications.objects import Application
    from decube.cli.orchestrator.manifests import Definitions
    from decube.cli.orchestrator.options import Cluster, Session
    from decube.client.kubernetes.discovery import ApiResource
    from decube.client.kubernetes.resource import Object


async def applies_of(
    session: Session, cluster: Cluster, definitions: Definitions, *, force: bool
) -> list[Change]:
    """Return the changes of `decube apply`. Raises `DecubeError`."""
    warn_about_jobs(definitions)
    if not definitions.objects:
        return []
    kinds = await session.kinds()
    manifests = resolve_manifests(kinds, definitions.objects, cluster.namespace, session.namespace)
    return [
        Apply(
            manifest=_in_namespace(manifest.obj, manifest.namespace),
            force_conflicts=force,
            field_manager=FIELD_MANAGER,
            source=manifest.source,
        )
        for manifest in await settle_scalars(session.api, manifests, reads_secrets=False)
    ]


def warn_about_jobs(definitions: Definitions) -> None:
    """Say that a plan lacks the jobs of files: they are no objects of the Kubernetes API."""
    if definitions.jobs:
        report(f"warning: the plan leaves out {count_of(len(definitions.jobs), 'job')}")


def deletion_of(
    kind: ApiResource,
    namespace: str,
    name: str,
    propagation: Literal["Background", "Foreground", "Orphan"] = "Background",
    *,
    ignore_not_found: bool = False,
) -> Change:
    """Return the change of `decube delete`."""
    return Delete(
        group=kind.group,
        resource=kind.plural,
        namespace=namespace,
        name=name,
        propagation=propagation,
        ignore_not_found=ignore_not_found,
    )


async def changes_of_deployment(
    application: Application, objects: Sequence[Object], stored: dict[str, Object]
) -> list[Change]:
    """Return the changes of `decube deploy`, given the application's stored objects."""
    namespace, changes = application.namespace, list[Change]()
    if not await application.has_namespace():
        created = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}
        changes.append(Apply(manifest=created, field_manager=DEPLOY_MANAGER))
    for obj in objects:
        if (old := stored.get(reference_of(obj))) and needs_replacement(old, obj):
            changes.append(_deletion_of_stored(old))
        manifest = _in_namespace(obj, namespace)
        changes.append(Apply(manifest=manifest, force_conflicts=True, field_manager=DEPLOY_MANAGER))
    kept = set(map(reference_of, objects))
    return changes + [
        _deletion_of_stored(obj)
        for reference, obj in stored.items()
        if reference not in kept
        and obj["kind"] not in ("Secret", "PersistentVolumeClaim")
        and not obj["metadata"].get("ownerReferences")
    ]


def _deletion_of_stored(obj: Object) -> Change:
    resource, metadata = RESOURCES[obj["kind"]], obj["metadata"]
    return Delete(
        group=resource.api_version.rpartition("/")[0],
        resource=resource.resource,
        namespace=metadata["namespace"],
        name=metadata["name"],
    )


def _in_namespace(obj: Object, namespace: str) -> Object:
    return obj | {"metadata": obj["metadata"] | {"namespace": namespace}} if namespace else obj
