"""The definitions of `snapshot.storage.k8s.io/v1`, with the schemas of external-snapshotter.

They are served without being stored, so that a CSI driver's own CRDs can be installed at any time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.volume_snapshots import CLASSES, CONTENTS, GROUP, SNAPSHOTS

if TYPE_CHECKING:
    from decube.kube.metadata import Object

_CLAIM, _CONTENT = "persistentVolumeClaimName", "volumeSnapshotContentName"
_QUANTITY: Final = (
    r"^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))"
    r"(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$"
)
_REFERENCE_FIELDS: Final = (
    "apiVersion", "fieldPath", "kind", "name", "namespace", "resourceVersion", "uid"
)  # fmt: skip


def snapshot_definitions() -> list[Object]:
    """Return the three CustomResourceDefinitions."""
    return [_volume_snapshot(), _volume_snapshot_content(), _volume_snapshot_class()]


def _volume_snapshot() -> Object:
    source = _one_of(
        "What the snapshot is of. It cannot change.",
        {_CONTENT: "The content of an existing snapshot.", _CLAIM: "A claim in this namespace."},
    )
    class_name = _string("The class; by default that of the volume's driver.") | _rules(
        {"size(self) > 0": "volumeSnapshotClassName must not be the empty string when set"}
    )
    spec = _object("The request.", "source", source=source, volumeSnapshotClassName=class_name)
    size = _string("The least size of a claim that is restored from it.")
    status = _object(
        "The result.",
        boundVolumeSnapshotContentName=_string("Its content, which must refer back to it."),
        creationTime=_string("When the snapshot was taken.") | {"format": "date-time"},
        error=_error(),
        readyToUse=_ready(),
        restoreSize=size | {"pattern": _QUANTITY, "x-kubernetes-int-or-string": True},
        volumeGroupSnapshotName=_string("The group to which it belongs."),
    )
    columns = (
        ("ReadyToUse", "boolean", ".status.readyToUse"),
        ("SourcePVC", "string", f".spec.source.{_CLAIM}"),
        ("SourceSnapshotContent", "string", f".spec.source.{_CONTENT}"),
        ("RestoreSize", "string", ".status.restoreSize"),
        ("SnapshotClass", "string", ".spec.volumeSnapshotClassName"),
        ("SnapshotContent", "string", ".status.boundVolumeSnapshotContentName"),
        ("CreationTime", "date", ".status.creationTime"),
    )
    schema = _object("The files of a claim at one instant.", "spec", spec=spec, status=status)
    return _definition("VolumeSnapshot", SNAPSHOTS, ["vs"], schema, columns)


def _volume_snapshot_content() -> Object:
    reference = _object(
        "The VolumeSnapshot that may use it.",
        **{name: {"type": "string"} for name in _REFERENCE_FIELDS},
    )
    names = "both spec.volumeSnapshotRef.name and spec.volumeSnapshotRef.namespace must be set"
    reference |= _rules({"has(self.name) && has(self.__namespace__)": names})
    spec = _object(
        "The request.",
        *("deletionPolicy", "driver", "source", "volumeSnapshotRef"),
        deletionPolicy=_deletion_policy(),
        driver=_string("The driver that keeps the snapshot."),
        source=_one_of(
            "What the snapshot is of. It cannot change.",
            {"volumeHandle": "The driver's volume.", "snapshotHandle": "An existing snapshot."},
        ),
        sourceVolumeMode=_immutable("sourceVolumeMode", "Filesystem or Block."),
        volumeSnapshotClassName=_string("The class with which it was taken."),
        volumeSnapshotRef=reference | {"x-kubernetes-map-type": "atomic"},
    )
    integer = {"type": "integer", "format": "int64"}
    status = _object(
        "The result.",
        creationTime=integer | {"description": "When it was taken, in nanoseconds of Unix time."},
        error=_error(),
        readyToUse=_ready(),
        restoreSize=integer | {"description": "The size of its volume in bytes.", "minimum": 0},
        snapshotHandle=_string("The driver's name for the snapshot."),
        volumeGroupSnapshotHandle=_string("The driver's name for its group."),
    )
    columns = (
        ("ReadyToUse", "boolean", ".status.readyToUse"),
        ("RestoreSize", "integer", ".status.restoreSize"),
        ("DeletionPolicy", "string", ".spec.deletionPolicy"),
        ("Driver", "string", ".spec.driver"),
        ("VolumeSnapshotClass", "string", ".spec.volumeSnapshotClassName"),
        ("VolumeSnapshot", "string", ".spec.volumeSnapshotRef.name"),
        ("VolumeSnapshotNamespace", "string", ".spec.volumeSnapshotRef.namespace"),
    )
    spec |= _rules(_stays_set("sourceVolumeMode"))
    schema = _object("A snapshot in a driver's storage.", "spec", spec=spec, status=status)
    return _definition("VolumeSnapshotContent", CONTENTS, ["vsc", "vscs"], schema, columns)


def _volume_snapshot_class() -> Object:
    parameters = {"type": "object", "additionalProperties": {"type": "string"}}
    schema = _object(
        "How a driver takes snapshots.",
        *("deletionPolicy", "driver"),
        deletionPolicy=_deletion_policy(),
        driver=_string("The driver: decube.io/local, or the name of a CSI driver."),
        parameters=parameters | {"description": "Options of the driver."},
    )
    columns = (("Driver", "string", ".driver"), ("DeletionPolicy", "string", ".deletionPolicy"))
    return _definition("VolumeSnapshotClass", CLASSES, ["vsclass", "vsclasses"], schema, columns)


def _definition(
    kind: str,
    plural: str,
    short_names: list[str],
    schema: Object,
    columns: tuple[tuple[str, str, str], ...],
) -> Object:
    schema["properties"] |= {
        "apiVersion": {"type": "string"},
        "kind": {"type": "string"},
        "metadata": {"type": "object"},
    }
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": schema},
        "subresources": {"status": {}} if "status" in schema["properties"] else {},
        "additionalPrinterColumns": [
            {"name": name, "type": column_type, "jsonPath": path}
            for name, column_type, path in (
                *columns,
                ("Age", "date", ".metadata.creationTimestamp"),
            )
        ],
    }
    scope = "Namespaced" if plural == SNAPSHOTS else "Cluster"
    return {
        "metadata": {"name": f"{plural}.{GROUP}"},
        "spec": {"group": GROUP, "scope": scope, "versions": [version]},
        "status": {
            "acceptedNames": {"kind": kind, "plural": plural, "shortNames": short_names},
            "conditions": [{"type": "Established", "status": "True"}],
        },
    }


def _object(description: str, /, *required: str, **properties: Object) -> Object:
    schema = {"type": "object", "description": description, "properties": properties}
    return {**schema, "required": required} if required else schema


def _string(description: str) -> Object:
    return {"type": "string", "description": description}


def _immutable(name: str, description: str) -> Object:
    return _string(description) | _rules({"self == oldSelf": f"{name} is immutable"})


def _one_of(description: str, fields: dict[str, str]) -> Object:
    first, second = fields
    properties = {name: _immutable(name, text) for name, text in fields.items()}
    message = f"exactly one of {first} and {second} must be set"
    rules = {f"has(self.{first}) != has(self.{second})": message}
    return _object(description, **properties) | _rules(
        _stays_set(first) | _stays_set(second) | rules
    )


def _stays_set(name: str) -> dict[str, str]:
    return {f"!has(oldSelf.{name}) || has(self.{name})": f"{name} is required once set"}


def _rules(messages_by_rule: dict[str, str]) -> Object:
    rules = [{"rule": rule, "message": message} for rule, message in messages_by_rule.items()]
    return {"x-kubernetes-validations": rules}


def _ready() -> Object:
    return {"type": "boolean", "description": "Whether a claim can be restored from it."}


def _error() -> Object:
    return _object(
        "Why it is not ready.",
        message=_string("What went wrong."),
        time=_string("When that was first seen.") | {"format": "date-time"},
    )


def _deletion_policy() -> Object:
    description = "Whether the snapshot is deleted with its VolumeSnapshot."
    return _string(description) | {"enum": ["Delete", "Retain"]}
