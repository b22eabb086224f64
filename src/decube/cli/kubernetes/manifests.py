"""Reads manifests and jobs from files, directories and standard input."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

from cyclopts import Parameter

from decube.cli.jobs.job_files import report_warning
from decube.cli.terminal.inputs import InputFile
from decube.kit.errors import Invalid
from decube.model.job_files import JobFromFile, is_job_document, parse_jobs

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ApiResource, ResourceMapper
    from decube.client.kubernetes.resource import Object

FIELD_MANAGER: Final = "decube"
_IDENTIFYING_FIELDS: Final = {"name", "apiVersion", "kind", "metadata"}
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


class Manifest(NamedTuple):
    """An object from a file, with its resolved resource and namespace."""

    kind: ApiResource
    namespace: str
    obj: Object
    source: str
    crd: Manifest | None = None
    """The earlier manifest that defines its kind, if the server does not serve that yet."""
    follows_its_namespace: bool = False
    """Whether an earlier manifest is its Namespace."""

    @property
    def is_secret(self) -> bool:
        """Whether the object is a Secret."""
        return (self.obj["apiVersion"], self.obj["kind"]) == ("v1", "Secret")

    @property
    def name(self) -> str:
        """The name of the object."""
        return str(self.obj["metadata"]["name"])

    @property
    def path(self) -> str:
        """The URL path of the object."""
        return self.kind.resource.path(self.namespace, self.name)

    @property
    def reference(self) -> str:
        """The object's name with its type, as in `deployment.apps/web`."""
        return self.kind.reference(self.name)


class Definitions(NamedTuple):
    """The content of files: Kubernetes objects with their sources, and jobs."""

    objects: list[tuple[str, Object]]
    jobs: list[JobFromFile]
    is_from_helm: bool = False
    """Whether all files have the comments of `helm template`."""


def read_definitions(files: Sequence[Path], *, recursive: bool) -> Definitions:
    """Return the objects and jobs in the files. Raises `Invalid`."""
    from decube.kit.documents.manifests import objects_in_documents
    from decube.kit.documents.yaml_reader import SCALARS

    if not files:
        raise Invalid("--file is required", field="file")
    found = Definitions([], [], is_from_helm=True)
    for path in (entry for file in files for entry in _expand_directory(file, recursive=recursive)):
        source = InputFile.read(path)
        documents = source.manifests()
        if "---\n# Source: " not in source.text:
            found = found._replace(is_from_helm=False)
        job_indexes = [at for at, document in enumerate(documents) if is_job_document(document)]
        for document in documents:
            _reject_incomplete_job(document, source.name)
        found.objects.extend(objects_in_documents(documents, source.name, skipped=job_indexes))
        if job_indexes:
            # Jobs have other rules for scalars than kubectl: `default: 1.10` and `y` are strings.
            source.require_whole_values(is_strict=False)
            unresolved = source.documents(SCALARS, repeated=[])
            found.jobs.extend(
                parse_jobs(source.name, [unresolved[at] for at in job_indexes], report_warning)
            )
    if not found.objects and not found.jobs:
        raise Invalid(f"{', '.join(map(str, files))}: there are no objects", field="file")
    return found


def _reject_incomplete_job(document: object, source: str) -> None:
    """Raise `Invalid` for a document that resembles a job more than a manifest."""
    is_named = isinstance(document, dict) and document.keys() & _IDENTIFYING_FIELDS == {"name"}
    if is_named and not is_job_document(document):
        raise Invalid(
            f"{source} has a document that is neither a manifest nor a job",
            field="file",
            hint="a job needs command, image_name or steps; a manifest needs apiVersion and kind",
        )


def read_objects(files: Sequence[Path], *, recursive: bool) -> list[tuple[str, Object]]:
    """Return the source and object of each manifest, skipping jobs. Raises `Invalid`."""
    return read_definitions(files, recursive=recursive).objects


def resolve_manifests(
    kinds: ResourceMapper, objects: Sequence[tuple[str, Object]], explicit: str, default: str
) -> list[Manifest]:
    """Resolve the resource and namespace of each object. Raises `Invalid`.

    `explicit` is the value of `--namespace`; `default` applies to objects without a namespace.
    """
    from decube.client.kubernetes.discovery import resources_of_crd

    manifests = []
    namespaces: set[str] = set()
    defined: dict[tuple[str, str], tuple[ApiResource, Manifest]] = {}
    for source, obj in objects:
        kind, crd = kinds.of(obj), None
        if kind is None:
            kind, crd = defined.get((obj["apiVersion"], obj["kind"]), (None, None))
        if kind is None:
            raise Invalid(
                f"{source}: the server has no {obj['kind']} in {obj['apiVersion']}",
                hint="run `decube addons enable charts` first"
                if obj["apiVersion"] == "helm.cattle.io/v1"
                else "check apiVersion and kind; a custom resource needs its definition first",
            )
        if not obj["metadata"]["name"]:  # Its path would be that of all objects.
            raise Invalid(f"{source}: metadata.name is empty", field="file")
        namespace = obj["metadata"].get("namespace") or ""
        if kind.is_namespaced and not isinstance(namespace, str):
            raise Invalid(f"{source}: metadata.namespace is not a string", hint="put it in quotes")
        if kind.is_namespaced and explicit and namespace and namespace != explicit:
            raise Invalid(
                f'{source}: the namespace "{namespace}" does not match --namespace "{explicit}"',
                hint="change the file, or leave --namespace out",
            )
        namespace = str(namespace or explicit or default) if kind.is_namespaced else ""
        manifests.append(Manifest(kind, namespace, obj, source, crd, namespace in namespaces))
        if kind.name == "Namespace":
            namespaces.add(manifests[-1].name)
        if kind.name == "CustomResourceDefinition":
            for custom in resources_of_crd(obj):
                defined[custom.resource.api_version, custom.name] = custom, manifests[-1]
    return manifests


def _expand_directory(file: Path, *, recursive: bool) -> Iterator[Path]:
    from decube.kit.documents.manifests import MANIFEST_SUFFIXES

    if str(file) == "-" or not file.is_dir():
        yield file
        return
    paths = [
        path
        for path in sorted(file.rglob("*") if recursive else file.iterdir())
        if path.suffix.lower() in MANIFEST_SUFFIXES and path.is_file()
    ]
    if not paths:
        raise Invalid(
            f"{file} has no files that end with {', '.join(MANIFEST_SUFFIXES)}",
            field="file",
            hint="" if recursive else "--recursive also reads its subdirectories",
        )
    yield from paths
