"""An object with its resource, and the labels and annotations that a migration puts on it."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.client.kubernetes.discovery import ApiResource
    from decube.client.kubernetes.resource import Object, Resource

PREFIX: Final = "migrate.decube.io/"
SOURCE_HASH: Final = PREFIX + "source-hash"
"""The fingerprint of the original when it was last copied."""
TARGET_HASH: Final = PREFIX + "target-hash"
"""The fingerprint of the copy at that time."""
REPLICAS: Final = PREFIX + "replicas"
FIELD_OWNERS: Final = PREFIX + "field-owners"
"""The managers of a held field, between the two writes that start a workload."""
OPERATOR: Final = PREFIX + "operator"
"""The annotation of a held workload that would start others, which have volumes."""
DATA: Final = PREFIX + "data"
"""The annotation of a claim whose files must move: `pending`, then `copied`."""
OWNERS: Final = PREFIX + "owners"
"""The annotation with the owner references of an object in a backup, whose uids will change."""
MANAGER: Final = "decube-migrate"
"""An object that has this field manager is only partly copied."""

CLAIM: Final = "PersistentVolumeClaim"
VOLUME: Final = "PersistentVolume"
CRD: Final = "CustomResourceDefinition.apiextensions.k8s.io"
STORAGE_CLASS: Final = "StorageClass.storage.k8s.io"
STATEFUL_SET: Final = "StatefulSet.apps"
JOB: Final = "Job.batch"
CRON_JOB: Final = "CronJob.batch"
RBAC: Final = "rbac.authorization.k8s.io"
ADMISSION: Final = "admissionregistration.k8s.io"
API_SERVICE: Final = "APIService.apiregistration.k8s.io"
_TEMPLATE: Final = ("spec", "template", "spec")
POD_SPEC_PATHS: Final = {
    "Deployment.apps": _TEMPLATE,
    STATEFUL_SET: _TEMPLATE,
    "DaemonSet.apps": _TEMPLATE,
    "ReplicaSet.apps": _TEMPLATE,
    "ReplicationController": _TEMPLATE,
    JOB: _TEMPLATE,
    CRON_JOB: ("spec", "jobTemplate", *_TEMPLATE),
    "Pod": ("spec",),
}
"""The workloads."""
_BUILT_IN_GROUPS: Final = ("", "apps", "batch", "autoscaling", "policy")


class Key(NamedTuple):
    """Identifies an object in any cluster. `type` is the kind with its group: `Job.batch`."""

    type: str
    namespace: str
    name: str

    def __str__(self) -> str:
        """Return the key as users see it: `job shop/backup`."""
        kind, _, group = self.type.lower().partition(".")
        is_known = group in _BUILT_IN_GROUPS or group.endswith(".k8s.io")
        name = f"{self.namespace}/{self.name}" if self.namespace else self.name
        return f"{kind if is_known else self.type.lower()} {name}"


class Note(NamedTuple):
    """What there is to say about an object or a resource."""

    subject: str
    reason: str


@dataclass(frozen=True)
class Item:
    """An object of a cluster. Nothing changes `obj`."""

    kind: ApiResource
    obj: Object

    @property
    def type(self) -> str:
        """The kind with its group."""
        return type_of(self.kind)

    @property
    def key(self) -> Key:
        """The type, namespace and name."""
        return Key(self.type, self.namespace, self.name)

    @property
    def name(self) -> str:
        """The name."""
        return str(self.obj["metadata"]["name"])

    @property
    def namespace(self) -> str:
        """The namespace, "" for a cluster-scoped object."""
        return str(self.obj["metadata"].get("namespace", ""))

    @property
    def uid(self) -> str:
        """The uid, "" if the object is not stored."""
        return str(self.obj["metadata"].get("uid", ""))

    @property
    def labels(self) -> dict[str, str]:
        """The labels."""
        return self.get("metadata", "labels") or {}

    @property
    def annotations(self) -> dict[str, str]:
        """The annotations."""
        return self.get("metadata", "annotations") or {}

    @property
    def owners(self) -> list[Object]:
        """The owner references."""
        return self.get("metadata", "ownerReferences") or []

    @property
    def managers(self) -> list[Object]:
        """The entries of `managedFields`."""
        return self.get("metadata", "managedFields") or []

    @property
    def pod_spec(self) -> Object:
        """The spec of a workload's pods; empty for other objects."""
        path = POD_SPEC_PATHS.get(self.type)
        return (self.get(*path) or {}) if path else {}

    @property
    def pod_labels(self) -> dict[str, str]:
        """The labels of a workload's pods; empty for other objects."""
        path = POD_SPEC_PATHS.get(self.type)
        return (self.get(*path[:-1], "metadata", "labels") or {}) if path else {}

    @property
    def is_custom(self) -> bool:
        """Whether this seems to be a custom resource, for which an operator may act."""
        return self.kind.group not in _BUILT_IN_GROUPS and not self.kind.group.endswith(".k8s.io")

    def get(self, *path: str) -> Any:  # noqa: ANN401 - any JSON
        """Return a nested field, None if it is missing."""
        return nested(self.obj, *path)

    def path(self, subresource: str = "") -> str:
        """Return the object's URL path."""
        return self.kind.resource.path(self.namespace, self.name, subresource)

    def with_object(self, obj: Object) -> Item:
        """Return another object of the same resource."""
        return Item(self.kind, obj)


