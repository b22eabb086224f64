"""Virtual environments with links to the dependencies, which need no package index."""

from __future__ import annotations

from importlib import metadata
from typing import TYPE_CHECKING

from packaging.requirements import Requirement

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator


def with_dependencies(requirements: Iterable[str]) -> Iterator[metadata.Distribution]:
    """Yield the installed distributions of requirements, and all that they require."""
    for requirement in map(Requirement, requirements):
        if requirement.marker is None or requirement.marker.evaluate({"extra": ""}):
            distribution = metadata.distribution(requirement.name)
            yield distribution
            yield from with_dependencies(distribution.requires or ())
