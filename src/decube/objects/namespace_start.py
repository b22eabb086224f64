"""Finds the revision at which a namespace began.

The store's history outlasts a namespace, and its name can go to another team. So whoever reads at
an earlier revision, with a permission in that namespace, would read the objects of strangers.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from decube.kit.errors import Compacted
from decube.model.reserved_keys import NAMESPACES_PREFIX
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.store.protocol import Store


class NamespaceStart(NamedTuple):
    """The last revision before a Namespace was created. Without one, it is the current revision."""

    revision: int
    exists: bool


async def read_namespace_start(store: Store, namespace: str) -> NamespaceStart:
    """Return where the history of a namespace begins."""
    key = NAMESPACES_PREFIX + namespace.encode(errors="replace")
    result = await store.range(RangeRequest(range=KeyRange(key), keys_only=True))
    if not result.kvs:
        return NamespaceStart(result.revision, exists=False)
    return NamespaceStart(result.kvs[0].create_revision - 1, exists=True)


async def require_own_revision(store: Store, namespace: str | None, revision: int) -> None:
    """Raise `Compacted` for a revision before a namespace. Without a Namespace, any will do."""
    if not namespace or not revision:
        return
    start = await read_namespace_start(store, namespace)
    if start.exists and revision < start.revision:
        raise Compacted(
            f"revision {revision} is older than the namespace {namespace}: list again",
            compact_revision=start.revision,
        )
