"""Reads the manifests of an add-on, in the order in which they can be applied."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.kit.documents.manifests import KUBECTL, MANIFEST_SUFFIXES, list_items
from decube.kit.documents.yaml_reader import YamlError, parse_documents

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kube.metadata import Object

_FIRST_KINDS: Final = ("Namespace", "CustomResourceDefinition", "PriorityClass", "ServiceAccount")


class Manifest(NamedTuple):
    """An object with `apiVersion`, `kind` and `metadata`, and its file."""

    obj: Object
    file: Path

    def __str__(self) -> str:
        return f"{self.file} {self.obj['kind']}/{self.name}"

    @property
    def name(self) -> str:
        """The name, or the prefix from which the server generates it."""
        metadata = self.obj["metadata"]
        return str(metadata.get("name") or metadata.get("generateName", ""))


def read_manifests(directory: Path) -> tuple[list[Manifest], list[str]]:
    """Return the objects below a directory, and an error for each file that is no YAML or JSON.

    Documents that are no objects, such as the values of a chart, are left out.
    """
    manifests, errors = [], []
    for file in sorted(path for path in directory.rglob("*") if path.suffix in MANIFEST_SUFFIXES):
        try:
            documents = parse_documents(file.read_text(), KUBECTL, repeated=[])
        except YamlError as error:
            errors.append(f"{file}: {error}")
            continue
        for document in documents:
            items = list_items(document) if isinstance(document, dict) else None
            manifests += [Manifest(obj, file) for obj in items or [document] if _is_object(obj)]
    return sorted(manifests, key=lambda manifest: manifest.obj["kind"] not in _FIRST_KINDS), errors


def _is_object(document: Any) -> bool:  # noqa: ANN401 - any JSON
    fields = {"apiVersion": str, "kind": str, "metadata": dict}
    return isinstance(document, dict) and all(
        isinstance(document.get(name), expected) for name, expected in fields.items()
    )
