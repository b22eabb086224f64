"""Named leases on every backend: one holder per name, correct times, no leftovers."""

from __future__ import annotations

import asyncio
import itertools
import time
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import take_events
from tests.support.waiting import WAIT_S_MAX

from decube.api.leases.names import name_key
from decube.api.leases.service import LeaseDraft, Leases
from decube.api.leases.types import TTL_S_DEFAULT, LeaseView
from decube.kit.clock import SystemClock
from decube.kit.errors import AlreadyExists, Conflict, Invalid, NotFound
from decube.model.lease_ttl import TTL_S_MAX, TTL_S_MIN
from decube.store.types import Delete, KeyRange, LeaseId, Put, RangeRequest, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from tests.support.store.backends import Scene

    from decube.store.protocol import Store
    from decube.store.types import LeaseStatus, Revision

LONG_TTL_S = 600
TIME_ERROR = timedelta(seconds=1)
ABSENT = "lease-0000000000000043"

_numbers = itertools.count(1)


@pytest.fixture
def leases(scene: Scene) -> Leases:
    return Leases(scene.store)


@pytest.fixture
def name() -> str:
    """Return an unused name: all tests share one real etcd."""
    return f"name-{next(_numbers)}"


def draft(holder: str = "a", ttl_s: int = LONG_TTL_S, **fields: object) -> LeaseDraft:
    return LeaseDraft(holder=holder, ttl_seconds=ttl_s, **fields)  # type: ignore[arg-type]


def store_lease(lease: LeaseView) -> LeaseId:
    """Return the store lease of a lease whose TTL was not changed."""
    number = int(lease.id.removeprefix("lease-"), 16)
    return LeaseId(number - (1 << 64) if number >= 1 << 63 else number)


def moment(text: str) -> datetime:
    return datetime.fromisoformat(text)


def key(lease: LeaseView) -> bytes:
    return f"/decube/leases/default/{lease.id}".encode()


async def test_a_lease_has_its_requested_fields(leases: Leases) -> None:
    before = SystemClock().now().astimezone(UTC)
    lease, resumed = await leases.create(draft("scheduler-1", metadata={"purpose": "election"}))
    assert not resumed
    assert (lease.holder, lease.ttl_seconds, lease.name) == ("scheduler-1", LONG_TTL_S, "")
    assert lease.metadata == {"purpose": "election"}
    assert lease.fencing_token > 0
    ttl = timedelta(seconds=LONG_TTL_S)
    assert moment(lease.expires_at) - moment(lease.granted_at) == ttl
    assert abs(moment(lease.expires_at) - before - ttl) < timedelta(seconds=20)
    found = await leases.get(lease.id)
    assert found.fencing_token == lease.fencing_token
    # The store counts from when it handled each request.
    elapsed = SystemClock().now() - before
    assert abs(moment(found.expires_at) - moment(lease.expires_at)) <= TIME_ERROR + elapsed


async def test_its_keys_are_attached_to_the_store_lease_with_its_id(
    leases: Leases, scene: Scene, name: str
) -> None:
    lease, _ = await leases.create(draft(name=name))
    status = await scene.store.lease_status(store_lease(lease), with_keys=True)
    assert set(status.keys) == {key(lease), name_key(name)}
    assert status.granted_ttl_s == LONG_TTL_S


async def test_an_expired_lease_is_deleted_and_watchers_see_it(
    leases: Leases, scene: Scene, name: str
) -> None:
    lease = None
    while lease is None:
        requested_s = time.monotonic()
        try:
            lease, _ = await leases.create(draft(ttl_s=TTL_S_MIN, name=name))
        except NotFound:  # On a busy machine, it can expire before it has keys.
            assert time.monotonic() - requested_s >= TTL_S_MIN, "a lease ended within its TTL"
    async with scene.watch(lease.fencing_token + 1, keys=KeyRange(key(lease))) as batches:
        (event,) = await take_events(batches, 1)
    assert event.deleted
    for call in (leases.get(lease.id), leases.renew(lease.id), leases.renew(lease.id, LONG_TTL_S)):
        with pytest.raises(NotFound):
            await call
    assert not await leases.delete(lease.id)
    successor, resumed = await leases.create(draft("b", name=name))
    assert not resumed
    assert successor.fencing_token > lease.fencing_token