@dataclass(frozen=True)
class Inventory:
    """The objects of a cluster, and the resources that could not be read.

    `optional` and `denied` have those of `unread` that a user who asks for some namespaces may not
    list: what is no part of these namespaces, and the rest.
    """

    items: list[Item]
    unread: list[Note] = field(default_factory=list)
    optional: set[Note] = field(default_factory=set)
    denied: dict[Note, Resource] = field(default_factory=dict)

    def gaps(self, served: Collection[Resource] | None = None) -> list[Note]:
        """Return the unread resources that may have requested objects, for a target if given."""
        ignored = set(self.optional)
        if served is not None:
            ignored |= {note for note, resource in self.denied.items() if resource not in served}
        return [note for note in self.unread if note not in ignored]


def type_of(kind: ApiResource) -> str:
    """Return the kind of a resource with its group."""
    return f"{kind.name}.{kind.group}" if kind.group else kind.name


def nested(value: Any, *path: str) -> Any:  # noqa: ANN401 - any JSON
    """Return a nested field, None if it is missing."""
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value


def nest(path: tuple[str, ...], value: object) -> Object:
    """Return an object with one nested field."""
    return {path[0]: nest(path[1:], value) if path[1:] else value}


def merged(obj: Object, patch: Object) -> Object:
    """Return an object after a JSON merge patch. It shares the unchanged parts."""
    result = dict(obj)
    for name, value in patch.items():
        if value is None:
            result.pop(name, None)
        elif isinstance(value, dict):
            old = result.get(name)
            result[name] = merged(old if isinstance(old, dict) else {}, value)
        else:
            result[name] = value
    return result


def merge_patch_between(old: Object, new: Object) -> Object:
    """Return the JSON merge patch that turns one object into another."""
    patch: Object = {}
    for name, value in old.items():
        if name not in new:
            patch[name] = None
        elif isinstance(value, dict) and isinstance(new[name], dict):
            if inner := merge_patch_between(value, new[name]):
                patch[name] = inner
        elif value != new[name]:
            patch[name] = new[name]
    return patch | {name: value for name, value in new.items() if name not in old}


def is_finished_job(item: Item) -> bool:
    """Return whether an object is a Job that has succeeded or failed."""
    return item.type == JOB and any(
        condition["type"] in ("Complete", "Failed") and condition["status"] == "True"
        for condition in item.get("status", "conditions") or ()
    )
