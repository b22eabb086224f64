"""The structs of the Kubernetes API by their Go names: `Pod`, `PodSpec`, `ObjectMeta`.

mypy reads them as `TypedDict`s from the generated `api.pyi`. At run time each is a plain `dict`, so
nothing is converted and unknown fields survive.

The types check names, not presence. Index a field that defaulting or validation guarantees, and use
`get` for the others. As in Go's JSON, an empty list or a zero time without `omitempty` is null.
"""

from __future__ import annotations

from typing import Any


def __getattr__(name: str) -> object:
    if name.startswith("_"):
        raise AttributeError(name)
    return dict[str, Any]
