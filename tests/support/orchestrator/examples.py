"""Valid objects of all served kinds, and generated variants of them.

The files in `tests/conformance/orchestrator/examples` have at least one object of each kind. Its
`status` is written through the subresource. `$NAMESPACE` stands for the namespace of the test.
"""

from __future__ import annotations

import copy
import json
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import yaml

from decube.kube.kinds import ResourceKind, Subresource, built_in_kind

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.metadata import Object

_DIRECTORY: Final = Path(__file__).parents[2] / "conformance" / "orchestrator"
_VERBS: Final = ("get", "patch", "update")
WIDGETS: Final = ResourceKind(
    "parity.example.com",
    "v1",
    "widgets",
    "Widget",
    is_namespaced=True,
    verbs=built_in_kind("v1", "ConfigMap").verbs,
    subresources={name: Subresource(name, "", "", _VERBS) for name in ("scale", "status")},
)
"""The custom kind among the examples."""
_REMOVED: Final = object()
_UNUSUAL_VALUES: Final[dict[type, tuple[object, ...]]] = {
    str: ("", "Not valid!"),
    int: (0, -1, 100_000),
    float: (0.7, 0.35),
    bool: (False, True),
    list: ([],),
    dict: ({},),
}


class Example(NamedTuple):
    """A valid object. `content` is all of it but `apiVersion`, `kind`, `metadata` and `status`."""

    kind: ResourceKind
    metadata: Object
    content: Object
    status: Object | None

    def build(self, namespace: str) -> Object:
        """Return the object. Unless it needs a special name, it is named after the namespace."""
        type_meta = {"apiVersion": self.kind.api_version, "kind": self.kind.kind}
        item = {
            **type_meta,
            "metadata": {"name": f"in-{namespace}", **self.metadata},
            **self.content,
        }
        built: Object = json.loads(json.dumps(item).replace("$NAMESPACE", namespace))
        return built


def read_documents(name: str) -> list[Object]:
    """Return the objects of a YAML file in `tests/conformance/orchestrator`."""
    return list(yaml.load_all((_DIRECTORY / name).read_text(), yaml.CSafeLoader))


def read_examples(*names: str) -> list[Example]:
    """Return the examples of files in `tests/conformance/orchestrator`."""
    examples = []
    for item in (item for name in names for item in read_documents(name)):
        api_version, kind_name = item.pop("apiVersion"), item.pop("kind")
        kind = WIDGETS if kind_name == WIDGETS.kind else built_in_kind(api_version, kind_name)
        metadata, status = item.pop("metadata", {}), item.pop("status", None)
        examples.append(Example(kind, metadata, item, status))
    return examples


class Variation(NamedTuple):
    """The removal or replacement of one value in an object."""

    path: tuple[str | int, ...]
    value: Any

    def __str__(self) -> str:
        """Describe it, such as `.spec.ports[0].port = 0`."""
        path = "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in self.path)
        return f"{path} removed" if self.value is _REMOVED else f"{path} = {self.value!r}"

    def apply(self, item: Object) -> Object:
        """Return a changed copy of an object, or an equal one if it lacks the parent field."""
        changed = parent = copy.deepcopy(item)
        try:
            for step in self.path[:-1]:
                parent = parent[step]
            if self.value is _REMOVED:
                del parent[self.path[-1]]
            else:
                parent[self.path[-1]] = self.value
        except LookupError:
            pass
        return changed


def unusual_variations(item: Object) -> Iterator[Variation]:
    """Yield the removal of each field, and its replacement with empty and invalid values."""
    for path, value in _walk(item, ()):
        if isinstance(path[-1], str):
            yield Variation(path, _REMOVED)
        yield from (
            Variation(path, other) for other in _UNUSUAL_VALUES[type(value)] if other != value
        )


def plausible_variations(item: Object) -> Iterator[Variation]:
    """Yield a small change of each scalar, which finds the fields that are immutable."""
    for path, value in _walk(item, ()):
        if isinstance(value, bool):
            yield Variation(path, not value)
        elif isinstance(value, (str, int)):
            yield Variation(path, f"1{value}" if isinstance(value, str) else value + 1)
        elif len(path) <= 2:
            yield Variation(path, _REMOVED)


def _walk(value: object, path: tuple[str | int, ...]) -> Iterator[tuple[tuple[Any, ...], object]]:
    if path:
        yield path, value
    if isinstance(value, (dict, list)):
        for step, child in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _walk(child, (*path, step))
