"""Expresses what `apply`, `delete` and `deploy` would send as the changes of a plan."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

from decube.applications.names import RESOURCES, reference_of
from decube.applications.objects import needs_replacement
from decube.applications.scaling import with_kept_scale
from decube.cli.kubernetes.manifests import FIELD_MANAGER, resolve_manifests
from decube.kit.text import count_of
from decube.kube.docker.deployed_objects import DEPLOY_MANAGER
from decube.plans.api import unexamined, with_entries
from decube.plans.types import Apply, Change, Delete, Report

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.applications.objects import Application
    from decube.cli.kubernetes.manifests import Definitions
    from decube.cli.kubernetes.options import Cluster, Session
    from decube.client.kubernetes.discovery import ApiResource
    from decube.client.kubernetes.resource import Object


async def applies_of(
    session: Session, cluster: Cluster, definitions: Definitions, *, force: bool
) -> list[Change]:
    """Return the changes of `decube apply`. Raises `DecubeError`."""
    if not definitions.objects:
        return []
    kinds = await session.kinds()
    manifests = resolve_manifests(kinds, definitions.objects, cluster.namespace, session.namespace)
    return [
        Apply(
            manifest=in_namespace(manifest.obj, manifest.namespace),
            force_conflicts=force,
            field_manager=FIELD_MANAGER,
            source=manifest.source,
        )
        for manifest in manifests
    ]


def with_jobs(report: Report, definitions: Definitions) -> Report:
    """Say that a plan lacks the jobs of files: they are no objects of the Kubernetes API."""
    message = f"the plan leaves out {count_of(len(definitions.jobs), 'job')}"
    return with_entries(report, [unexamined("JobsNotPlanned", message)] * bool(definitions.jobs))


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
        manifest = in_namespace(with_kept_scale(old, obj), namespace)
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


def in_namespace(obj: Object, namespace: str) -> Object:
    """Return an object in a namespace; with "" as it is."""
    return obj | {"metadata": obj["metadata"] | {"namespace": namespace}} if namespace else obj
