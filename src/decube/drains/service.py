"""Checks the requests for drains on any server, and stores them for the leader."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.own_api import connect_as
from decube.drains.preview import preview_drain
from decube.drains.types import OLD_SERVER, Drain, DrainProgress
from decube.kit.errors import Conflict, NotFound
from decube.model.reserved_keys import DRAINS_PREFIX
from decube.operations.records import OperationRecords
from decube.store.table import Table

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from decube.access.users import User
    from decube.drains.types import DrainPreview, DrainRequest
    from decube.kit.clock import Clock
    from decube.store.protocol import Store

DRAINS: Final = Table(DRAINS_PREFIX, Drain, "drains")
_ACTIVE_PER_NODE_MAX: Final = 5
_WAIT_S: Final = 2.0


class DrainService:
    """The requests of authorized users. All methods raise `DecubeError`."""

    def __init__(
        self, store: Store, clock: Clock, kubeconfig: Path, old_servers: Callable[[], Sequence[str]]
    ) -> None:
        self.records = OperationRecords(store, clock, DRAINS)
        self.kubeconfig = kubeconfig
        self._old_servers = old_servers

    async def preview(self, user: User, node: str, request: DrainRequest) -> DrainPreview:
        """Return what a user's drain would do now."""
        with connect_as(self.kubeconfig, user.name, user.groups, user.extra) as api:
            return await preview_drain(api, node, request)

    async def start(
        self, user: User, node: str, request: DrainRequest, preview: DrainPreview
    ) -> Drain:
        """Store a drain for the leader, unless its preview shows that it would fail."""
        preview.require_unblocked()
        if old_servers := self._old_servers():
            raise Conflict(
                f"the leader drains nodes only once all servers are upgraded, and {old_servers[0]} "
                "is not; until then, `decube drain` does it itself",
                reason=OLD_SERVER,
            )
        drains = await self.records.operations()
        if sum(drain.is_active and drain.node == node for drain in drains) >= _ACTIVE_PER_NODE_MAX:
            raise Conflict(
                f"{node} has {_ACTIVE_PER_NODE_MAX} unfinished drains: "
                f"`decube drain {node} --undo` ends them"
            )
        drain = Drain(
            **self.records.new_fields(user.name),
            node=node,
            request=request,
            groups=user.groups,
            extra=user.extra,
            token_id=user.token_of_groups,
            progress=DrainProgress(moves=preview.moves),
        )
        if not await self.records.create(drain):
            raise Conflict(f"another drain has got the id {drain.id}: try again")
        return drain

    async def get(self, node: str, drain_id: str, *, waits: bool = False) -> Drain:
        """Return a drain. With `waits`, an unfinished one gets a moment to change."""
        drain = await self.records.get("", drain_id)
        if drain is None or drain.node != node:
            raise NotFound(f"{node} has no drain {drain_id}")
        if waits and drain.is_active:
            await self.records.wait_for_change(drain, _WAIT_S)
            return await self.get(node, drain_id)
        return drain

    async def cancel(self, user: User, node: str, drain_id: str) -> None:
        """End a drain. The node stays cordoned."""
        await self.records.cancel(await self.get(node, drain_id), user.name)
