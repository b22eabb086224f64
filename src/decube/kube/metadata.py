"""Accessors for the `ObjectMeta` of any object: name, uid, labels, owners and finalizers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, ReadOnly, TypedDict, cast

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from decube.kube.api import ObjectMeta, ObjectReference, OwnerReference

LAST_APPLIED_ANNOTATION: Final = "kubectl.kubernetes.io/last-applied-configuration"

Object = dict[str, Any]
"""An object without a static type, like `Unstructured`: for storage, patches, custom resources."""
type JsonValue = Any
"""Any decoded JSON value, for code that walks objects without knowing their types."""
CONTROLLER_FIELD_MANAGER: Final = "kube-controller-manager"


class KubernetesObject(TypedDict, total=False):
    """The fields that every Kubernetes object has, like `client.Object`."""

    apiVersion: ReadOnly[str]
    kind: ReadOnly[str]
    metadata: ReadOnly[ObjectMeta]


type AnyObject = KubernetesObject | Object
type ObjectKey = tuple[str, str]
"""The namespace and name of an object. The namespace is "" for a cluster-scoped kind."""


def metadata_of(item: AnyObject) -> ObjectMeta:
    """Return the metadata of an object of any kind."""
    return item["metadata"]


def name_of(item: AnyObject) -> str:
    """Return the name of an object."""
    return item["metadata"]["name"]


def name_or_generate_name(item: AnyObject) -> str:
    """Return `name`, or else `generateName`: mutating admission runs before name generation."""
    return item["metadata"].get("name") or item["metadata"].get("generateName", "")


def namespace_of(item: AnyObject) -> str:
    """Return the namespace of an object, "" if it is cluster-scoped."""
    return item["metadata"].get("namespace", "")


def key_of(item: AnyObject) -> ObjectKey:
    """Return the namespace and name of an object."""
    metadata = item["metadata"]
    return metadata.get("namespace", ""), metadata["name"]


def uid_of(item: AnyObject) -> str:
    """Return the uid of an object."""
    return item["metadata"]["uid"]


def labels_of(item: AnyObject) -> dict[str, str]:
    """Return the labels of an object."""
    return item["metadata"].get("labels") or {}


def annotations_of(item: AnyObject) -> dict[str, str]:
    """Return the annotations of an object or a template."""
    return item.get("metadata", {}).get("annotations") or {}


def is_terminating(item: AnyObject) -> bool:
    """Return whether an object has a `deletionTimestamp`."""
    return bool(item["metadata"].get("deletionTimestamp"))


def controller_of(item: AnyObject) -> OwnerReference | None:
    """Return the owner reference with `controller: true`, like `metav1.GetControllerOf`."""
    owners = metadata_of(item).get("ownerReferences") or ()
    return next((owner for owner in owners if owner.get("controller")), None)


def new_controller_reference(owner: AnyObject) -> OwnerReference:
    """Return the reference that makes `owner` a controller, like `metav1.NewControllerRef`."""
    return {
        "apiVersion": owner["apiVersion"],
        "kind": owner["kind"],
        "name": name_of(owner),
        "uid": uid_of(owner),
        "controller": True,
        "blockOwnerDeletion": True,
    }


def object_reference(obj: AnyObject) -> ObjectReference:
    """Return the kind, namespace, name and uid of a namespaced object, as in `targetRef`."""
    namespace, name = key_of(obj)
    return {"kind": obj["kind"], "namespace": namespace, "name": name, "uid": uid_of(obj)}


def has_finalizer(obj: AnyObject, finalizer: str) -> bool:
    """Return whether `metadata.finalizers` contains a finalizer."""
    return finalizer in (metadata_of(obj).get("finalizers") or ())


def with_metadata[AnyObjectT: AnyObject](obj: AnyObjectT, fields: ObjectMeta) -> AnyObjectT:
    """Return a shallow copy of an object with the given fields of `metadata` replaced."""
    return cast("AnyObjectT", {**obj, "metadata": {**metadata_of(obj), **fields}})


def with_annotations[AnyObjectT: AnyObject](
    obj: AnyObjectT, annotations: Mapping[str, str]
) -> AnyObjectT:
    """Return a shallow copy of an object with the given annotations added."""
    return with_metadata(obj, {"annotations": {**annotations_of(obj), **annotations}})


def with_finalizer[AnyObjectT: AnyObject](obj: AnyObjectT, finalizer: str) -> AnyObjectT:
    """Return an object with a finalizer added, like `controllerutil.AddFinalizer`."""
    if has_finalizer(obj, finalizer):
        return obj
    return with_metadata(obj, {"finalizers": [*metadata_of(obj).get("finalizers", ()), finalizer]})


def without_finalizer[AnyObjectT: AnyObject](obj: AnyObjectT, finalizer: str) -> AnyObjectT:
    """Return an object with a finalizer removed, like `controllerutil.RemoveFinalizer`."""
    if not has_finalizer(obj, finalizer):
        return obj
    finalizers = [name for name in metadata_of(obj)["finalizers"] if name != finalizer]
    return with_metadata(obj, {"finalizers": finalizers})


def without_owner_references_to[AnyObjectT: AnyObject](
    obj: AnyObjectT, uids: Collection[str]
) -> AnyObjectT:
    """Return a shallow copy of an object without its owner references to the given uids."""
    owners = metadata_of(obj).get("ownerReferences", ())
    kept = [owner for owner in owners if owner["uid"] not in uids]
    return with_metadata(obj, {"ownerReferences": kept})
