"""The labels with which a token lets an executor serve the jobs of namespaces.

An executor without any serves the global jobs. One with some serves only what they name: a team can
read the token of an executor that does not isolate it, so that token must be good for nothing else.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.model.names import validate_namespace

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

GRANT_PREFIX: Final = "namespace.decube.io/"
"""With the label `namespace.decube.io/NAMESPACE=true`, an executor serves that namespace."""
GLOBAL_JOBS: Final = "GLOBAL"
EVERYTHING: Final = "ALL"
"""These stand in place of a namespace, whose name has no capitals. `ALL` includes `GLOBAL`."""


def grant_labels(
    namespaces: Iterable[str], *, has_global: bool = False, has_all: bool = False
) -> dict[str, str]:
    """Return the labels that grant namespaces. Raises `Invalid`."""
    names: list[str] = [validate_namespace(namespace) for namespace in namespaces]
    if names and has_global:
        names.append(GLOBAL_JOBS)
    return {GRANT_PREFIX + name: "true" for name in ([EVERYTHING] if has_all else names)}


def served_namespaces(labels: Mapping[str, str]) -> list[str]:
    """Return what an executor with these labels serves: namespaces and `GLOBAL`, or `ALL`."""
    names = sorted(key.removeprefix(GRANT_PREFIX) for key in labels if key.startswith(GRANT_PREFIX))
    granted = [name for name in names if labels[GRANT_PREFIX + name] == "true"]
    return [EVERYTHING] if EVERYTHING in granted else granted if names else [GLOBAL_JOBS]


def serves(labels: Mapping[str, str], namespace: str) -> bool:
    """Return whether an executor with these labels serves a namespace; "" means global jobs."""
    return not {EVERYTHING, namespace or GLOBAL_JOBS}.isdisjoint(served_namespaces(labels))


def without_grants(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels that grant no namespace."""
    return {key: value for key, value in labels.items() if not key.startswith(GRANT_PREFIX)}
