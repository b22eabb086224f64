"""Endpoints that are members of a cluster and cannot serve requests at the moment."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.node import EtcdProcess
from tests.support.peers import PATIENT_ETCDCTL, peer
from tests.support.store.backends import Scene, remote, take_events
from tests.support.waiting import wait_until

from decube.kit.backoff import BackoffPolicy
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.node import ServerProcess


def peer_url(process: EtcdProcess) -> str:
    return f"http://127.0.0.1:{process.ports['peer']}"


def etcdctl(process: EtcdProcess, *command: str) -> str:
    line = [peer("etcdctl"), f"--endpoints={process.etcd_address}", *PATIENT_ETCDCTL, *command]
    done = subprocess.run(line, check=True, capture_output=True, text=True, timeout=30)
    return done.stdout


def join(first: EtcdProcess, directory: Path, version: str, *flags: str) -> EtcdProcess:
    """Add a member to the cluster of one, and start it."""
    directory.mkdir()
    second = EtcdProcess(directory, version=version)
    second.command += [
        "--name=second",
        f"--initial-cluster=default={peer_url(first)},second={peer_url(second)}",
        "--initial-cluster-state=existing",
    ]
    etcdctl(first, "member", "add", "second", f"--peer-urls={peer_url(second)}", *flags)
    second.start()
    return second


@pytest.mark.parametrize("version", ["3.5", "3.7"])
async def test_a_learner_that_is_listed_first_is_skipped(
    version: str, tmp_path: Path, servers: list[ServerProcess]
) -> None:
    """Every call failed with 400: learners reject calls with an error that blamed the caller.

    The error has the code `Unavailable` in 3.5 and `FailedPrecondition` in 3.7.
    """
    voter = EtcdProcess(tmp_path, version=version)
    servers.append(voter)
    voter.ensure_started()
    learner = join(voter, tmp_path / "learner", version, "--learner")
    servers.append(learner)
    wait_until(
        lambda: ", started, second" in etcdctl(voter, "member", "list"), "the learner has joined"
    )
    # Each kind of call uses a new store, so that it tries the learner first.
    endpoints = (learner.etcd_address, voter.etcd_address)
    async with remote(*endpoints) as store:
        written = await Scene(store, "remote-etcd").put("a")
        assert written > 0
    async with remote(*endpoints) as store:
        assert (await Scene(store, "remote-etcd").list()).count == 0
    async with remote(*endpoints) as store:
        lease = await store.lease_grant(60)
    async with remote(*endpoints) as store:
        assert await store.lease_keep_alive(lease.id) == 60
    async with remote(*endpoints) as store:
        scene = Scene(store, "remote-etcd")
        async with scene.watch() as batches:
            await scene.put("a")
            assert len(await take_events(batches, 1)) == 1
    # So eager that a retry would start just before the deadline, and hide the cause.
    eager = BackoffPolicy(initial_s=1e-6, max_s=1e-6)
    async with remote(learner.etcd_address, request_timeout_s=0.5, backoff=eager) as store:
        with pytest.raises(Unavailable, match="learner"):
            await Scene(store, "remote-etcd").put("a")


async def test_a_member_without_a_leader_is_skipped(
    tmp_path: Path, servers: list[ServerProcess]
) -> None:
    """A write waited for the timeout of this member, and its outcome was then unknown."""
    first = EtcdProcess(tmp_path)
    servers.append(first)
    first.ensure_started()
    lost = join(first, tmp_path / "lost", "3.7")
    servers.append(lost)
    lost.wait_until_ready()
    first.kill()
    (tmp_path / "other").mkdir()
    other = EtcdProcess(tmp_path / "other")
    servers.append(other)
    other.ensure_started()
    async with remote(lost.etcd_address, other.etcd_address) as store:
        scene = Scene(store, "remote-etcd")
        wait_until(lambda: "no leader" in status(lost), "the member has lost its leader")
        assert await scene.put("a") > 0


def status(process: EtcdProcess) -> str:
    """Return the status of a member with its errors."""
    return etcdctl(process, "endpoint", "status", "--write-out=json")
