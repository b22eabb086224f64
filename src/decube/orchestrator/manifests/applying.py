"""Applies one manifest, unless a newer file describes the same object.

Every server applies its own directory, and the directories can differ. The file that was modified
last wins, so a server that restarts with an old copy does not undo a change.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.offload import estimate_json_cost
from decube.kube.charts.specs import (
    CHART_DEFINITION,
    CHARTS_GROUP,
    DEFINITIONS_FILE,
    is_of_charts_addon,
)
from decube.kube.errors import StatusError, bad_request, conflict, ignore_status
from decube.kube.kinds import CUSTOM_RESOURCE_DEFINITIONS, PODS, built_in_kind
from decube.orchestrator.manifests.files import Manifest, ManifestSourceFileInfo, read_manifest_file
from decube.registry.apply import server_side_apply
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object, ObjectKey
    from decube.registry.service import Registry

FIELD_MANAGER: Final = "decube-manifests"
_REASONS_THAT_QUOTE_VALUES: Final = ("BadRequest", "InternalError", "Invalid")


def choose_newer_manifest_file(
    own: ManifestSourceFileInfo, stored: ManifestSourceFileInfo
) -> ManifestSourceFileInfo | None:
    """Decide whether the local manifest file wins over the file last applied to the same object.

    Each server applies its own directory of manifests. Returns the file information to annotate the
    object with, or None to skip the local file because a different, newer file was applied.
    """
    if own.digest == stored.digest:
        return stored  # Equal copies on several servers cause no writes.
    return own if own.source == stored.source or own.modified > stored.modified else None


async def apply_manifest_unless_outdated(
    registry: Registry, kinds: Iterable[ResourceKind], manifest: Manifest
) -> str:
    """Apply a manifest, unless a newer file describes the same object.

    Returns "" if applied, or else the newer file as `SERVER:FILE`. Raises `StatusError` and storage
    errors.
    """
    kind, metadata = _resolve_manifest_kind(kinds, manifest.item), manifest.item["metadata"]
    namespace, annotations = metadata.get("namespace") or "default", metadata.get("annotations")
    if not isinstance(namespace, str) or not isinstance(annotations or {}, dict):
        raise bad_request("metadata.namespace must be a string, and metadata.annotations a map")
    key = (namespace if kind.is_namespaced else "", metadata["name"])
    stored = await _read_applied_manifest_annotations(registry, kind, key)
    origin = choose_newer_manifest_file(manifest.origin, stored)
    if origin is None:
        return stored.source

    def fail_if_applied_concurrently(live: Object) -> None:
        # If another server was faster, the next attempt compares again.
        if _applied_manifest_of(kind, live) != stored:
            raise conflict(kind, key[1])

    annotations = {**(annotations or {}), **origin.as_annotations()}
    config = {**manifest.item, "metadata": {**metadata, "annotations": annotations}}
    options = WriteOptions(
        manager=FIELD_MANAGER,
        validation="Strict",
        is_forced=True,
        patch_weight=estimate_json_cost(msgspec.json.encode(config)),
    )
    try:
        await server_side_apply(
            registry, kind, key, config, options, precondition=fail_if_applied_concurrently
        )
    except StatusError as error:
        if kind.group_resource == "secrets" and error.reason in _REASONS_THAT_QUOTE_VALUES:
            raise bad_request("it is invalid; `decube apply --dry-run -f FILE` says why") from None
        raise
    return ""


async def enable_charts_unless_defined(registry: Registry) -> None:
    """Create the add-on `charts` for a file with a HelmChart. Raises `StatusError`."""
    with ignore_status("NotFound"):
        await registry.get(CUSTOM_RESOURCE_DEFINITIONS, "", CHART_DEFINITION)
        return
    manifests = await asyncio.to_thread(read_manifest_file, DEFINITIONS_FILE, "charts", "")
    for item, _ in manifests:
        kind = built_in_kind(item["apiVersion"], item["kind"])
        key = (item["metadata"].get("namespace", ""), item["metadata"]["name"])
        with ignore_status("NotFound"):
            existing = await registry.get(kind, *key)
            if not is_of_charts_addon(dict(existing)):
                raise bad_request(f"the add-on charts needs the name of {item['kind']} {key[1]}")
            continue
        with ignore_status("AlreadyExists"):
            await registry.create(kind, item, WriteOptions(manager=FIELD_MANAGER))


def _resolve_manifest_kind(kinds: Iterable[ResourceKind], item: Object) -> ResourceKind:
    for kind in kinds:
        if (kind.api_version, kind.kind) == (item["apiVersion"], item["kind"]):
            return kind
    if (item["apiVersion"], item["kind"]) == (f"{CHARTS_GROUP}/v1", "HelmChartConfig"):
        raise bad_request("it has no effect without a HelmChart: add that, or remove this object")
    raise bad_request(
        f"the server has no {item['kind']} in {item['apiVersion']}: check both, or add its "
        "CustomResourceDefinition"
    )


async def _read_applied_manifest_annotations(
    registry: Registry, kind: ResourceKind, key: ObjectKey
) -> ManifestSourceFileInfo:
    with ignore_status("NotFound"):
        return _applied_manifest_of(kind, await registry.get(kind, *key))
    return ManifestSourceFileInfo()


def _applied_manifest_of(kind: ResourceKind, item: Object) -> ManifestSourceFileInfo:
    """Return the file that an object comes from. A record has none, whatever it claims."""
    is_record = kind is PODS and not item.get("spec", {}).get("containers")
    return ManifestSourceFileInfo() if is_record else ManifestSourceFileInfo.from_annotations(item)