async def test_a_renewal_restarts_the_time_without_a_new_revision(
    leases: Leases, scene: Scene
) -> None:
    lease, _ = await leases.create(draft(ttl_s=20))
    before = (await scene.store.status()).revision
    async with asyncio.timeout(WAIT_S_MAX):
        while (  # noqa: ASYNC110 - the store has no event for it
            await scene.store.lease_status(store_lease(lease))
        ).remaining_ttl_s >= 19:
            await asyncio.sleep(0.05)
    renewed = await leases.renew(lease.id)
    assert moment(renewed.expires_at) > moment(lease.expires_at)
    assert renewed.fencing_token == lease.fencing_token
    assert (await scene.store.status()).revision == before


async def test_a_renewal_with_another_ttl_keeps_id_token_and_name(
    leases: Leases, scene: Scene, name: str
) -> None:
    lease, _ = await leases.create(draft(name=name, metadata={"a": "1"}))
    for ttl_s in (LONG_TTL_S * 2, 30):
        began = SystemClock().now()
        renewed = await leases.renew(lease.id, ttl_s)
        assert (renewed.id, renewed.name) == (lease.id, name)
        assert (renewed.ttl_seconds, renewed.metadata) == (ttl_s, {"a": "1"})
        assert renewed.fencing_token == lease.fencing_token
        found = await leases.get(lease.id)
        assert found.ttl_seconds == ttl_s
        elapsed = SystemClock().now() - began
        assert abs(moment(found.expires_at) - moment(renewed.expires_at)) <= TIME_ERROR + elapsed
    with pytest.raises(AlreadyExists):
        await leases.create(draft("b", name=name))
    with pytest.raises(NotFound):  # the first store lease was revoked
        await scene.store.lease_status(store_lease(lease))
    assert await leases.delete(lease.id)
    successor, _ = await leases.create(draft("b", name=name))
    assert successor.fencing_token > lease.fencing_token


async def test_the_ttl_of_a_lease_with_foreign_keys_cannot_change(
    leases: Leases, scene: Scene
) -> None:
    lease, _ = await leases.create(draft())
    await scene.put("theirs", lease=store_lease(lease))
    with pytest.raises(Conflict, match="1 other keys"):
        await leases.renew(lease.id, 30)
    assert (await leases.renew(lease.id)).ttl_seconds == LONG_TTL_S
    assert await leases.delete(lease.id)
    assert await scene.get("theirs") is None


async def test_renewals_at_the_same_time_all_succeed(leases: Leases, name: str) -> None:
    lease, _ = await leases.create(draft(name=name))
    ttls = (100, 200, 300, 100, 400)
    renewed = await asyncio.gather(*(leases.renew(lease.id, ttl_s) for ttl_s in ttls))
    assert [lease.ttl_seconds for lease in renewed] == list(ttls)
    found = await leases.get(lease.id)
    assert found.ttl_seconds in ttls
    assert found.fencing_token == lease.fencing_token


async def test_a_name_has_one_holder(leases: Leases, scene: Scene, name: str) -> None:
    began = SystemClock().now()
    held, _ = await leases.create(draft("a", name=name))
    before = len(await scene.store.leases())
    with pytest.raises(AlreadyExists, match=f"{name} is held by a until") as rejected:
        await leases.create(draft("b", name=name))
    details = rejected.value.details
    assert (details["holder"], details["id"], details["name"]) == ("a", held.id, name)
    expires_at = moment(str(details["expires_at"]))
    elapsed = SystemClock().now() - began
    assert abs(expires_at - moment(held.expires_at)) <= TIME_ERROR + elapsed
    assert len(await scene.store.leases()) == before
    await leases.delete(held.id)
    successor, _ = await leases.create(draft("b", name=name))
    assert successor.fencing_token > held.fencing_token


async def test_one_of_many_concurrent_calls_gets_the_name(
    leases: Leases, scene: Scene, name: str
) -> None:
    before = set(await scene.store.leases())
    calls = (leases.create(draft(f"h{number}", name=name)) for number in range(20))
    results = await asyncio.gather(*calls, return_exceptions=True)
    (won,) = [result for result in results if not isinstance(result, BaseException)]
    assert all(isinstance(result, AlreadyExists) for result in results if result is not won)
    mine = set(await scene.store.leases()) - before
    assert mine == {store_lease(won.lease)}  # the others were revoked


