"""Lists and watches objects without a cache, like client-go's `ListWatch` and `RetryWatcher`."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.client.kubernetes.tables import TABLE, Row, read_table, rows_of
from decube.kit.errors import Compacted

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Mapping

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.reconnection import Reconnector
    from decube.client.kubernetes.resource import TypedResource

_REWATCH_DELAY_S: Final = 0.5


class ListWatch(NamedTuple):
    """A selection of objects. Its rows have cells if `is_table`, else the full objects."""

    api: KubernetesClient
    resource: TypedResource
    namespace: str
    query: Mapping[str, str]
    is_table: bool = False

    async def events(
        self, reconnector: Reconnector | None, version: str | None = None
    ) -> AsyncGenerator[tuple[str, list[Row]]]:
        """Yield the type and rows of each watch event after a version.

        Without a version, and whenever it has expired, the type `LISTED` has all rows.
        """
        api, resource, namespace, query, is_table = self
        is_first, accept = version is None, TABLE if is_table else "application/json"
        while True:
            try:
                async with reconnector.attempt(is_first=is_first) if reconnector else nullcontext():
                    if version is None:
                        is_first = False
                        rows, version = await self._list()
                        yield "LISTED", rows
                        continue
                    async for events in api.watch(resource, query, version, namespace, accept):
                        if reconnector:
                            reconnector.mark_open()
                        for event_type, obj in events:
                            version = obj["metadata"]["resourceVersion"]
                            if event_type != "BOOKMARK":
                                yield event_type, rows_of(obj) if is_table else [Row([], obj)]
                    await asyncio.sleep(_REWATCH_DELAY_S)  # The server may be shutting down.
            except Compacted:
                version = None

    async def _list(self) -> tuple[list[Row], str]:
        if self.is_table:
            table = await read_table(self.api, self.resource.path(self.namespace), self.query)
            return table.rows, table.version
        objects, version = await self.api.list(self.resource, self.query, self.namespace)
        return [Row([], obj) for obj in objects], version
