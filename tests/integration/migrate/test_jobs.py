"""Stores with DeCube's jobs and access control."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import httpx
import pytest
from tests.support.access.certificates import TestCa
from tests.support.etcd.migration import ALL_KEYS, EVERYTHING, Stages, contents, migrate
from tests.support.node import NodeProcess
from tests.support.store.backends import embedded, remote, serving
from tests.support.users import logged_in, turn_on_access_control
from tests.support.waiting import WAIT_S_MAX

from decube.access.state import write_state
from decube.client.local_token import local_token
from decube.client.rest import RestClient
from decube.client.routes import PROBLEMS
from decube.config.settings import Settings
from decube.daemon.backends.stores import open_embedded
from decube.jobs.schedules.types import SCHEDULES, Schedule, ScheduleSpec, ScheduleStatus
from decube.kit.clock import SystemClock
from decube.kit.errors import Denied
from decube.kit.ids import RandomIds
from decube.model.access_state import KEY, AccessState
from decube.model.metadata import ObjectMeta
from decube.model.reserved_keys import JOBS_PAUSED_KEY
from decube.objects.codec import UnreadableRows
from decube.objects.objects import Objects
from decube.store.embedded import EtcdListenerOptions
from decube.store.embedded.options import ListenerTls
from decube.store.migration.migration import Migration
from decube.store.migration.options import MigrationOptions
from decube.store.migration.source import PrefixMapping
from decube.store.pages import has_rows
from decube.store.remote import TlsOptions
from decube.store.types import KeyRange, Put, Revision, Txn, WatchRequest

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.store.protocol import Store

JOB = Put(b"/decube/jobs/a", b"{}")


async def create_overdue_schedule(store: Store) -> None:
    spec, status = ScheduleSpec("a", "@daily"), ScheduleStatus("2020-01-01T00:00:00Z")
    schedules = Objects(store, SCHEDULES, UnreadableRows(), clock=SystemClock(), ids=RandomIds())
    await schedules.create(Schedule(ObjectMeta(name="nightly"), spec, status))


@pytest.mark.parametrize("content", ["jobs", "access control"])
async def test_keys_for_administrators_are_rejected_before_the_copy(
    fresh_etcd: Callable[[], str], content: str
) -> None:
    """Jobs were left out, and the command locked itself out after the switch."""
    source = fresh_etcd()
    async with remote(source) as store, embedded() as moved, serving(moved) as target:
        await store.put(Put(b"/app/a", b"v"))
        await write_state(store, AccessState(is_on=content == "access control"))
        if content == "jobs":
            await store.put(JOB)
        with pytest.raises(Denied, match=f"the source has {content}") as rejected:
            await migrate(source, target)
        assert "--to-cert" in rejected.value.details["hint"]
        assert (await moved.status()).revision == 1
        await migrate(source, target, MigrationOptions(prefixes=PrefixMapping(b"/app/", b"/app/")))
        assert (await contents(target)).keys() == {b"/app/a"}


async def test_jobs_and_access_control_move_with_a_certificate(
    fresh_etcd: Callable[[], str], tmp_path: Path
) -> None:
    ca = TestCa(tmp_path)
    pair = ca.issue("ada", groups=("system:masters",))
    files = {"ca_file": ca.ca_file, "cert_file": pair.cert_file, "key_file": pair.key_file}
    served = EtcdListenerOptions(
        address="127.0.0.1:0", tls=ListenerTls(client_auth="request", **files)
    )
    async with remote(fresh_etcd()) as source, embedded() as moved:
        await source.put(JOB)
        await write_state(source, AccessState(is_on=True))
        listener = await moved.serve_etcd(served)
        try:
            async with remote(listener.address, tls=TlsOptions(**files)) as target:
                await Migration(source, target, EVERYTHING, Stages()).run()
        finally:
            await listener.stop()
        assert [kv.key for kv in (await moved.range(ALL_KEYS)).kvs] == [KEY, JOB.key]


async def test_the_target_starts_no_jobs_before_the_switch(
    fresh_etcd: Callable[[], str], tmp_path: Path
) -> None:
    """Its server launched the copied schedules and accepted executors, as the source's did."""
    source, target = fresh_etcd(), fresh_etcd()
    async with remote(source) as store:
        await create_overdue_schedule(store)
    key = SCHEDULES.key("", "nightly")
    await migrate(source, target, MigrationOptions(prefixes=PrefixMapping(), switches=False))
    with NodeProcess(tmp_path, DECUBE_STORE_BACKEND="etcd", DECUBE_STORE_ENDPOINTS=target) as node:
        node.ensure_started()
        client = RestClient(node.rest_address, WAIT_S_MAX)
        owner = {"Authorization": f"Bearer {local_token(client)}"}
        url = f"http://{node.rest_address}/api/v1/executors/x/sessions"
        async with httpx.AsyncClient(headers=owner, timeout=WAIT_S_MAX) as http:
            rejected = await http.post(url, json={"instance": "1", "capacity": 1})
            assert rejected.status_code == 503
            assert "jobs are paused" in rejected.text
            assert await contents(target) == await contents(source)
            async with remote(target) as moved, asyncio.timeout(WAIT_S_MAX):
                after = Revision((await moved.status()).revision + 1)
                await migrate(source, target)
                launches = WatchRequest(range=KeyRange(key), start_revision=after)
                async with moved.watch(launches) as batches:
                    await anext(batches)
            accepted = await http.post(url, json={"instance": "1", "capacity": 1})
            assert accepted.status_code == 201


async def test_a_paused_leader_launches_no_schedule(node: NodeProcess) -> None:
    """An embedded store has its leader from the start, unlike an etcd. The pause is a problem."""
    store = await open_embedded(Settings(), node.directory / "data")
    await store.txn(Txn(success=(Put(JOBS_PAUSED_KEY, b""),)))
    await create_overdue_schedule(store)
    await store.close()
    node.ensure_started()
    client = RestClient(node.rest_address, WAIT_S_MAX)
    client.token = turn_on_access_control(node)
    runs = logged_in(node, "view")("jobs", "runs", "-o", "name")
    assert (runs.returncode, runs.stdout) == (0, "")
    problems = client.call("GET", PROBLEMS)["problems"]
    assert ("JobsPaused", "runs") in {(found["reason"], found["source"]) for found in problems}


@pytest.mark.parametrize(
    ("prefix", "is_paused"), [(b"/decube/jobs/team-", False), (b"/decube/schedules/team-", True)]
)
async def test_definitions_alone_do_not_pause_the_target(
    fresh_etcd: Callable[[], str], prefix: bytes, *, is_paused: bool
) -> None:
    """The target of a prefix has jobs of its own, whose executors it rejected."""
    source, target = fresh_etcd(), fresh_etcd()
    async with remote(source) as store, remote(target) as moved:
        await store.put(Put(prefix + b"a", b"{}"))
        options = MigrationOptions(prefixes=PrefixMapping(prefix, prefix), switches=False)
        await migrate(source, target, options)
        assert await has_rows(moved, KeyRange(JOBS_PAUSED_KEY), serializable=False) == is_paused


async def test_a_damaged_state_of_access_control_counts_as_on() -> None:
    async with embedded() as old, embedded() as new, serving(old) as source, serving(new) as target:
        await old.txn(Txn(success=(Put(KEY, b'{"is_on":false'),)))
        with pytest.raises(Denied, match="access control"):
            await migrate(source, target)