async def test_a_cancelled_call_leaves_no_lease(leases: Leases, scene: Scene, name: str) -> None:
    before = set(await scene.store.leases())
    calls = [
        asyncio.create_task(leases.create(draft(f"h{number}", TTL_S_MIN, name=f"{name}-{number}")))
        for number in range(8)
    ]
    async with asyncio.timeout(WAIT_S_MAX):
        while not all(call.done() for call in calls):
            if set(await scene.store.leases()) - before:
                break
            await asyncio.sleep(0)
        for call in calls:
            call.cancel()
        await asyncio.gather(*calls, return_exceptions=True)
        while set(await scene.store.leases()) - before:  # noqa: ASYNC110 - they expire
            await asyncio.sleep(0.05)
    freed, _ = await leases.create(draft(name=f"{name}-0"))
    assert await leases.delete(freed.id)


async def test_a_holder_that_repeats_its_call_gets_the_same_lease(
    leases: Leases, name: str
) -> None:
    first, _ = await leases.create(draft("a", name=name, metadata={"try": "1"}))
    again, resumed = await leases.create(draft("a", 900, name=name, metadata={"try": "2"}))
    assert resumed
    assert (again.id, again.fencing_token) == (first.id, first.fencing_token)
    assert (again.ttl_seconds, again.metadata) == (900, {"try": "2"})
    same, _ = await leases.create(draft("a", 900, name=name, metadata={"try": "3"}))
    assert (same.id, same.metadata) == (first.id, {"try": "3"})
    assert (await leases.get(first.id)).metadata == {"try": "3"}


async def test_a_name_is_free_when_the_key_of_its_lease_was_deleted(
    leases: Leases, scene: Scene, name: str
) -> None:
    lost, _ = await leases.create(draft("a", name=name))
    await scene.store.txn(Txn(success=(Delete(KeyRange(key(lost))),)))
    taken, resumed = await leases.create(draft("b", name=name))
    assert not resumed
    assert taken.fencing_token > lost.fencing_token
    request = RangeRequest(range=KeyRange(name_key(name)))
    (row,) = (await scene.store.range(request)).kvs
    assert row.create_revision == taken.fencing_token  # higher than the former holder's token
    await scene.store.lease_revoke(store_lease(lost))
    with pytest.raises(AlreadyExists):
        await leases.create(draft("c", name=name))


@pytest.mark.parametrize("ttl_s", [0, 900])
@pytest.mark.parametrize("taken", [False, True])
async def test_a_lease_is_not_renewed_when_the_key_of_its_name_was_deleted(
    leases: Leases, scene: Scene, name: str, ttl_s: int, *, taken: bool
) -> None:
    lost, _ = await leases.create(draft("a", name=name))
    assert (await leases.renew(lost.id, ttl_s)).id == lost.id
    await scene.store.txn(Txn(success=(Delete(KeyRange(name_key(name))),)))
    if taken:
        await leases.create(draft("b", name=name))
    with pytest.raises(NotFound, match=f"{lost.id} has lost the name {name}"):
        await leases.renew(lost.id, ttl_s)
    # Deleting the lost lease does not affect the next holder.
    assert await leases.delete(lost.id)
    request = RangeRequest(range=KeyRange(name_key(name)))
    assert len((await scene.store.range(request)).kvs) == taken


async def test_a_lease_whose_key_was_detached_has_ended_and_can_be_deleted(
    leases: Leases, scene: Scene
) -> None:
    lease, _ = await leases.create(draft())
    row = (await scene.store.txn(Txn(success=(Put(key(lease), b"{}"),)))).revision
    assert row
    assert await leases.delete(lease.id)
    with pytest.raises(NotFound):
        await leases.get(lease.id)


class MovingStore(DelegatingStore):
    """A store that changes a lease's TTL once, right before it is revoked or its state is read."""

    def __init__(self, store: Store, lease_id: str) -> None:
        super().__init__(store)
        self._lease_id = lease_id
        self._moved = False

    async def lease_revoke(self, lease_id: LeaseId) -> Revision:
        await self._move_once()
        return await super().lease_revoke(lease_id)

    async def lease_status(self, lease_id: LeaseId, *, with_keys: bool = False) -> LeaseStatus:
        await self._move_once()
        return await super().lease_status(lease_id, with_keys=with_keys)

    async def _move_once(self) -> None:
        if not self._moved:
            self._moved = True
            await Leases(self._store).renew(self._lease_id, 900)


