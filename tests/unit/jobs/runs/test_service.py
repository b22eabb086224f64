"""Requests for runs, from the published job to what its command gets."""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, NamedTuple

import pytest
from msgspec.structs import replace
from tests.support.access.keyring import keyring_of
from tests.support.jobs.executors import FakeExecutor, catch_up, dispatching
from tests.support.store.round_trips import RoundTripCounter, counting_round_trips

from decube.access.users import OWNER
from decube.jobs.definitions.catalog import JobCatalog
from decube.jobs.definitions.secrets import SecretCipher, SecretService
from decube.jobs.definitions.service import DefinitionService
from decube.jobs.definitions.validation import LABEL_LIMITS_MAX, RECEIVERS_MAX
from decube.jobs.runs.dispatch.environment import EnvironmentBuilder
from decube.jobs.runs.service import RunService
from decube.jobs.runs.states import block
from decube.jobs.runs.storage import RUNS, RunStorage, RunUpdate
from decube.jobs.runs.transactions import BATCH_MAX
from decube.jobs.runs.types import RunRequest
from decube.jobs.types import EnvVars, JobSpec, Notification, Parameter, SecretName, Step
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict
from decube.model.names import Namespace
from decube.objects.codec import UnreadableRows
from decube.store.types import RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.jobs.runs.types import Run


class Server(NamedTuple):
    store: RoundTripCounter
    jobs: DefinitionService
    secrets: SecretService
    runs: RunService
    environments: EnvironmentBuilder


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    unreadable = UnreadableRows()
    async with counting_round_trips() as store:
        jobs = DefinitionService(store, unreadable)
        secrets = SecretService(store, SecretCipher(keyring_of(store, tmp_path)), unreadable)
        catalogue = JobCatalog(jobs, secrets)
        runs = RunService(store, RunStorage(store, unreadable), catalogue, SystemClock())
        yield Server(store, jobs, secrets, runs, EnvironmentBuilder(catalogue))


async def test_a_run_gets_only_the_secrets_that_its_job_declares(server: Server) -> None:
    """One that was declared earlier replaced the parameter of its name, and was not masked."""
    declared = (SecretName("KEY"), SecretName("TARGET"), SecretName("OLD"))
    job = await server.jobs.create("a", JobSpec(command=("true",), env_vars=EnvVars(declared)), {})
    for secret in declared:
        await server.secrets.set(job, secret.name, f"secret {secret.name}")
    variables = EnvVars(secrets=declared[:1], args=(Parameter("TARGET"),))
    await server.jobs.update("a", JobSpec(command=("true",), env_vars=variables), {})
    run = await server.runs.queue(OWNER, RunRequest(job="a", arguments={"TARGET": "disk"}))
    environment = await server.environments.build(run)
    assert environment["KEY"] == "secret KEY"
    assert environment["TARGET"] == "disk"
    assert "OLD" not in environment


async def test_a_run_waits_for_the_value_of_a_secret(server: Server) -> None:
    """It started without the variable, and failed in ways that its job did not expect."""
    declared = (SecretName("KEY"), SecretName("OTHER"))
    job = await server.jobs.create("a", JobSpec(command=("true",), env_vars=EnvVars(declared)), {})
    await server.secrets.set(job, "OTHER", "horse")
    run = await server.runs.queue(OWNER, RunRequest(job="a"))
    async with dispatching(server.store, server.environments.for_batch) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        assert (await executor.work()).assignments == ()
        waiting = (await server.runs.get(run.metadata.name)).status
        assert (waiting.state, waiting.attempt) == ("PENDING", 0)
        assert "`decube jobs secrets set a KEY`" in waiting.reason
        await server.secrets.set(job, "KEY", "battery")
        # As after the time until the next try.
        again = partial(block, reason="", until=SystemClock().now())
        await RunStorage(server.store, UnreadableRows()).update(RunUpdate(run.metadata.name, again))
        (assignment,) = (await executor.work(wait_s=20)).assignments
        assert assignment.environment["KEY"] == "battery"


