"""The part of the owner graph that holds the objects of extension API servers.

They are not in the store, and have keys such as `aggregated/GROUP/RESOURCE/NAMESPACE/NAME`. An
entry's row has no revision; its value is the `resourceVersion` that the extension server gave.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Generic, TypeVar

from decube.objects.cache_storage import Entries

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind

AGGREGATED_KEY_PREFIX: Final = "aggregated/"
_KEY_PREFIX: Final = AGGREGATED_KEY_PREFIX.encode()
V = TypeVar("V")


def is_aggregated_key(key: bytes) -> bool:
    """Return whether a key in the owner graph names an object of an extension server."""
    return key.startswith(_KEY_PREFIX)


class AggregatedObjects(Entries[V], Generic[V]):
    """The last known objects of the aggregated kinds that have been listed at least once."""

    def __init__(self) -> None:
        super().__init__()
        self.api_versions: frozenset[str] = frozenset()
        """All group versions that extension servers serve, listed or not."""
        self.kinds: dict[str, ResourceKind] = {}
        """The listed kinds, by key prefix."""

    def find_by_key(self, key: bytes) -> ResourceKind | None:
        """Return the listed kind that a key belongs to."""
        return self.kinds.get(f"{'/'.join(key.decode().split('/')[:3])}/")

    def find_by_kind(self, group: str, kind: str) -> ResourceKind | None:
        """Return the listed kind with a `GroupKind`."""
        matches = (each for each in self.kinds.values() if (each.group, each.kind) == (group, kind))
        return next(matches, None)
