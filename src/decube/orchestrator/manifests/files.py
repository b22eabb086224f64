"""Reads manifest files, and marks each object with the file that it comes from."""

from __future__ import annotations

import hashlib
import json
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.documents.manifests import KUBECTL, objects_in_documents
from decube.kit.documents.yaml_reader import YamlError, parse_documents
from decube.kit.errors import Invalid, system_reason
from decube.kit.text import read_text
from decube.model.timestamps import rfc3339_micro

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kube.metadata import Object

_FILE_BYTES_MAX: Final = 32 * 2**20
_FIRST_KINDS: Final = (
    "Namespace",
    "CustomResourceDefinition",
    "PriorityClass",
    "StorageClass",
    "ServiceAccount",
    "ClusterRole",
    "Role",
    "ClusterRoleBinding",
    "RoleBinding",
    "Secret",
    "ConfigMap",
    "Service",
)
_LAST_KINDS: Final = ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
"""A webhook can reject everything until its own pods run."""


class ManifestSourceFileInfo(NamedTuple):
    """The file, modification time and hash of the manifest from which an object was applied.

    Stored in the object's annotations, so that one write updates both the object and this record.
    """

    source: str = ""
    """`SERVER:FILE`."""
    modified: str = ""
    """In UTC and of fixed width, so that later times compare as greater."""
    digest: str = ""

    @classmethod
    def from_annotations(cls, item: Object) -> ManifestSourceFileInfo:
        """Parse an object's `decube.io/manifest-*` annotations. Missing ones become ""."""
        annotations = item.get("metadata", {}).get("annotations") or {}
        return cls(*(annotations.get(f"decube.io/manifest-{name}", "") for name in cls._fields))

    def as_annotations(self) -> dict[str, str]:
        """Return the manifest's file name, mtime and hash as `decube.io/manifest-*` annotations."""
        return {f"decube.io/manifest-{name}": value for name, value in self._asdict().items()}


class Manifest(NamedTuple):
    """One Kubernetes object from a manifest file."""

    item: Object
    origin: ManifestSourceFileInfo

    @property
    def kind_and_name(self) -> str:
        """The kind and name of the object, for messages."""
        return f"{self.item['kind']} {self.item['metadata']['name']}"

    @property
    def apply_order(self) -> int:
        """The sort key for applying manifests, so that an object follows its dependencies."""
        kind = self.item["kind"]
        if kind in _FIRST_KINDS:
            return _FIRST_KINDS.index(kind)
        return len(_FIRST_KINDS) + (kind in _LAST_KINDS)


def read_manifest_file(file: Path, name: str, server: str) -> list[Manifest]:
    """Read all objects of a manifest file, named `name` in errors. Blocks. Raises `Invalid`."""
    try:
        status = file.stat()
        if status.st_size > _FILE_BYTES_MAX:
            raise Invalid(f"{name} is larger than {_FILE_BYTES_MAX >> 20} MiB: split it")
        documents = _parse_yaml_documents(read_text(file), name)
    except OSError as error:
        raise Invalid(f"cannot read {name}: {system_reason(error)}") from error
    except ValueError as error:
        raise Invalid(f"{name} is not valid YAML or JSON: {error}") from error
    modified = rfc3339_micro(datetime.fromtimestamp(status.st_mtime, UTC))
    return [
        Manifest(item, ManifestSourceFileInfo(f"{server}:{name}", modified, _hash_manifest(item)))
        for _, item in objects_in_documents(documents, name)
    ]


def _parse_yaml_documents(text: str, name: str) -> list[object]:
    try:
        return parse_documents(text, KUBECTL, repeated=[])
    except YamlError as error:
        if "Secret" not in text:
            raise
        # The reason goes to the log and to an event, and would quote a password such as *abc.
        raise Invalid(
            f"{name} is not valid YAML or JSON{error.position}: "
            "`decube apply --dry-run -f FILE` says why"
        ) from None


def _hash_manifest(item: Object) -> str:
    return hashlib.sha256(json.dumps(item, sort_keys=True).encode()).hexdigest()[:32]