@pytest.mark.parametrize("has_arrived", [False, True])
async def test_an_assignment_is_not_resent_without_its_secret(
    server: Server, monkeypatch: pytest.MonkeyPatch, *, has_arrived: bool
) -> None:
    """If the first one was lost, the job started without the variable, or waited unexplained."""
    monkeypatch.setattr("decube.jobs.runs.dispatch.assigner._RESEND_INTERVAL_S", 0)
    variables = EnvVars((SecretName("KEY"),))
    job = await server.jobs.create("a", JobSpec(command=("true",), env_vars=variables), {})
    await server.secrets.set(job, "KEY", "horse")
    await server.runs.queue(OWNER, RunRequest(job="a"))
    async with dispatching(server.store, server.environments.for_batch) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        (first,) = (await executor.work(wait_s=20)).assignments
        await server.secrets.remove("a", "KEY")
        await catch_up(server.store, dispatcher)
        assert (await executor.work()).assignments == ()
        waiting = await server.runs.get(first.run)
        assert "decube jobs secrets set a KEY" in waiting.status.reason
        await executor.work()
        assert await server.runs.get(first.run) == waiting
        if has_arrived:
            assert await executor.report(first, "RUNNING") == "accepted"
        else:
            await server.secrets.set(job, "KEY", "battery")
            (resent,) = (await executor.work()).assignments
            assert (resent.attempt, resent.environment["KEY"]) == (1, "battery")
        assert not (await server.runs.get(first.run)).status.reason


@pytest.mark.parametrize("is_deleted", [True, False])
async def test_a_run_whose_secret_nobody_can_set_fails(server: Server, *, is_deleted: bool) -> None:
    """It waited forever, with the hint to set a secret that its job did not have any more."""
    variables = EnvVars((SecretName("KEY"),))
    await server.jobs.create("a", JobSpec(command=("true",), env_vars=variables), {})
    run = await server.runs.queue(OWNER, RunRequest(job="a"))
    if is_deleted:
        await server.jobs.delete("a")
    else:
        await server.jobs.update("a", JobSpec(command=("true",)), {})
    async with dispatching(server.store, server.environments.for_batch) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        assert (await executor.work()).assignments == ()
        ended = (await server.runs.get(run.metadata.name)).status
        assert (ended.state, ended.exit_code) == ("FAILED", None)
        assert ("was deleted" in ended.reason) == is_deleted
        assert f"`decube jobs retry {run.metadata.name}`" in ended.reason


