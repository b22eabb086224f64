"""Expresses the output of `helm template` as the changes that `helm upgrade` would make.

Helm marks each object as its own, applies it as the manager `helm`, and deletes what only the last
revision had. That revision is read here with the user's permissions, as Helm would read it.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlencode

from decube.cli.kubernetes.manifests import Manifest, resolve_manifests
from decube.cli.plans.changes import deletion_of, in_namespace
from decube.cli.terminal.errors import report
from decube.cli.terminal.inputs import InputFile
from decube.kit.documents.manifests import objects_in_documents
from decube.kit.errors import Denied, Invalid, NotFound
from decube.kube.charts import records
from decube.kube.metadata import annotations_of, labels_of
from decube.plans.api import unknown
from decube.plans.types import Apply, Change, Entry, HelmApply

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.cli.kubernetes.options import Session
    from decube.client.kubernetes.resource import Object

_MANAGER: Final = "helm"
_HOOK: Final = "helm.sh/hook"
_LOOKUPS_MAX: Final = 50
_RUNNING_KINDS: Final = ("Job", "Pod")
_INSTALL_ORDER: Final = (
    *("PriorityClass", "Namespace", "NetworkPolicy", "ResourceQuota", "LimitRange"),
    *("PodDisruptionBudget", "ServiceAccount", "Secret", "ConfigMap", "StorageClass"),
    *("PersistentVolume", "PersistentVolumeClaim", "CustomResourceDefinition", "ClusterRole"),
    *("ClusterRoleBinding", "Role", "RoleBinding", "Service", "DaemonSet", "Pod"),
    *("ReplicationController", "ReplicaSet", "Deployment", "HorizontalPodAutoscaler"),
    *("StatefulSet", "Job", "CronJob", "IngressClass", "Ingress", "APIService"),
)
"""As Helm's `InstallOrder`. Other kinds follow."""


class Release(NamedTuple):
    """A release of Helm, which may not be installed yet."""

    namespace: str
    name: str


class HelmUpgrade(NamedTuple):
    """The changes of an upgrade, and what a plan assumes about its hooks."""

    changes: list[Change]
    assumptions: list[Entry]


async def find_release(session: Session, objects: list[tuple[str, Object]]) -> Release | None:
    """Return the release that owns one of the objects. Raises `DecubeError`."""
    kinds = await session.kinds()
    for manifest in resolve_manifests(kinds, objects, "", session.namespace)[:_LOOKUPS_MAX]:
        with suppress(NotFound, Denied):
            marks = annotations_of(await session.api.call("GET", manifest.path))
            if records.RELEASE_NAME in marks and records.RELEASE_NAMESPACE in marks:
                return Release(marks[records.RELEASE_NAMESPACE], marks[records.RELEASE_NAME])
    return None


async def upgrade_of(
    session: Session, release: Release, objects: list[tuple[str, Object]], *, force: bool
) -> HelmUpgrade:
    """Return what `helm upgrade --install` would do. Raises `DecubeError`."""
    kinds, record = await session.kinds(), await _read_last_revision(session, release)
    action = "upgrade" if record else "install"
    report(f"planning `helm {action} {release.name} -n {release.namespace}`")
    manifests = sorted(resolve_manifests(kinds, objects, "", release.namespace), key=_position)
    served = [item for item in _objects_of(record, release) if kinds.of(item[1])]
    old = {_key(item): item for item in resolve_manifests(kinds, served, "", release.namespace)}
    # A release of Helm 3 stays with three-way merges, which know no conflicts.
    is_forced = force or (bool(record) and record.get("apply_method") != "ssa")
    own = [manifest for manifest in manifests if _HOOK not in annotations_of(manifest.obj)]
    changes: list[Change] = [*_hook_changes(manifests, f"pre-{action}")]
    for manifest in own:
        applied = HelmApply(
            manifest=_as_part_of(release, manifest),
            force_conflicts=is_forced,
            field_manager=_MANAGER,
            source=manifest.source,
            is_new=old.pop(_key(manifest), None) is None,
        )
        changes.append(applied)
    changes += [
        deletion_of(dropped.kind, dropped.namespace, dropped.name, ignore_not_found=True)
        for dropped in old.values()
        if not await _is_kept(session, dropped)
    ]
    changes += _hook_changes(manifests, f"post-{action}")
    assumptions = [
        unknown("HookAssumed", f"the hook {hook.reference} is assumed to succeed")
        for hook in manifests
        if hook.obj["kind"] in _RUNNING_KINDS
        and _events_of(hook) & {f"pre-{action}", f"post-{action}"}
    ]
    return HelmUpgrade(changes, assumptions)


