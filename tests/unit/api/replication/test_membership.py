"""The steps around the core's change of role."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from types import SimpleNamespace
from typing import TYPE_CHECKING

from tests.support.store.backends import embedded

from decube.access.state import new_secrets, server_metadata, write_state
from decube.api.replication.membership import Membership
from decube.config.load import load
from decube.model.access_state import AccessState
from decube.store.embedded.replication import ReplicationOptions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

OPTIONS = ReplicationOptions(
    role="standby", node_id="a", listen_address="127.0.0.1:0", token="t" * 32
)


async def test_a_promotion_completes_after_its_caller_is_cancelled(tmp_path: Path) -> None:
    """At the deadline of a gRPC call the core continued, without new secrets and the recovery."""
    was_standby_in_recovery = []

    @asynccontextmanager
    async def recovering() -> AsyncIterator[None]:
        caller.cancel()
        try:
            yield
        finally:
            was_standby_in_recovery.append(membership.store.is_standby)

    async with embedded(tmp_path) as own, AsyncExitStack() as stack:
        state = AccessState(is_on=True)
        await write_state(own, state, new_secrets(state))
        old_secret = await server_metadata(own)
        core = await own.replicate(OPTIONS)
        stack.push_async_callback(core.stop)
        membership = Membership(core, own, load(environment={}).settings, SimpleNamespace())
        membership.recovering = recovering
        await membership.follow_role()
        caller = asyncio.create_task(membership.promote())
        await asyncio.wait([caller])
        assert caller.cancelled()
        assert was_standby_in_recovery == [False]
        assert await server_metadata(own) != old_secret
