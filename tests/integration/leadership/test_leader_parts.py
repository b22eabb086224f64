"""Servers report a leader that does not run a part which they have enabled."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import InnerCli
from tests.support.node import EtcdProcess, NodeProcess
from tests.support.store.backends import embedded
from tests.support.waiting import wait_until

from decube.config.load import load
from decube.daemon.problems.server import find_leader_problems
from decube.kit.tasks import cancel_and_wait
from decube.server_state import NodeState
from decube.store.election.election import ELECTION_KEY, Candidate
from decube.store.election.leadership import Leadership
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.parametrize(
    ("published", "is_reported"),
    [(',"parts":[]', True), (',"parts":["jobs","orchestrator"]', False), ("", False)],
)
async def test_a_leader_without_jobs_is_reported(published: str, *, is_reported: bool) -> None:
    """Runs stopped on all servers, and none reported a problem."""
    node = NodeState(load(flags=[("jobs.enabled", "true", "--set")]).settings)
    async with embedded() as store:
        leader = f'{{"node_id":"a","address":"a:1"{published}}}'.encode()
        lease = await store.lease_grant(600)
        await store.txn(Txn(success=(Put(ELECTION_KEY, leader, lease.id),)))
        node.leadership = Leadership(store, Candidate("b", "b:1", node.optional_parts), ttl_s=10)
        following = asyncio.create_task(node.leadership.run())
        await asyncio.to_thread(wait_until, lambda: node.leadership.leader_address, "b follows")
        messages = [problem.message for problem in find_leader_problems(node)]
        await cancel_and_wait(following)
    assert len(messages) == is_reported
    assert all("the leader a has jobs.enabled=false" in message for message in messages)


def test_doctor_names_a_leader_without_jobs(tmp_path: Path) -> None:
    with ExitStack() as stack:
        etcd = stack.enter_context(EtcdProcess(tmp_path))
        etcd.ensure_started()
        store = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": etcd.etcd_address}
        for name, has_jobs in (("leader", "false"), ("follower", "true")):
            (tmp_path / name).mkdir()
            server = NodeProcess(tmp_path / name, DECUBE_JOBS_ENABLED=has_jobs, **store)
            stack.enter_context(server).ensure_started()
        doctor = ("doctor", "cluster/workloads", "--data-dir", str(tmp_path / "follower" / "data"))
        cli = InnerCli(reason="it asks through the socket of the follower")
        wait_until(
            lambda: "jobs.enabled=false" in cli(*doctor).stdout,
            "it is reported",
        )
