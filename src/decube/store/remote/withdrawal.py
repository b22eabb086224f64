"""Gets a write that withdraws access into a full etcd, which accepts only deletions by itself.

Some releases exempt a nested transaction from the quota. The others accept the write once their
alarm is off, if the file has room for it. The alarm is raised again at once, so that the rest of
that room stays for further withdrawals. An alarm that makes etcd read-only on purpose always holds.
"""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final, Protocol

from decube.kit.errors import DecubeError, Denied, Exhausted, Internal
from decube.store.protocol import MaintainedStore
from decube.store.quota import MIGRATION_FENCE
from decube.store.types import NOSPACE, Txn, TxnResult

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from decube.store.types import Alarm

_FENCES: Final = (0, MIGRATION_FENCE.member_id)
"""No member has these ids, so an operator or a migration has raised such an alarm."""


class Etcd(MaintainedStore, Protocol):
    """A store whose alarms a client can also raise."""

    async def arm(self, alarm: Alarm) -> None:
        """Raise an alarm."""


async def write_on_full_etcd(store: Etcd, request: Txn, rejection: Exhausted) -> TxnResult:
    """Repeat a transaction that the quota has rejected. Raises `DecubeError`."""
    nested = Txn(success=(request,))
    with suppress(Denied):  # Only etcd's role `root` may change alarms.
        alarms = await store.alarms()
        if all(alarm.name == NOSPACE and alarm.member_id not in _FENCES for alarm in alarms):
            with suppress(Exhausted):
                return _only_result(await store.txn(nested))
            async with _disarmed(store, alarms):
                return _only_result(await store.txn(nested))
    raise rejection


@asynccontextmanager
async def _disarmed(store: Etcd, alarms: Sequence[Alarm]) -> AsyncIterator[None]:
    try:
        for alarm in alarms:
            await store.disarm(alarm)
        yield
    finally:
        for alarm in alarms:
            with suppress(DecubeError):  # The next write that does not fit raises it too.
                await store.arm(alarm)


def _only_result(outer: TxnResult) -> TxnResult:
    (result,) = outer.results
    if not isinstance(result, TxnResult):
        raise Internal("a nested transaction returned another result")
    return result
