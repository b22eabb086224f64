"""Turns the objects of a cluster into manifests that any Kubernetes cluster accepts."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import quote

from decube.kube.volumes import LOCAL_PROVISIONER
from decube.transfer.copies import manifest_of, portable_items
from decube.transfer.exclusions import Exclusion
from decube.transfer.items import CLAIM, STORAGE_CLASS, Inventory, Item, Key, is_finished_job
from decube.transfer.order import stage_of
from decube.transfer.volumes import with_mapped_classes

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.client.kubernetes.resource import Object

_LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
_FILE_NAME_LENGTH_MAX: Final = 200


class Export(NamedTuple):
    """The manifests in an order in which they can be applied, and why others are left out."""

    manifests: list[Item]
    excluded: dict[Key, Exclusion]


def plan_export(inventory: Inventory, namespaces: Sequence[str]) -> Export:
    """Return the manifests of a cluster, or of some of its namespaces."""
    items, excluded = portable_items(inventory, namespaces, replace_components=False)
    for item in items:
        if reason := _why_left_out(item):
            excluded[item.key] = Exclusion(is_replaced=False, reason=reason)
    kept = {item.key for item in items} - excluded.keys()
    # Without a class, a claim gets the default one of its next cluster.
    classes = {
        item.name: None
        for item in inventory.items
        if item.type == STORAGE_CLASS and item.get("provisioner") == LOCAL_PROVISIONER
    }
    manifests = [
        _readable(with_mapped_classes(manifest_of(item, kept), classes))
        for item in items
        if item.key in kept
    ]
    return Export(sorted(manifests, key=lambda item: (stage_of(item), item.key)), excluded)


def relative_path(manifest: Item) -> str:
    """Return a manifest's file, such that the order of the paths is that of the stages."""
    stage = stage_of(manifest)
    name = quote(f"{manifest.type.lower()}_{manifest.name}", safe="")
    if len(name) > _FILE_NAME_LENGTH_MAX or name != name.lower():  # File systems may ignore case.
        digest = hashlib.sha256(name.encode()).hexdigest()[:10]
        name = f"{name[:_FILE_NAME_LENGTH_MAX]}_{digest}"
    directories = filter(None, (f"{stage:02}-{stage.name.lower()}", manifest.namespace))
    return "/".join((*directories, f"{name}.yaml"))


def _why_left_out(item: Item) -> str:
    if is_finished_job(item):
        return "they have finished, and must not run again"
    if item.type == STORAGE_CLASS and item.get("provisioner") == LOCAL_PROVISIONER:
        return "only DeCube has their provisioner"
    # An operator cannot make the same keys or files again.
    if item.type not in ("Secret", CLAIM) and any(owner.get("controller") for owner in item.owners):
        return "controllers create them again"
    return ""


def _readable(manifest: Item) -> Item:
    obj: Object = {name: value for name, value in manifest.obj.items() if name != "status"}
    metadata = obj["metadata"] = {**obj["metadata"], "annotations": {**manifest.annotations}}
    metadata["annotations"].pop(_LAST_APPLIED, None)
    if not metadata["annotations"]:
        del metadata["annotations"]
    return manifest.with_object(obj)