async def test_runs_with_all_limits_and_receivers_fit_into_one_transaction(server: Server) -> None:
    """Executors could not report any run together with one that had more of them."""
    labels = {f"label-{number}": "a" for number in range(LABEL_LIMITS_MAX)}
    spec = JobSpec(
        command=("true",),
        notify=(Notification("mail", to="ops@example.com"),) * RECEIVERS_MAX,
        max_running=BATCH_MAX,
        max_running_by_label=dict.fromkeys(labels, BATCH_MAX),
    )
    await server.jobs.create("a", spec, labels)
    request = RunRequest(job="a", callback_url="https://a.test", schedule="s", is_alone=True)
    requests = [replace(request, schedule=f"s{number}") for number in range(BATCH_MAX)]
    await server.runs.queue_all(OWNER, requests)
    async with dispatching(server.store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        assignments = (await executor.work(BATCH_MAX, wait_s=20)).assignments
        assert len(assignments) == BATCH_MAX
        verdicts = await executor.report_all(assignments, "SUCCEEDED", 0)
        assert set(verdicts) == {"accepted"}


async def test_runs_with_long_commands_are_queued_together(server: Server) -> None:
    """A hundred runs with a script of 20 KB were larger than a request to etcd."""
    await server.jobs.create("a", JobSpec(command=("sh", "-c", "#" * 20_000)), {})
    queued = await server.runs.queue_all(OWNER, [RunRequest(job="a")] * 150)
    assert len({run.metadata.name for run in queued}) == 150


async def test_servers_can_make_the_same_id(server: Server) -> None:
    """Runs were queued and then rejected, because another server had the id of one of them."""
    await server.jobs.create("a", JobSpec(command=("true",)), {})
    taken = await server.runs.queue(OWNER, RunRequest(job="a"))
    server.runs.new_id = chain([taken.metadata.name], iter(server.runs.new_id, None)).__next__
    queued = await server.runs.queue(OWNER, RunRequest(job="a"))
    assert queued.metadata.name > taken.metadata.name


async def test_a_wrong_idempotency_key_queues_nothing(server: Server) -> None:
    """The other runs of the request were queued, and again with each corrected request."""
    await server.jobs.create(
        "a", JobSpec(command=("true",), env_vars=EnvVars(args=(Parameter("n"),))), {}
    )
    key = RunRequest(job="a", arguments={"n": "1"}, idempotency_key="k")
    earlier = await server.runs.queue(OWNER, key)
    plain = [RunRequest(job="a")] * BATCH_MAX
    with pytest.raises(Conflict, match="other arguments"):
        await server.runs.queue_all(OWNER, [*plain, replace(key, arguments={"n": "2"})])
    listed = await server.store.range(RangeRequest(range=RUNS.scope()))
    assert [row.key for row in listed.kvs] == [RUNS.key(Namespace(""), earlier.metadata.name)]
    queued = await server.runs.queue_all(OWNER, [*plain, key])
    assert queued[-1].metadata.name == earlier.metadata.name


async def test_an_idempotency_key_belongs_to_the_secret_arguments_too(server: Server) -> None:
    """A request with another password got the run with the earlier one."""
    variables = EnvVars(args=(Parameter("PASSWORD", secret=True),))
    await server.jobs.create("a", JobSpec(command=("true",), env_vars=variables), {})

    async def queue(password: str) -> Run:
        request = RunRequest(job="a", arguments={"PASSWORD": password}, idempotency_key="k")
        return await server.runs.queue(OWNER, request)

    assert (await queue("one")).metadata.name == (await queue("one")).metadata.name
    with pytest.raises(Conflict, match="other arguments"):
        await queue("two")


async def test_a_new_max_running_requeues_runs_in_batches(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With 100,000 waiting runs, the server responded to nobody for a second."""
    monkeypatch.setattr("decube.jobs.runs.dispatch.queue._REQUEUE_BATCH_SIZE", 1)
    await server.jobs.create("a", JobSpec(command=("true",)), {})
    queued = await server.runs.queue_all(OWNER, [RunRequest(job="a")] * 200)
    async with dispatching(server.store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        await catch_up(server.store, dispatcher)
        await dispatcher.queue.wait_until_requeued()

        async def poll_while_requeueing() -> list[str]:
            lanes = dispatcher.queue._pending.unparked
            while len(found := lanes()[0]) == 1:
                assert not found[0].limits, "no other task ran meanwhile"
                await asyncio.sleep(0)
            return [assignment.run for assignment in (await executor.work()).assignments]

        polling = asyncio.create_task(poll_while_requeueing())
        await server.jobs.update("a", JobSpec(command=("true",), max_running=2), {})
        assert await polling == [run.metadata.name for run in queued[:2]]


async def test_other_jobs_that_change_do_not_repeat_the_requeueing(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It began again for each new job, and no run was assigned for as long as those came."""
    requeued: list[object] = []
    has_begun, may_continue = asyncio.Event(), asyncio.Event()

    async def paused_batches(entries: list[object], _size: int) -> AsyncIterator[list[object]]:
        requeued.extend(entries)
        has_begun.set()
        await may_continue.wait()
        yield entries

    monkeypatch.setattr("decube.jobs.runs.dispatch.queue.cooperative_batches", paused_batches)
    await server.jobs.create("a", JobSpec(command=("true",)), {})
    await server.runs.queue(OWNER, RunRequest(job="a"))
    async with dispatching(server.store) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher)
        may_continue.set()  # for the first list of jobs
        await catch_up(server.store, dispatcher)
        await dispatcher.queue.wait_until_requeued()
        for state in (requeued, has_begun, may_continue):
            state.clear()
        await server.jobs.update("a", JobSpec(command=("true",), max_running=2), {})
        await has_begun.wait()
        await server.jobs.create("b", JobSpec(command=("true",)), {})
        await catch_up(server.store, dispatcher)
        may_continue.set()
        assert len((await executor.work()).assignments) == len(requeued) == 1


async def test_a_batch_reads_each_job_and_secret_once(server: Server) -> None:
    spec = JobSpec(command=("true",), env_vars=EnvVars((SecretName("KEY"),)))
    await server.secrets.set(await server.jobs.create("a", spec, {}), "KEY", "horse")
    await server.runs.queue_all(OWNER, [RunRequest(job="a")] * 50)
    async with dispatching(server.store, server.environments.for_batch) as dispatcher:
        executor = await FakeExecutor.connect(dispatcher, capacity=50)
        with server.store.at_most(10):
            assignments = (await executor.work(50, wait_s=20)).assignments
    assert [assignment.environment["KEY"] for assignment in assignments] == ["horse"] * 50

    await server.jobs.create("flow", JobSpec(steps=(Step("first", job="a"),)), {})
    with server.store.at_most(10):
        await server.runs.queue_all(OWNER, [RunRequest(job="flow")] * 50)
