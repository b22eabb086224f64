"""Adds the routes of long operations to a server. Their code is loaded at the first request."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.clock import SystemClock
from decube.serving.part import ClusterRoutes, Part
lazy from decube.operations.rest import OperationRoutes
lazy from decube.operations.service import Operations

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.operations.service import FindNamespaceUid


class OperationsPart(Part):
    """Serves the operations of other parts below `/decube/v1/operations`."""

    def __init__(self, parts: Sequence[Part], find_namespace_uid: FindNamespaceUid) -> None:
        self._parts = parts
        self._find_namespace_uid = find_namespace_uid

    def cluster_routes(self) -> Sequence[ClusterRoutes]:
        """Return the routes that list, await and cancel."""
        return (ClusterRoutes(("operations",), self._load_routes),)

    def _load_routes(self) -> object:
        sources = [source for part in self._parts for source in part.operation_sources()]
        operations = Operations(sources, self._find_namespace_uid, SystemClock())
        return OperationRoutes(operations)