async def _read_last_revision(session: Session, release: Release) -> Object:
    """Return the deployed revision, or else the last one; {} without any."""
    if record := await _read_from_driver(session, release, "secret"):
        return record
    with suppress(Denied):  # Then Helm could not use that driver either.
        return await _read_from_driver(session, release, "configmap")
    return {}


async def _read_from_driver(session: Session, release: Release, driver: str) -> Object:
    path = f"/api/v1/namespaces/{release.namespace}/{driver}s"
    for statuses in ("deployed", "failed,superseded"):
        selector = f"owner=helm,name={release.name},status in ({statuses})"
        listed = await session.api.call("GET", f"{path}?{urlencode({'labelSelector': selector})}")
        try:
            if items := listed["items"]:
                last = max(items, key=lambda item: int(labels_of(item)["version"]))
                return records.decode_record(last["data"]["release"], driver)
        except records.MALFORMED:
            hint = f"see `helm history {release.name} -n {release.namespace}`"
            raise Invalid(
                f"the record of the release {release.name} is damaged", hint=hint
            ) from None
    return {}


def _objects_of(record: Object, release: Release) -> list[tuple[str, Object]]:
    source = InputFile(f"the release {release.name}", str(record.get("manifest") or ""))
    return objects_in_documents(source.manifests(), source.name)


def _hook_changes(manifests: list[Manifest], event: str) -> Iterator[Change]:
    """Yield the hooks that stay after an event, such as a Secret that the release's pods need."""
    for hook in manifests:
        policy = annotations_of(hook.obj).get("helm.sh/hook-delete-policy", "")
        is_temporary = hook.obj["kind"] in _RUNNING_KINDS or "hook-succeeded" in policy
        if event in _events_of(hook) and not is_temporary:
            manifest = in_namespace(hook.obj, hook.namespace)
            yield Apply(manifest=manifest, force_conflicts=True, field_manager=_MANAGER)


def _events_of(hook: Manifest) -> set[str]:
    return {word.strip() for word in str(annotations_of(hook.obj).get(_HOOK, "")).split(",")}


def _as_part_of(release: Release, manifest: Manifest) -> Object:
    obj = in_namespace(manifest.obj, manifest.namespace)
    marks = {records.RELEASE_NAME: release.name, records.RELEASE_NAMESPACE: release.namespace}
    labels = {**labels_of(obj), "app.kubernetes.io/managed-by": "Helm"}
    metadata = {"labels": labels, "annotations": {**annotations_of(obj), **marks}}
    return obj | {"metadata": obj["metadata"] | metadata}


async def _is_kept(session: Session, dropped: Manifest) -> bool:
    try:
        live = await session.api.call("GET", dropped.path)
    except NotFound:
        return False
    return annotations_of(live).get("helm.sh/resource-policy") == "keep"


def _position(manifest: Manifest) -> int:
    kind = manifest.obj["kind"]
    return _INSTALL_ORDER.index(kind) if kind in _INSTALL_ORDER else len(_INSTALL_ORDER)


def _key(manifest: Manifest) -> tuple[str, str, str, str]:
    return manifest.kind.group, manifest.kind.plural, manifest.namespace, manifest.name
