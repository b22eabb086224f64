"""Turns the objects of a cluster into manifests: for any Kubernetes cluster, or for a backup."""

from __future__ import annotations

import hashlib
import json
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import quote

from decube.kube.volumes import LOCAL_PROVISIONER
from decube.object_transfer.addresses import (
    find_port_holders,
    fixed_cluster_ip,
    fixed_ip_families,
    port_precedence,
)
from decube.object_transfer.copies import manifest_of, portable_items
from decube.object_transfer.exclusions import Exclusion
from decube.object_transfer.holds import held, is_idle, release_patch, released
from decube.object_transfer.items import (
    CLAIM,
    CRON_JOB,
    JOB,
    OWNERS,
    STORAGE_CLASS,
    Inventory,
    Item,
    Key,
    Note,
    is_finished_job,
    merged,
)
from decube.object_transfer.order import stage_of
from decube.object_transfer.volumes import with_mapped_classes

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.client.kubernetes.resource import Object

_LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
_FILE_NAME_LENGTH_MAX: Final = 200


class Export(NamedTuple):
    """The manifests in an order in which they can be applied, and why others are left out."""

    manifests: list[Item]
    excluded: dict[Key, Exclusion]


def plan_export(inventory: Inventory, namespaces: Sequence[str], *, hold: bool = True) -> Export:
    """Return the manifests of a cluster, or of some of its namespaces, for any cluster.

    With `hold`, CronJobs and Jobs are suspended, since they would run in both clusters.
    """
    items, excluded = _select(inventory, namespaces)
    kept = {item.key for item in items}
    # Without a class, a claim gets the default one of its next cluster.
    classes = {
        item.name: None
        for item in inventory.items
        if item.type == STORAGE_CLASS and item.get("provisioner") == LOCAL_PROVISIONER
    }
    manifests = []
    for item in items:
        manifest = _readable(with_mapped_classes(manifest_of(item, kept), classes))
        if hold and item.type in (JOB, CRON_JOB):
            manifest = manifest.with_object(merged(manifest.obj, {"spec": {"suspend": True}}))
        manifests.append(manifest)
    return Export(manifests, excluded)


def plan_saved_objects(inventory: Inventory, namespaces: Sequence[str]) -> Export:
    """Return the manifests of a backup, with all that a restore can give back."""
    items, excluded = _select(inventory, namespaces)
    kept = {item.key for item in items}
    manifests = []
    for item in items:
        manifest = manifest_of(item, kept)
        if release_patch(item):
            manifest = held(manifest)
        change: Object = {}
        if address := fixed_cluster_ip(item):
            change["spec"] = {"clusterIP": address}
        if families := fixed_ip_families(item):
            change.setdefault("spec", {})["ipFamilies"] = families
        if item.owners:
            change["metadata"] = {"annotations": {OWNERS: json.dumps(item.owners)}}
        manifests.append(manifest.with_object(merged(manifest.obj, change)))
    return Export(manifests, excluded)


def find_changes(inventory: Inventory, export: Export) -> Iterator[Note]:
    """Yield what will differ once the manifests of an export are applied."""
    manifests = {manifest.key: manifest for manifest in export.manifests}
    originals = [item for item in inventory.items if item.key in manifests]
    for item in originals:
        if address := fixed_cluster_ip(item):
            yield Note(str(item.key), f"it gets another cluster IP than its fixed {address}")
        if is_idle(manifests[item.key]) and not is_idle(released(item)):
            yield Note(str(item.key), "it is suspended until you set `spec.suspend: false`")
    for key, holders in find_port_holders(originals).items():
        for port, holder in holders.items():
            yield Note(str(key), f"{holder} has {port} too: apply that a second earlier")


def relative_path(manifest: Item) -> str:
    """Return a manifest's file, such that the order of the paths is that of the stages."""
    stage = stage_of(manifest)
    name = quote(f"{manifest.type.lower()}_{manifest.name}", safe="")
    if len(name) > _FILE_NAME_LENGTH_MAX or name != name.lower():  # File systems may ignore case.
        digest = hashlib.sha256(name.encode()).hexdigest()[:10]
        name = f"{name[:_FILE_NAME_LENGTH_MAX]}_{digest}"
    directories = filter(None, (f"{stage:02}-{stage.name.lower()}", manifest.namespace))
    return "/".join((*directories, f"{name}.yaml"))


def _select(
    inventory: Inventory, namespaces: Sequence[str]
) -> tuple[list[Item], dict[Key, Exclusion]]:
    """Return the stored objects that get manifests, in their order, and why the others do not."""
    items, excluded = portable_items(inventory, namespaces, replace_components=False)
    for item in items:
        if reason := _why_left_out(item):
            excluded[item.key] = Exclusion(is_replaced=False, reason=reason)

    def position(item: Item) -> tuple[object, ...]:
        without_owners = item.with_object(merged(item.obj, {"metadata": {"ownerReferences": None}}))
        return stage_of(without_owners), port_precedence(item), item.key

    return sorted((item for item in items if item.key not in excluded), key=position), excluded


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
