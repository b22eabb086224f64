"""Only a new write turns access control off, not a store that has lost data."""

from __future__ import annotations

import asyncio

import msgspec
import pytest
from tests.support.store.backends import embedded

from decube.access.authentication.bearer_tokens.types import TOKENS
from decube.access.recovery import plan_revocations
from decube.access.state import read_state, write_state
from decube.access.state_watcher import AccessStateWatcher
from decube.kit.clock import ManualClock
from decube.kit.tasks import cancel_and_wait
from decube.model.access_state import KEY, AccessState, decode_state
from decube.model.recovery import RecoveryPlan, Rollback
from decube.store.types import Delete, KeyRange, Put, Txn

ON, OFF = AccessState(is_on=True), AccessState()
EMPTY = Txn(success=(Delete(KeyRange(KEY)),))


def put(value: object) -> Txn:
    return Txn(success=(Put(KEY, msgspec.json.encode(value)),))


@pytest.mark.parametrize(
    ("change", "stays_on"),
    [("emptied", True), ("restored", True), ("turned off", False), ("by an old server", False)],
)
async def test_what_turns_access_control_off(
    change: str, monkeypatch: pytest.MonkeyPatch, *, stays_on: bool
) -> None:
    monkeypatch.setattr("decube.access.state_watcher._OFF_AFTER_S", 0)
    async with embedded() as store:
        backup, _ = await write_state(store, OFF)
        applied: asyncio.Queue[AccessState] = asyncio.Queue()
        watcher = AccessStateWatcher(store, applied.put_nowait, lambda: False)
        watcher.use(*await write_state(store, ON))
        applied.get_nowait()
        raw = {"emptied": EMPTY, "restored": put(backup), "by an old server": put({"is_on": False})}
        await (store.txn(raw[change]) if change in raw else write_state(store, OFF))
        running = asyncio.create_task(watcher.run())
        assert (await applied.get()).is_on == stays_on
        assert (await read_state(store))[0].is_on == stays_on
        await cancel_and_wait(running)


@pytest.mark.parametrize("was_emptied", [False, True])
async def test_an_emptied_store_revokes_nothing_although_it_is_on_again(
    *, was_emptied: bool
) -> None:
    async with embedded() as store:
        before, _ = await write_state(store, OFF)
        if was_emptied:
            await store.txn(EMPTY)
        after, _ = await write_state(store, ON)
    token, plan = f"{TOKENS.root}a".encode(), RecoveryPlan()
    restored = {KEY: msgspec.json.encode(before), token: b"{}"}
    later = {KEY: msgspec.json.encode(after)}
    plan_revocations(Rollback(restored=restored, later=later, now=ManualClock().now()), plan)
    assert decode_state(plan.writes.pop(KEY)).is_on
    assert plan.writes == ({} if was_emptied else {token: None})
