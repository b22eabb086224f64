"""The pods of a file, for `decube pods create -f` and `decube pods apply -f`.

A file has one pod, several documents, or a list below `pods`, as `decube pods list -o yaml` prints
it. All pods are checked before the first request, so that a corrected file can be used again.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

from decube.cli.documents import read_documents
from decube.cli.pods.output import Pod
from decube.kit.errors import AlreadyExists, Conflict, Invalid
from decube.model.names import NAMESPACE_DEFAULT

# The server sets these fields. `apply` uses the resource version of a file.
_SERVER_FIELDS: Final = ("created_at", "updated_at", "uid", "generation")
_VERSION: Final = "resource_version"
_TEXTS: Final = ("name", "namespace", "status", "node_name")
_MAPS: Final = ("labels", "annotations")
_YAML_TYPES: Final = {bool: "a boolean", int: "a number", float: "a number", list: "a list"}


class FilePod(NamedTuple):
    """A pod, and its place in the file for messages."""

    pod: Pod
    place: str

    @contextmanager
    def named_in_errors(self) -> Iterator[None]:
        """Add the place of the pod to the message of an error."""
        try:
            yield
        except (Invalid, AlreadyExists, Conflict) as error:
            if self.place:
                error.message = f"{self.place}: {error.message}"
            raise


def read_pods(file: Path, *, for_apply: bool = False) -> list[FilePod]:
    """Read the pods of a file; `-` is standard input. Raises `Invalid`.

    For `apply` a pod keeps its resource version, and labels can be null.
    """
    name, documents = read_documents(file)
    found = list(_pods_of(documents))
    if not all(isinstance(pod, dict) for pod in found) or not (found or documents):
        raise Invalid(
            f"{name} does not contain pods: write name: ..., labels: ...",
            field="file",
            hint="`decube pods list -o yaml` prints an example",
        )
    ignored = _SERVER_FIELDS if for_apply else (*_SERVER_FIELDS, _VERSION)
    pods = [
        FilePod(
            {
                # A key without a value has no labels, as in kubectl.
                key: {} if key in _MAPS and value is None else value
                for key, value in pod.items()
                if key not in ignored
            },
            _place(name, number, pod) if len(found) > 1 else name,
        )
        for number, pod in enumerate(found, start=1)
    ]
    for pod in pods:
        with pod.named_in_errors():
            _check_shape(pod.pod, for_apply=for_apply)
    return pods


def check_rules(pod: Pod) -> None:
    """Check the rules that a server has for a pod. Raises `Invalid`."""
    from decube.model.metadata import ObjectMeta
    from decube.parts.pods import types as model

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


def _check_shape(pod: Pod, *, for_apply: bool) -> None:
    for key, value in pod.items():
        if key in (*_TEXTS, _VERSION):
            _check_text(key, value)
        elif key not in _MAPS:
            known = ", ".join(_TEXTS + _MAPS)
            raise Invalid(f'unknown field "{key}": known are {known}', field=str(key))
        elif not isinstance(value, dict):
            raise Invalid(f"{key}: write KEY: VALUE below it", field=key)
        else:
            for inner, text in value.items():
                _check_text(f"{key}.{inner}", inner)
                if text is not None or not for_apply:
                    _check_text(f"{key}.{inner}", text)


def _check_text(field: str, value: object) -> None:
    if value is None:
        raise Invalid(f'{field} is empty: write a value, or ""', field=field)
    if not isinstance(value, str):
        # YAML reads 1, true and 2026-01-31 as other types.
        kind = _YAML_TYPES.get(type(value), "a mapping" if isinstance(value, dict) else "a date")
        raise Invalid(f"{field} is {kind}, not text: write it in quotes", field=field)


def _pods_of(documents: Iterable[Any]) -> Iterator[Any]:
    for document in documents:
        several = document.get("pods") if isinstance(document, dict) else document
        if isinstance(several, list):
            yield from several
        else:
            yield document


def _place(name: str, number: int, pod: Pod) -> str:
    called = f" ({pod['name']})" if isinstance(pod.get("name"), str) else ""
    return f"{name}, pod {number}{called}"
