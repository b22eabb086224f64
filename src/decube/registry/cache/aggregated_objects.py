"""Caches the objects of aggregated API servers for the garbage collector's owner graph.

These objects are not in the store, so they get keys such as
`aggregated/GROUP/RESOURCE/NAMESPACE/NAME`. The cached key-value pair has no revision, and its value
is the `resourceVersion` that the aggregated API server reported.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.objects.cache_storage import Entries

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind

AGGREGATED_KEY_PREFIX: Final = "aggregated/"
_KEY_PREFIX: Final = AGGREGATED_KEY_PREFIX.encode()


def is_aggregated_api_object_key(key: bytes) -> bool:
    """Return whether an owner graph key belongs to an object of an aggregated API server."""
    return key.startswith(_KEY_PREFIX)


class AggregatedApiObjectCache[V](Entries[V]):
    """Caches the objects that were last listed from aggregated API servers."""

    def __init__(self) -> None:
        super().__init__()
        self.api_versions: frozenset[str] = frozenset()
        """All group versions that extension servers serve, listed or not."""
        self.kinds: dict[str, ResourceKind] = {}
        """The listed kinds, by key prefix."""

    def find_kind_by_object_key(self, key: bytes) -> ResourceKind | None:
        """Return the aggregated API kind of an object's key, or None if it was never listed."""
        return self.kinds.get(f"{'/'.join(key.decode().split('/')[:3])}/")

    def resolve_group_kind(self, group: str, kind: str) -> ResourceKind | None:
        """Return the aggregated API kind for a `GroupKind`, or None if it was never listed."""
        matches = (
            served
            for served in self.kinds.values()
            if served.group == group and kind in (served.kind, served.kind.lower())
        )
        return next(matches, None)
