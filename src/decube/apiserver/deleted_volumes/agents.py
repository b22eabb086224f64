"""Asks agents about their deleted volumes; `agent/streams/deleted_volumes.py` responds."""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import urlencode

from decube.apiserver.streaming.agent_calls import call_agent
from decube.kit.disk_reserve import read_disk
from decube.kit.errors import DecubeError
from decube.kube.deleted_volumes import AGENT_TASK, DELETED_COUNT
from decube.kube.errors import StatusError
from decube.kube.kinds import NODES
from decube.kube.local_volumes import TrashListing
from decube.kube.metadata import annotations_of, name_of

if TYPE_CHECKING:
    from decube.apiserver.streaming.agent_connections import AgentConnectionBroker
    from decube.kube.api import Node
    from decube.registry.cache.listers import ObjectLister

_LIST_S_MAX: Final = 8.0
_PURGE_S_MAX: Final = 50.0
_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")


class NodeTrashes:
    """The deleted volumes of the nodes. All methods but `reclaim` raise `StatusError`."""

    def __init__(self, links: AgentConnectionBroker, listers: ObjectLister) -> None:
        self._links, self._listers = links, listers

    async def nodes(self) -> list[Node]:
        """Return the nodes that have deleted volumes."""
        nodes = self._listers.iterate_namespace(NODES, "", sys.maxsize)
        return [node async for node in nodes if DELETED_COUNT in annotations_of(node)]

    async def read(self, node: str, namespace: str) -> TrashListing:
        """Return a node's deleted volumes of a namespace, or of all."""
        return await self._call(node, "GET", {"namespace": namespace}, TrashListing)

    async def purge(self, node: str, name: str) -> None:
        """Erase a deleted volume."""
        await self._call(node, "DELETE", {"name": name}, type(None))

    async def reclaim(self, directory: Path, missing_bytes: int) -> bool:
        """Let the agent of this machine free a disk that it shares; see `registered_reclaimer`."""
        with suppress(OSError, StatusError, DecubeError):
            boot_id = (await asyncio.to_thread(_BOOT_ID.read_text)).strip()
            query = {"device": str(read_disk(directory).device), "bytes": str(missing_bytes)}
            for node in await self.nodes():
                is_here = node.get("status", {}).get("nodeInfo", {}).get("bootID") == boot_id
                if is_here and await self._call(name_of(node), "POST", query, bool):
                    return True
        return False

    async def _call[T](self, node: str, method: str, query: dict[str, str], result: type[T]) -> T:
        task = {"kind": AGENT_TASK, "method": method, "query": urlencode(query)}
        limit_s = _LIST_S_MAX if method == "GET" else _PURGE_S_MAX
        return await call_agent(self._links, node, task, result, limit_s)
