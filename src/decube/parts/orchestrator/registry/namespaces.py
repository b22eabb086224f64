"""Whether a namespace takes new objects, as a condition of the transaction that creates one."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.errors import forbidden, not_found
from decube.parts.orchestrator.model.kinds import kind_of
from decube.parts.orchestrator.registry.rows import decode
from decube.parts.orchestrator.registry.unreadable import require_readable
from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    KeyRange,
    RangeRequest,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.store.protocol import Store

_KNOWN_MAX: Final = 10_000


class Namespaces:
    """Remembers the revision at which each namespace took objects."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._open: dict[str, int] = {}

    async def condition(self, kind: ResourceKind, metadata: dict[str, Any]) -> tuple[Compare, ...]:
        """Return the condition for a new object. Raises `Refused`."""
        if not kind.is_namespaced:
            return ()
        name, namespaces = metadata["namespace"], kind_of("v1", "Namespace")
        key = namespaces.key("", name)
        if name not in self._open:
            found = await self._store.range(RangeRequest(range=KeyRange(key)))
            if not found.kvs:
                raise not_found(namespaces, name)
            row = require_readable(namespaces, found.kvs[0])
            if decode(namespaces, row.value, 0)["metadata"].get("deletionTimestamp"):
                refused = forbidden(
                    kind,
                    metadata["name"],
                    f"unable to create new content in namespace {name} because it is being "
                    "terminated",
                )
                # Controllers stop trying when they see this cause.
                text = f"namespace {name} is being terminated"
                cause = {"reason": "NamespaceTerminating", "field": "metadata.namespace"}
                refused.details["causes"] = [{**cause, "message": text}]
                raise refused
            if len(self._open) >= _KNOWN_MAX:
                self._open.clear()
            self._open[name] = row.mod_revision
        revision = self._open[name]
        target = CompareTarget.MOD_REVISION
        return (Compare(KeyRange(key), target, CompareOperator.EQUAL, revision),)

    def forget(self, name: str) -> None:
        """Read a namespace again, because it has changed."""
        self._open.pop(name, None)