async def test_deleting_a_lease_during_a_ttl_change_deletes_all_its_keys(
    leases: Leases, scene: Scene, name: str
) -> None:
    lease, _ = await leases.create(draft(name=name))
    assert await Leases(MovingStore(scene.store, lease.id)).delete(lease.id)
    for gone in (key(lease), name_key(name)):
        assert not (await scene.store.range(RangeRequest(range=KeyRange(gone)))).kvs


async def test_a_ttl_change_that_another_one_overtakes_succeeds(
    leases: Leases, scene: Scene, name: str
) -> None:
    """The holder was told that its lease had expired."""
    lease, _ = await leases.create(draft(name=name))
    renewed = await Leases(MovingStore(scene.store, lease.id)).renew(lease.id, 300)
    assert (renewed.ttl_seconds, renewed.fencing_token) == (300, lease.fencing_token)


async def test_lists_have_pages_and_filters(leases: Leases, name: str) -> None:
    holder = f"holder of {name}"
    made = [(await leases.create(draft(holder))).lease for _ in range(5)]
    named, _ = await leases.create(draft(holder, name=name))
    ids = sorted(lease.id for lease in (*made, named))
    seen: list[str] = []
    token = ""
    while True:
        page = await leases.list(holder=holder, limit=2, continue_token=token)
        seen += [lease.id for lease in page.leases]
        if not (token := page.continue_token):
            break
    assert seen == ids
    (found,) = (await leases.list(name=name)).leases
    assert found.id == named.id
    assert (await leases.list(holder=f"no {holder}")).leases == []
    first = await leases.list(holder=holder, limit=2)
    with pytest.raises(Invalid, match="another list"):
        await leases.list(holder="b", limit=2, continue_token=first.continue_token)


async def test_a_later_page_omits_ended_leases_and_has_changed_ones(
    leases: Leases, name: str
) -> None:
    made = [(await leases.create(draft(name))).lease for _ in range(4)]
    made.sort(key=lambda lease: lease.id)
    first = await leases.list(holder=name, limit=1)
    await leases.delete(made[1].id)
    await leases.renew(made[2].id, 30)
    rest = await leases.list(holder=name, limit=10, continue_token=first.continue_token)
    assert [(lease.id, lease.ttl_seconds) for lease in rest.leases] == [
        (made[2].id, 30),
        (made[3].id, LONG_TTL_S),
    ]


@pytest.mark.parametrize(
    ("expected", "field"),
    [
        (draft(""), "holder"),
        (draft("x" * 254), "holder"),
        (draft("a\nb"), "holder"),
        (draft(ttl_s=1), "ttl_seconds"),
        (draft(ttl_s=-1), "ttl_seconds"),
        (draft(ttl_s=TTL_S_MAX + 1), "ttl_seconds"),
        (draft(name="Not a name"), "name"),
        (draft(metadata={"": "x"}), "metadata"),
        (draft(metadata={"a": "x" * 300_000}), "metadata"),
    ],
)
async def test_invalid_fields_are_named_and_no_lease_is_granted(
    leases: Leases, scene: Scene, expected: LeaseDraft, field: str
) -> None:
    before = await scene.store.leases()
    with pytest.raises(Invalid) as rejected:
        await leases.create(expected)
    assert rejected.value.field == field
    assert await scene.store.leases() == before


async def test_the_longest_and_the_default_ttl_are_granted(leases: Leases) -> None:
    longest, _ = await leases.create(draft(ttl_s=TTL_S_MAX))
    assert (await leases.get(longest.id)).ttl_seconds == TTL_S_MAX
    default, _ = await leases.create(draft(ttl_s=0))
    assert default.ttl_seconds == TTL_S_DEFAULT
    with pytest.raises(Invalid) as rejected:
        await leases.renew(longest.id, 1)
    assert rejected.value.field == "ttl_seconds"
    await leases.delete(longest.id)


@pytest.mark.parametrize("lease_id", [ABSENT, "", "a/b", "lease-1700000000", "LEASE-" + "0" * 16])
async def test_an_unknown_lease_is_not_found(leases: Leases, lease_id: str) -> None:
    for call in (leases.get(lease_id), leases.renew(lease_id), leases.renew(lease_id, 60)):
        with pytest.raises(NotFound):
            await call
    assert not await leases.delete(lease_id)
