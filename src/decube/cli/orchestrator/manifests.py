"""Reads manifests: files, directories and standard input, with any number of documents."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, NamedTuple

from cyclopts import Parameter

from decube.cli.documents import read_manifests
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ApiResource, ResourceMapper
    from decube.client.kubernetes.resource import Object

Files = Annotated[
    tuple[Path, ...],
    Parameter(
        name=["--file", "-f"],
        negative=(),
        allow_leading_hyphen=True,
        help="YAML or JSON, or a directory with such files; - is standard input. Can be repeated.",
    ),
]
Recursive = Annotated[
    bool, Parameter(name=["--recursive", "-R"], negative=(), help="Read subdirectories, too.")
]
_ENDINGS: Final = (".yaml", ".yml", ".json")


class Manifest(NamedTuple):
    """An object of a file, with its kind and its namespace."""

    kind: "ApiResource"
    namespace: str
    item: "Object"
    source: str

    @property
    def name(self) -> str:
        """The name of the object."""
        return str(self.item["metadata"]["name"])

    @property
    def path(self) -> str:
        """The path of the object."""
        return self.kind.resource.path(self.namespace, self.name)

    @property
    def reference(self) -> str:
        """The object as people type it."""
        return self.kind.reference(self.name)


def read_objects(files: Sequence[Path], *, recursive: bool) -> list[tuple[str, "Object"]]:
    """Return the objects of all files with the names of the files. Raises `Invalid`."""
    if not files:
        raise Invalid("--file is required", field="file")
    found = []
    for path in (one for file in files for one in _files(file, recursive=recursive)):
        source, documents = read_manifests(path)
        for number, document in enumerate(documents, 1):
            place = f"{source}, document {number}" if len(documents) > 1 else source
            found += [(place, item) for item in _items(document, place)]
    if not found:
        raise Invalid(f"{', '.join(map(str, files))}: there are no objects", field="file")
    return found


def with_kinds(
    kinds: "ResourceMapper", objects: Sequence[tuple[str, "Object"]], given: str, usual: str
) -> list[Manifest]:
    """Find the kind and namespace of each object. Raises `Invalid`.

    `given` is the namespace that the user typed, and `usual` the one for objects without.
    """
    manifests = []
    for source, item in objects:
        kind = kinds.of(item)
        if kind is None:
            raise Invalid(
                f"{source}: the server has no {item['kind']} in {item['apiVersion']}",
                hint="check apiVersion and kind; a custom resource needs its definition first",
            )
        namespace = item["metadata"].get("namespace") or ""
        if kind.is_namespaced and given and namespace and namespace != given:
            raise Invalid(
                f'{source}: the namespace "{namespace}" does not match --namespace "{given}"',
                hint="change the file, or leave --namespace out",
            )
        place = (namespace or given or usual) if kind.is_namespaced else ""
        manifests.append(Manifest(kind, place, item, source))
    return manifests


def _files(file: Path, *, recursive: bool) -> Iterator[Path]:
    if str(file) == "-" or not file.is_dir():
        yield file
        return
    found = [
        path
        for path in sorted(file.rglob("*") if recursive else file.iterdir())
        if path.suffix.lower() in _ENDINGS and path.is_file()
    ]
    if not found:
        raise Invalid(
            f"{file} has no files that end with {', '.join(_ENDINGS)}",
            field="file",
            hint="" if recursive else "--recursive also reads its subdirectories",
        )
    yield from found


def _items(document: Any, source: str) -> Iterator["Object"]:  # noqa: ANN401 - what YAML holds
    from decube.kit.documents.manifests import list_items

    if not isinstance(document, dict):
        raise Invalid(f"{source} is not an object", field="file")
    for field in ("apiVersion", "kind"):
        if not isinstance(document.get(field), str) or not document[field]:
            raise Invalid(f"{source}: {field} is missing", field="file")
    if (items := list_items(document)) is not None:
        for item in items:
            yield from _items(item, source)
        return
    metadata = document.get("metadata")
    if not isinstance(metadata, dict) or not isinstance(metadata.get("name"), str):
        raise Invalid(f"{source}: metadata.name is missing, or not text", field="file")
    yield document
