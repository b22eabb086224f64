"""The pods of a file, for `decube pods create -f` and `decube pods apply -f`.

A file has one pod, several documents, or a list below `pods`, as `decube pods list -o yaml` prints
it. All pods are checked before the first request, so that a corrected file can be used again.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

from decube.cli.pods.output import Pod
from decube.cli.terminal.inputs import read_documents
from decube.kit.errors import AlreadyExists, Conflict, Invalid
from decube.model.names import NAMESPACE_DEFAULT

# The server sets these fields. `apply` uses the resource version of a file.
_SERVER_FIELDS: Final = ("created_at", "updated_at", "uid", "generation")
_VERSION: Final = "resource_version"
_STRING_FIELDS: Final = ("name", "namespace", "status", "node_name")
_MAPS: Final = ("labels", "annotations")
_YAML_TYPES: Final = {bool: "a boolean", int: "a number", float: "a number", list: "a list"}


class PodFromFile(NamedTuple):
    """A pod from a file, with its source for error messages."""

    pod: Pod
    source: str

    @contextmanager
    def prefix_errors_with_source(self) -> Iterator[None]:
        """Prefix the message of an error with the pod's source."""
        try:
            yield
        except (Invalid, AlreadyExists, Conflict) as error:
            if self.source:
                error.message = f"{self.source}: {error.message}"
            raise


def read_pods(file: Path, *, for_apply: bool = False) -> list[PodFromFile]:
    """Read the pods of a file; `-` is standard input. Raises `Invalid`.

    For `apply` a pod keeps its resource version, and labels can be null.
    """
    name, documents = read_documents(file)
    entries = list(_extract_pods(documents))
    if not all(isinstance(pod, dict) for pod in entries) or not (entries or documents):
        raise Invalid(
            f"{name} does not contain pods: write name: ..., labels: ...",
            field="file",
            hint="`decube pods list -o yaml` prints an example",
        )
    ignored = _SERVER_FIELDS if for_apply else (*_SERVER_FIELDS, _VERSION)
    pods = [
        PodFromFile(
            {
                # A key without a value has no labels, as in kubectl.
                key: {} if key in _MAPS and value is None else value
                for key, value in pod.items()
                if key not in ignored
            },
            _describe_pod_source(name, index, pod) if len(entries) > 1 else name,
        )
        for index, pod in enumerate(entries, start=1)
    ]
    for pod in pods:
        with pod.prefix_errors_with_source():
            _validate_field_types(pod.pod, for_apply=for_apply)
    return pods


def validate_pod(pod: Pod) -> None:
    """Validate a pod as the server would. Raises `Invalid`."""
    from decube.api.pods import types as model
    from decube.model.metadata import ObjectMeta

    model.validate_pod(
        model.Pod(
            ObjectMeta(
                name=pod.get("name", ""),
                namespace=pod.get("namespace") or NAMESPACE_DEFAULT,
                labels=pod.get("labels", {}),
                annotations=pod.get("annotations", {}),
            ),
            model.PodSpec(pod.get("node_name", "")),
            model.PodStatus(pod.get("status", "")),
        )
    )


def _validate_field_types(pod: Pod, *, for_apply: bool) -> None:
    for key, value in pod.items():
        if key in (*_STRING_FIELDS, _VERSION):
            _validate_string(key, value)
        elif key not in _MAPS:
            fields = ", ".join(_STRING_FIELDS + _MAPS)
            raise Invalid(f'unknown field "{key}": known are {fields}', field=str(key))
        elif not isinstance(value, dict):
            raise Invalid(f"{key}: write KEY: VALUE below it", field=key)
        else:
            for inner, text in value.items():
                _validate_string(f"{key}.{inner}", inner)
                if text is not None or not for_apply:
                    _validate_string(f"{key}.{inner}", text)


def _validate_string(field: str, value: object) -> None:
    if value is None:
        raise Invalid(f'{field} is empty: write a value, or ""', field=field)
    if not isinstance(value, str):
        # YAML reads 1, true and 2026-01-31 as other types.
        kind = _YAML_TYPES.get(type(value), "a mapping" if isinstance(value, dict) else "a date")
        raise Invalid(f"{field} is {kind}, not a string: write it in quotes", field=field)


def _extract_pods(documents: Iterable[Any]) -> Iterator[Any]:
    for document in documents:
        items = document.get("pods") if isinstance(document, dict) else document
        if isinstance(items, list):
            yield from items
        else:
            yield document


def _describe_pod_source(name: str, index: int, pod: Pod) -> str:
    called = f" ({pod['name']})" if isinstance(pod.get("name"), str) else ""
    return f"{name}, pod {index}{called}"
