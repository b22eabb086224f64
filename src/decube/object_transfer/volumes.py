"""Plans storage: the classes and volumes of claims, and whose files must move.

A provisioned volume stays behind, and its claim gets a new one. A volume that somebody wrote, or
one on NFS, is copied with the policy `Retain`: both clusters may then lead to the same files.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.volumes import (
    BETA_STORAGE_CLASS,
    DEFAULT_STORAGE_CLASS_ANNOTATIONS,
    LOCAL_PROVISIONER,
    PROVISIONED_BY,
)
from decube.object_transfer.items import (
    CLAIM,
    STATEFUL_SET,
    STORAGE_CLASS,
    VOLUME,
    Item,
    Key,
    merged,
    nested,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.client.kubernetes.resource import Object

_LOCAL_PATH_PROVISIONERS: Final = re.compile(
    r"rancher\.io/local-path|cluster\.local/.*local-path.*|(microk8s\.io/|k8s\.io/minikube-)hostpath"
)
_SYSTEM_PATHS: Final = re.compile(
    r"/|/(proc|sys|dev|run|etc|lib|usr|boot|tmp|var/(run|log)"
    r"|var/lib/(kubelet|docker|containerd|rancher))(/.*)?"
)


class DataMove(NamedTuple):
    """Files that a user must move: those of a claim, or of a workload's `hostPath`.

    `node` and `path` are where they are in the source, if that is known.
    """

    key: Key
    size: str = ""
    node: str = ""
    path: str = ""
    is_block: bool = False


def is_provisioned(volume: Item) -> bool:
    """Return whether a PersistentVolume belongs to a provisioner of its cluster."""
    return PROVISIONED_BY in volume.annotations and not volume.get("spec", "nfs")


def data_move_of(claim: Item, volume: Item | None) -> DataMove | None:
    """Return what must move for a claim; None if it is unbound, or its files are shared."""
    if not claim.get("spec", "volumeName"):
        return None
    spec = volume.obj["spec"] if volume else {}
    path = nested(spec, "hostPath", "path") or nested(spec, "local", "path") or ""
    if volume and not path and not is_provisioned(volume):
        return None
    terms = nested(spec, "nodeAffinity", "required", "nodeSelectorTerms") or ()
    nodes = [
        requirement["values"][0]
        for term in terms
        for requirement in (*term.get("matchExpressions", ()), *term.get("matchFields", ()))
        if requirement["key"] in ("kubernetes.io/hostname", "metadata.name")
        and requirement["operator"] == "In"
    ]
    size = str(claim.get("spec", "resources", "requests", "storage"))
    is_block = claim.get("spec", "volumeMode") == "Block"
    return DataMove(claim.key, size, nodes[0] if nodes else "", path, is_block)


def host_path_moves(workload: Item) -> list[DataMove]:
    """Return the `hostPath` volumes of a workload that seem to have its data."""
    spec = workload.pod_spec
    node = spec.get("nodeName") or nested(spec, "nodeSelector", "kubernetes.io/hostname") or ""
    sources = [volume["hostPath"] for volume in spec.get("volumes", ()) if "hostPath" in volume]
    return [
        DataMove(workload.key, node=node, path=source["path"])
        for source in sources
        if source.get("type", "") in ("", "Directory", "DirectoryOrCreate")
        and not _SYSTEM_PATHS.fullmatch(source["path"])
    ]


def claims_of(workload: Item, names: Iterable[str]) -> list[str]:
    """Return those of a namespace's claims that the pods of a workload use."""
    patterns = [
        re.escape(volume["persistentVolumeClaim"]["claimName"])
        for volume in workload.pod_spec.get("volumes", ())
        if "persistentVolumeClaim" in volume
    ]
    if workload.type == STATEFUL_SET:
        patterns += [
            re.escape(f"{nested(template, 'metadata', 'name')}-{workload.name}-") + r"\d+"
            for template in workload.get("spec", "volumeClaimTemplates") or ()
        ]
    return [name for name in names if re.fullmatch("|".join(patterns), name)]


def with_local_provisioner(storage_class: Item, *, may_be_default: bool) -> Item:
    """Return a class for the target. It keeps its name, which is immutable in claims."""
    patch: Object = {}
    if _LOCAL_PATH_PROVISIONERS.fullmatch(storage_class.get("provisioner")):
        patch = {
            "provisioner": LOCAL_PROVISIONER,
            "volumeBindingMode": "WaitForFirstConsumer",
            "parameters": None,
        }
    if not may_be_default and is_default_class(storage_class):
        patch["metadata"] = {"annotations": dict.fromkeys(DEFAULT_STORAGE_CLASS_ANNOTATIONS)}
    return storage_class.with_object(merged(storage_class.obj, patch))


def is_default_class(item: Item) -> bool:
    """Return whether an object is a default StorageClass."""
    return item.type == STORAGE_CLASS and any(
        item.annotations.get(name) == "true" for name in DEFAULT_STORAGE_CLASS_ANNOTATIONS
    )


def class_names_of(item: Item) -> set[str]:
    """Return the storage classes that a claim or the templates of a StatefulSet name."""
    templates = item.get("spec", "volumeClaimTemplates") if item.type == STATEFUL_SET else None
    claims = [item.obj] if item.type == CLAIM else templates or []
    return set(filter(None, (nested(claim, "spec", "storageClassName") for claim in claims)))


def with_mapped_classes(item: Item, classes: Mapping[str, str | None]) -> Item:
    """Return a claim, volume or StatefulSet with other storage classes; None removes one."""

    def mapped(obj: Object) -> Object:
        if (name := nested(obj, "metadata", "annotations", BETA_STORAGE_CLASS)) in classes:
            obj = merged(obj, {"metadata": {"annotations": {BETA_STORAGE_CLASS: classes[name]}}})
        if (name := nested(obj, "spec", "storageClassName")) in classes:
            obj = merged(obj, {"spec": {"storageClassName": classes[name]}})
        return obj

    if item.type in (CLAIM, VOLUME):
        return item.with_object(mapped(item.obj))
    if item.type == STATEFUL_SET and (templates := item.get("spec", "volumeClaimTemplates")):
        spec = {"volumeClaimTemplates": list(map(mapped, templates))}
        return item.with_object(merged(item.obj, {"spec": spec}))
    return item
