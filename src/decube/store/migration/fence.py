"""Fences the source during the cutover: makes it read-only, and marks the cutover as begun.

With the alarm NOSPACE, etcd and DeCube reject puts and new leases, also after a restart. Deletes
and lease expiry remain possible. The alarm has its own member id, so that no server disarms it.

The target's record cannot prove that a cutover is complete: the response can be lost, and the
source be made writable again. So the source holds the lease `MARK` during the cutover, and revoking
it is the commit point. A read-only source accepts that, and its revision stays the same.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final

from decube.kit.errors import AlreadyExists, DecubeError, Exhausted, NotFound, Unavailable
from decube.store.quota import MIGRATION_FENCE
from decube.store.types import LeaseId

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.remote import RemoteStore

UNDO_S_MAX: Final = 30.0
MARK: Final = LeaseId(int.from_bytes(b"migrate"))
# An interrupted migration can continue much later.
_TTL_S: Final = 10 * 365 * 24 * 60 * 60


async def make_source_writable(source: RemoteStore) -> None:
    """Disarm the etcd alarm with which the migration made the source read-only."""
    if MIGRATION_FENCE in await source.alarms():
        await source.disarm(MIGRATION_FENCE)


@asynccontextmanager
async def make_source_read_only(source: RemoteStore) -> AsyncIterator[None]:
    """Make the source read-only. It stays so, unless the block fails."""
    try:
        await source.arm(MIGRATION_FENCE)
        yield
    except BaseException:
        try:
            async with asyncio.timeout(UNDO_S_MAX):
                await source.disarm(MIGRATION_FENCE)
        except (DecubeError, TimeoutError) as error:
            raise Unavailable(
                "the switch failed, and the source may still be read-only",
                hint="start the command again, or end it with `decube kv alarm disarm --endpoints"
                " SOURCE`",
            ) from error
        raise


async def begin_cutover(source: RemoteStore) -> None:
    """Grant the lease that marks a cutover in progress, unless the source is out of space."""
    with suppress(AlreadyExists, Exhausted):
        await source.lease_grant(_TTL_S, MARK)


async def commit_cutover(source: RemoteStore) -> None:
    """Commit the cutover by revoking the marker lease."""
    with suppress(NotFound):
        await source.lease_revoke(MARK)


async def is_cutover_incomplete(source: RemoteStore) -> bool:
    """Return whether a cutover began and was not completed."""
    return MARK in await source.leases()
