"""A leader can write only during its own term, even if it has not noticed the end of the term."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import Scene, embedded

from decube.kit.errors import Invalid, NotLeader
from decube.store.election.election import Candidate, Election
from decube.store.election.fenced import FencedStore
from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    KeyRange,
    LeaseId,
    Put,
    PutResult,
    RangeRequest,
    RangeResult,
    Revision,
    Txn,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.election.election import Leader


@pytest.fixture
async def scene() -> AsyncIterator[Scene]:
    async with embedded() as store:
        yield Scene(store, "embedded-memory")


async def make_leader(scene: Scene, node_id: str) -> Leader:
    """Make a node the leader without a campaign."""
    lease = await scene.store.lease_grant(600)
    claimed = await Election(scene.store).claim(Candidate(node_id, f"{node_id}:8080"), lease.id)
    assert claimed.leader is not None
    assert claimed.leader.lease == lease.id
    return claimed.leader


async def test_a_leader_gets_the_same_results_as_without_the_fence(scene: Scene) -> None:
    leader = await make_leader(scene, "a")
    fenced = FencedStore(scene.store, leader.term)
    absent = Compare(
        KeyRange(scene.key("x")), CompareTarget.VERSION, CompareOperator.EQUAL, operand=0
    )
    put, read = Put(scene.key("x"), b"1"), RangeRequest(range=scene.all)
    create = Txn(compares=(absent,), success=(put, read), failure=(read,))
    made = await fenced.txn(create)
    assert (made.succeeded, made.revision) == (True, leader.term + 1)
    assert made.results[0] == PutResult(made.revision)
    rejected = await fenced.txn(create)
    assert (rejected.succeeded, rejected.revision) == (False, made.revision)
    (found,) = rejected.results
    assert isinstance(found, RangeResult)
    assert found.kvs[0].mod_revision == made.revision


async def test_a_write_after_the_term_is_rejected_with_the_current_leader(
    scene: Scene,
) -> None:
    old = await make_leader(scene, "a")
    fenced = FencedStore(scene.store, old.term)
    write = Txn(success=(Put(scene.key("x"), b"late"),), failure=(Put(scene.key("y"), b"late"),))
    await scene.store.lease_revoke(old.lease)
    with pytest.raises(NotLeader) as rejected:
        await fenced.txn(write)
    assert rejected.value.leader is None
    await make_leader(scene, "b")
    with pytest.raises(NotLeader) as other:
        await fenced.txn(write)
    assert other.value.leader == "b:8080"
    assert (await scene.list()).kvs == ()


async def test_a_second_term_of_a_node_does_not_allow_writes_of_its_first(scene: Scene) -> None:
    first = await make_leader(scene, "a")
    await scene.store.lease_revoke(first.lease)
    second = await make_leader(scene, "a")
    with pytest.raises(NotLeader):
        await FencedStore(scene.store, first.term).txn(Txn())
    assert (await FencedStore(scene.store, second.term).txn(Txn())).succeeded


async def test_leases_and_compaction_check_the_term_first(scene: Scene) -> None:
    old = await make_leader(scene, "a")
    fenced = FencedStore(scene.store, old.term)
    lease = await fenced.lease_grant(600)
    await scene.put("kept", lease=lease.id)
    await scene.store.lease_revoke(old.lease)
    for call in (
        fenced.lease_grant(600),
        fenced.lease_keep_alive(lease.id),
        fenced.lease_revoke(lease.id),
        fenced.compact(old.term),
    ):
        with pytest.raises(NotLeader):
            await call
    assert (await scene.list()).count == 1


async def test_reads_need_no_term_and_close_leaves_the_store_open(scene: Scene) -> None:
    await scene.put("x")
    fenced = FencedStore(scene.store, Revision(999))
    assert (await fenced.range(RangeRequest(range=scene.all))).count == 1
    await fenced.close()
    assert (await scene.list()).count == 1


async def test_the_fence_uses_one_operation_of_the_limit(scene: Scene) -> None:
    leader = await make_leader(scene, "a")
    fenced = FencedStore(scene.store, leader.term)
    puts = tuple(Put(scene.key(f"{number:03}"), b"") for number in range(128))
    assert (await fenced.txn(Txn(success=puts[:127]))).succeeded
    with pytest.raises(Invalid):
        await fenced.txn(Txn(success=puts))


async def test_an_election_key_with_another_value_still_has_a_term(scene: Scene) -> None:
    await scene.do(Put(b"/decube/leader", b"not json", LeaseId(0)))
    found = (await Election(scene.store).observe()).leader
    assert found is not None
    assert found.candidate == Candidate("", "")
