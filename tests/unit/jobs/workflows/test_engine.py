"""Workflows on a real store, with two servers that both believe that they are the leader."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, NamedTuple
from unittest.mock import patch

import msgspec
import pytest
from tests.support.access.keyring import keyring_of
from tests.support.jobs.executors import FakeExecutor, catch_up, dispatching
from tests.support.jobs.queued_runs import queue
from tests.support.jobs.workflows import ANN, BOB, step, workflow
from tests.support.store.backends import embedded

from decube.daemon.recovery.planning import RowCollector, apply_plan, plan_recovery
from decube.jobs.definitions.catalog import JobCatalog
from decube.jobs.definitions.secrets import SecretCipher, SecretService
from decube.jobs.definitions.service import DefinitionService
from decube.jobs.runs.dispatch.environment import EnvironmentBuilder
from decube.jobs.runs.outbox import OUTBOX_KEYS, parse_outbox_key
from decube.jobs.runs.service import RunService
from decube.jobs.runs.states import mark_in_doubt
from decube.jobs.runs.storage import SLOTS_PREFIX, RunStorage
from decube.jobs.runs.types import RunRequest
from decube.jobs.schedules.runs import QueueSubmitter
from decube.jobs.types import JobSpec
from decube.jobs.workflows.approvals import Decision
from decube.jobs.workflows.service import WorkflowService
from decube.jobs.workflows.views import step_views_of
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, Denied, Invalid, Unavailable
from decube.kit.tasks import cancel_and_wait
from decube.model.names import Name
from decube.model.recovery import Rollback
from decube.objects.codec import UnreadableRows
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from pathlib import Path

    from decube.jobs.protocol import Assignment
    from decube.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.jobs.runs.types import Run
    from decube.store.types import TxnResult

WAIT_S = 30


class FaultyStore(DelegatingStore):
    """Can fail the writes that take a slot, and counts them."""

    fails_slots = False
    failure_count = 0

    async def txn(self, txn: Txn) -> TxnResult:
        checks = (check for item in txn.success if isinstance(item, Txn) for check in item.compares)
        if self.fails_slots and any(SLOTS_PREFIX in check.range.key for check in checks):
            self.failure_count += 1
            await asyncio.sleep(0)
            raise Unavailable("the store is unavailable")
        return await self._store.txn(txn)


class Server(NamedTuple):
    store: FaultyStore
    jobs: DefinitionService
    runs: RunService
    dispatcher: Dispatcher
    workflows: WorkflowService
    is_leader: asyncio.Event
    submitter: QueueSubmitter
    dispatchers: list[Dispatcher]

    async def start(self, spec: JobSpec, **arguments: str) -> str:
        await self.jobs.create("flow", spec, {"database": "orders"})
        return await self.queue(**arguments)

    async def queue(self, **arguments: str) -> str:
        run = await self.runs.queue(ANN, RunRequest(job="flow", arguments=arguments))
        return run.metadata.name

    async def publish(self, name: str, **fields: object) -> None:
        spec = msgspec.convert({"command": [name], **fields}, JobSpec)
        await self.jobs.create(name, spec, {"database": "orders"})

    async def until(self, run_id: str, holds: Callable[[Run], object]) -> Run:
        async with asyncio.timeout(WAIT_S):
            changes = self.dispatcher.runs.watch(self.dispatcher.runs.revision)
            while not holds(run := await self.runs.get(run_id)):
                await anext(changes)
            return run

    async def ended(self, run_id: str) -> Run:
        return await self.until(run_id, lambda run: run.status.finished_at)

    async def stall_reason(self, run_id: str) -> str:
        await self.dispatcher.runs.wait_until((await self.store.status()).revision)
        return await self.submitter.stall_reason(Name(run_id))

    async def connect(self, name: str) -> FakeExecutor:
        executor = await FakeExecutor.connect(self.dispatcher, name)
        for dispatcher in self.dispatchers:  # The engine of either server may plan a fan-out.
            await catch_up(self.store, dispatcher)
        return executor


async def any_size(_run: str, _sha256: str) -> int:
    return 1


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    unreadable, clock, is_leader = UnreadableRows(), SystemClock(), asyncio.Event()
    is_leader.set()
    async with embedded() as opened, AsyncExitStack() as stack:
        store = FaultyStore(opened)
        jobs = DefinitionService(store, unreadable)
        secrets = SecretService(store, SecretCipher(keyring_of(store, tmp_path)), unreadable)
        catalog = JobCatalog(jobs, secrets)
        dispatchers = []
        for _ in range(2):
            storage = RunStorage(store, unreadable)
            runs = RunService(store, storage, catalog, clock)
            environments = EnvironmentBuilder(catalog).for_batch
            dispatcher = await stack.enter_async_context(dispatching(store, environments))
            dispatchers.append(dispatcher)
            workflows = WorkflowService(
                storage, runs, dispatcher, clock, is_leader=is_leader.is_set, file_size=any_size
            )
            stack.push_async_callback(cancel_and_wait, asyncio.create_task(workflows.engine.run()))
        submitter = QueueSubmitter(runs, catalog, dispatcher)
        yield Server(store, jobs, runs, dispatcher, workflows, is_leader, submitter, dispatchers)


async def take(executor: FakeExecutor, free: int = 100) -> Assignment:
    (assignment,) = (await executor.work(free, wait_s=WAIT_S)).assignments
    await executor.report(assignment, "RUNNING")
    return assignment


async def succeed(executor: FakeExecutor) -> Assignment:
    assignment = await take(executor)
    await executor.report(assignment, "SUCCEEDED", 0)
    return assignment


async def test_each_step_starts_once_and_on_its_machine(server: Server) -> None:
    one, two = await server.connect("one"), await server.connect("two")
    chain = [step(f"s{index}", *([f"s{index - 1}"] if index else [])) for index in range(10)]
    # A long command is stored apart from its runs.
    last = step("all", "s9", fan_out={"wait_seconds": 0}, command=["x" * 500])
    run_id = await server.start(workflow(*chain, last))
    for index in range(10):
        assert (await succeed(one)).task.command == (f"s{index}",)
    for executor in (two, one):
        variables = (await succeed(executor)).environment
        assert (variables["EXECUTOR_NAME"], variables["STEP_NAME"]) == (executor.name, "all")
        assert variables["WORKFLOW_EXECUTION_ID"] == run_id
    assert (await server.ended(run_id)).status.state == "SUCCEEDED"
    assert not (await one.work()).assignments


async def test_a_wide_fan_out_starts_in_several_writes(server: Server) -> None:
    executors = [await server.connect(f"e{number}") for number in range(25)]
    run_id = await server.start(workflow(step("a"), step("b", "a", fan_out={})))
    await succeed(executors[0])
    assignments = [await take(executor) for executor in executors]
    for executor, assignment in zip(executors, assignments, strict=True):
        await executor.report(assignment, "SUCCEEDED", 0)
    runs = (await server.ended(run_id)).status.steps[1].runs
    assert {entry.id for entry in runs} == {assignment.run for assignment in assignments}


async def test_a_new_leader_continues_with_what_ended_meanwhile(server: Server) -> None:
    await server.start(workflow(step("a"), step("b", "a")))
    executor = await server.connect("one")
    first = await take(executor)
    server.is_leader.clear()
    await executor.report(first, "SUCCEEDED", 0)
    await executor.work(wait_s=0.05)
    server.is_leader.set()
    assert (await take(executor)).task.command == ("b",)


async def test_a_machine_that_left_fails_its_step(server: Server) -> None:
    executor = await server.connect("one")
    each = step("b", "a", fan_out={"wait_seconds": 0}, on_lost="retry")
    run_id = await server.start(workflow(step("a"), each))
    await succeed(executor)
    await take(executor)
    await server.dispatcher.end(executor.name, executor.session)
    assert "executor one is not connected" in (await server.ended(run_id)).status.reason


async def with_one_machine_down(server: Server) -> FakeExecutor:
    up, down = await server.connect("up"), await server.connect("down")
    await server.dispatcher.end(down.name, down.session)
    for dispatcher in server.dispatchers:
        await catch_up(server.store, dispatcher)
    return up


async def test_a_fan_out_fails_while_a_known_machine_is_down(server: Server) -> None:
    """It succeeded on the other machines, and did not name that one."""
    up = await with_one_machine_down(server)
    run_id = await server.start(workflow(step("patch", fan_out={"wait_seconds": 0})))
    await succeed(up)
    status = (await server.ended(run_id)).status
    assert status.state == "FAILED"
    assert "1 of 2 machines failed (down: executor down is not connected" in status.reason
    assert "`decube executor remove`" in status.reason

    with pytest.raises(Conflict, match="executor up is connected"):
        await server.dispatcher.known.remove("up")
    assert await server.dispatcher.known.remove("down")
    for dispatcher in server.dispatchers:
        await catch_up(server.store, dispatcher)
    run_id = await server.queue()
    await succeed(up)
    assert (await server.ended(run_id)).status.state == "SUCCEEDED"


async def test_a_fan_out_can_be_for_the_connected_machines_only(server: Server) -> None:
    up = await with_one_machine_down(server)
    run_id = await server.start(workflow(step("patch", fan_out={"connected_only": True})))
    await succeed(up)
    assert (await server.ended(run_id)).status.state == "SUCCEEDED"


async def test_too_few_machines_name_those_that_are_down(server: Server) -> None:
    await with_one_machine_down(server)
    flow = workflow(step("patch", fan_out={"machines_min": 2, "wait_seconds": 0}))
    reason = (await server.ended(await server.start(flow))).status.reason
    assert reason.endswith("machines_min is 2, but 1 match; not connected: down")


@pytest.mark.parametrize(
    ("first_step", "max_running", "overlaps"),
    [
        ({"approval": {"groups": ["release"]}}, None, False),
        ({"fan_out": {}}, None, False),
        ({"job": "inner"}, None, False),
        ({"fan_out": {}}, 0, True),
        ({"job": "inner"}, 2, True),
        ({}, None, True),
    ],
)
async def test_runs_with_an_approval_or_a_fan_out_take_turns(
    server: Server, first_step: dict[str, object], max_running: int | None, *, overlaps: bool
) -> None:
    """The older of two releases could be deployed last."""
    await server.jobs.create("inner", workflow(step("each", fan_out={})), {})
    first = await server.start(workflow(step("a", **first_step), max_running=max_running))
    await server.until(first, lambda run: run.status.state == "RUNNING")
    second = await server.queue()
    if not overlaps:
        await catch_up(server.store, server.dispatcher)
        waiting = server.dispatcher.with_pending_reason(await server.runs.get(second))
        assert waiting.status.state == "PENDING"
        assert "max_running" in waiting.status.reason
        await server.runs.cancel(first, ANN)
    await server.until(second, lambda run: run.status.state == "RUNNING")


async def test_a_step_runs_a_job_as_it_was_published_with_the_secrets_that_it_declares(
    server: Server,
) -> None:
    key, other = {"name": "key", "secret": True, "pattern": "h.*"}, {"name": "b", "secret": True}
    await server.publish("inner", env_vars={"args": [key, {"name": "n", "default": "1"}]})
    parameters = {"args": [{"name": "key", "secret": True}, other, {"name": "plain"}]}
    spec = workflow(step("a"), step("b", "a", job="inner"), env_vars=parameters)
    await server.start(spec, key="horse", b="battery", plain="x")
    with pytest.raises(Invalid, match="step b: parameter key of job inner must match"):
        await server.queue(key="staple")
    closed = JobSpec(command=("changed",), authorized_groups=("others",))
    await server.jobs.update("inner", closed, {})
    with pytest.raises(Denied, match="may not run job inner"):
        await server.queue()
    executor = await server.connect("one")
    assert (await succeed(executor)).environment["b"] == "battery"
    inner = await succeed(executor)
    assert (inner.job, inner.task.command, inner.secret_names) == ("inner", ("inner",), ("key",))
    assert (inner.environment["key"], inner.environment["n"]) == ("horse", "1")
    assert {"b", "plain"}.isdisjoint(inner.environment)
    with pytest.raises(Conflict, match="is step b of run"):
        await server.workflows.retry(inner.run, ANN)


async def test_a_workflow_holds_its_limits_without_blocking_its_own_steps(server: Server) -> None:
    limit = {"max_running_by_label": {"database": 1}}
    await server.publish("inner", **limit)
    first = await server.start(workflow(step("a", job="inner"), step("b", job="inner"), **limit))
    await server.until(first, lambda run: run.status.steps)
    second, executor = await server.queue(), await server.connect("one")
    for run_id in (first, first, second, second):
        assert (await succeed(executor)).environment["WORKFLOW_EXECUTION_ID"] == run_id


@pytest.mark.parametrize("is_workflow", [False, True])
@pytest.mark.parametrize(("old", "new"), [(1, 3), (1, 0), (3, 1), (0, 2)])
async def test_waiting_runs_follow_the_current_max_running(
    server: Server, old: int, new: int, *, is_workflow: bool
) -> None:
    """They kept the limit with which they were queued."""

    def limited(size: int) -> JobSpec:
        if is_workflow:
            return workflow(step("a"), max_running=size)
        return JobSpec(command=("a",), max_running=size)

    await server.start(limited(old))
    executor = await server.connect("one")
    for _ in range(2):
        await server.queue()
    active = [await take(executor, free=1) for _ in range(old or 3)]
    # Without a limit, a workflow does not wait.
    last = await server.queue() if old or not is_workflow else ""
    await server.jobs.update("flow", limited(new), {})
    for dispatcher in server.dispatchers:
        await catch_up(server.store, dispatcher)
    last = last or await server.queue()
    active += [await take(executor, free=1) for _ in range((new or 4) - len(active))]
    while new and len(active) >= new:
        await catch_up(server.store, server.dispatcher)
        assert (await executor.work()).assignments == ()
        waiting = server.dispatcher.with_pending_reason(await server.runs.get(last))
        assert waiting.status.reason == f"job flow has its max_running of {new} already"
        ended = active.pop(0)
        await executor.report(ended, "SUCCEEDED", 0)
        await server.ended(ended.environment.get("WORKFLOW_EXECUTION_ID", ended.run))
    if new:
        await take(executor)


async def test_new_workflows_do_not_overtake_a_backlog_that_is_starting(server: Server) -> None:
    await server.start(workflow(step("a"), max_running=1))
    executor = await server.connect("one")
    await take(executor, free=1)
    waiting = {await server.queue() for _ in range(30)}
    await server.jobs.update("flow", workflow(step("a"), max_running=31), {})
    await server.queue()
    started = [await take(executor, free=1) for _ in waiting]
    assert {task.environment["WORKFLOW_EXECUTION_ID"] for task in started} == waiting


async def test_a_workflow_whose_start_conflicts_keeps_its_turn(server: Server) -> None:
    """The slot is taken in the store but not in the caches, as after another server's write."""
    await server.start(workflow(step("a"), max_running=1))
    executor = await server.connect("one")
    await take(executor, free=1)
    slot = SLOTS_PREFIX + b"job/flow/1"
    await server.store.txn(Txn(success=(Put(slot, b"other"),)))
    first = await server.queue()
    await server.jobs.update("flow", workflow(step("a"), max_running=2), {})
    await server.queue()
    for dispatcher in server.dispatchers:
        await catch_up(server.store, dispatcher)
    await server.store.txn(Txn(success=(Delete(KeyRange(slot)),)))
    await server.queue()
    assert (await take(executor, free=1)).environment["WORKFLOW_EXECUTION_ID"] == first


async def test_workflows_whose_starts_fail_do_not_wake_each_other(server: Server) -> None:
    await server.start(workflow(step("a"), max_running=1))
    executor = await server.connect("one")
    running = await take(executor, free=1)
    for _ in range(20):
        await server.queue()
    server.store.fails_slots = True
    await executor.report(running, "SUCCEEDED", 0)
    while server.store.failure_count < 2:
        assert not (await executor.work(wait_s=0.5)).assignments
    assert server.store.failure_count < 40


async def test_later_steps_follow_the_current_max_running_of_their_job(server: Server) -> None:
    await server.publish("inner", max_running=1)
    executor = await server.connect("one")
    await server.start(workflow(step("a"), *(step(name, "a", job="inner") for name in "bc")))
    first = await take(executor)
    await server.jobs.update("inner", JobSpec(command=("new",), max_running=2), {})
    await executor.report(first, "SUCCEEDED", 0)
    for _ in range(2):
        assert (await take(executor, free=1)).task.command == ("inner",)


async def test_a_run_that_is_newer_than_the_known_job_keeps_its_limit(server: Server) -> None:
    """The cache of jobs can lag behind that of runs."""
    await server.publish("a")
    executor = await server.connect("one")
    await queue(server.store, 2, limits={"job/a": 1})
    await take(executor)
    assert (await executor.work()).assignments == ()


@pytest.mark.parametrize("new", [2, 0])
async def test_a_run_that_was_queued_during_a_raise_does_not_starve(
    server: Server, new: int
) -> None:
    """With the old limit of 1, it waited until no other run of its job was active."""
    await server.publish("a", max_running=new)
    executor = await server.connect("one")
    await queue(server.store, 2, limits={"job/a": new} if new else {})
    first, _ = [await take(executor, free=1) for _ in range(2)]
    (late,) = await queue(server.store, limits={"job/a": 1})
    await executor.report(first, "SUCCEEDED", 0)
    assert (await take(executor)).run == late


async def test_a_change_of_a_job_visits_no_runs_of_other_jobs(server: Server) -> None:
    """Publishing many jobs took time in proportion to their number times that of all runs."""
    await queue(server.store)
    await catch_up(server.store, server.dispatcher)
    runs = server.dispatcher.runs
    with patch.object(runs, "entries", wraps=runs.entries) as scan:
        await server.publish("other")
        await catch_up(server.store, server.dispatcher)
    scan.assert_not_called()


async def test_cancelling_reaches_the_steps_of_a_nested_workflow(server: Server) -> None:
    await server.jobs.create("inner", workflow(step("a"), step("clean", when="always")), {})
    run_id, executor = (
        await server.start(workflow(step("n", job="inner"))),
        await server.connect("one"),
    )
    for name in ("a", "clean"):
        assignment = await take(executor)
        assert assignment.task.command == (name,)
        with pytest.raises(Conflict) as rejected:  # it named the nested run, which is a step too
            await server.workflows.retry(assignment.run, ANN)
        assert f"retry {run_id} " in str(rejected.value.details["hint"])
        await server.runs.cancel(run_id, ANN, is_forced=name == "clean")
        assert [stop.run for stop in (await executor.work(wait_s=WAIT_S)).stop] == [assignment.run]
        await executor.report(assignment, "CANCELLED")
    assert (await server.ended(run_id)).status.state == "CANCELLED"


async def test_a_workflow_whose_steps_only_wait_holds_up_its_schedule(server: Server) -> None:
    """It counted as running, so the schedule skipped all later times without notice."""
    executor = await server.connect("one")
    run_id = await server.start(workflow(step("a"), step("b", requires={"zone": "gone"})))
    assignment = await take(executor)
    assert await server.stall_reason(run_id) == ""
    await executor.report(assignment, "SUCCEEDED", 0)
    assert "is still waiting" in (reason := await server.stall_reason(run_id))
    assert "zone=gone" in reason


async def test_after_a_rollback_a_retry_continues_with_the_step_in_doubt(server: Server) -> None:
    run_id = await server.start(workflow(step("a"), step("b", "a")))
    await succeed(await server.connect("one"))
    await server.until(run_id, lambda run: run.status.steps[1].runs)
    rows = await RowCollector().read_store(server.store)
    rollback = Rollback(restored=rows, now=SystemClock().now())
    await apply_plan(plan_recovery(rollback), server.store.txn)
    run = await server.until(run_id, lambda run: "went back in time" in run.status.reason)
    assert "waits for a decision" in await server.stall_reason(run_id)
    executor = await server.connect("one")
    assert not (await executor.work()).assignments
    retry = await server.workflows.retry(run_id, ANN, is_from_failed=True)
    assert (await succeed(executor)).task.command == ("b",)
    assert (await server.ended(retry.metadata.name)).status.state == "SUCCEEDED"
    assert (await server.runs.get(run_id)).status.state == "LOST"
    assert (await server.runs.get(run.status.steps[1].runs[0].id)).status.state == "CANCELLED"


async def test_a_workflow_in_doubt_asks_for_no_approval(server: Server) -> None:
    """The CLI and the web page offered a decision that the server rejects."""
    run_id = await server.start(workflow(step("go", approval={"groups": ["release"]})))
    run = await server.until(run_id, lambda run: run.status.steps)
    assert step_views_of(run, {})[0].state == "AWAITING_APPROVAL"
    assert step_views_of(mark_in_doubt(run, "restore"), {})[0].state == "WAITING"


async def test_a_retry_by_another_user_does_not_let_the_requester_approve(server: Server) -> None:
    await server.jobs.create("inner", workflow(step("go", approval={"groups": ["release"]})), {})
    first = await server.start(workflow(step("n", job="inner")))
    await server.runs.cancel(first, ANN)
    await server.ended(first)
    retry = await server.workflows.retry(first, BOB)
    outer = await server.until(retry.metadata.name, lambda run: run.status.steps)
    for user in (ANN, BOB):
        with pytest.raises(Denied, match="did not request the run"):
            await server.workflows.decide(
                outer.status.steps[0].runs[0].id, Decision("go", user, is_approved=True)
            )


async def test_only_one_retry_gets_an_approval(server: Server) -> None:
    """Each retry of a failed release deployed it again, also after newer ones."""
    gate = step("go", approval={"groups": ["release"]})
    first = await server.start(workflow(gate, step("deploy", "go")))
    await server.until(first, lambda run: run.status.steps)
    await server.workflows.decide(first, Decision("go", BOB, is_approved=True))
    executor = await server.connect("one")
    await executor.report(await take(executor), "FAILED", 1)
    await server.ended(first)
    await server.workflows.retry(first, ANN, is_from_failed=True)
    await succeed(executor)
    third = await server.workflows.retry(first, ANN, is_from_failed=True)
    await server.until(third.metadata.name, lambda run: "awaits approval" in run.status.reason)


async def test_a_step_that_waits_for_an_executor_loses_its_approval(server: Server) -> None:
    gate = step("go", approval={"groups": ["release"], "valid_seconds": 1})
    run_id = await server.start(workflow(gate, step("deploy", "go")))
    await server.until(run_id, lambda run: run.status.steps)
    await server.workflows.decide(run_id, Decision("go", BOB, is_approved=True))
    await server.until(run_id, lambda run: "has expired" in run.status.reason)
    assert not (await (await server.connect("one")).work()).assignments


async def test_a_step_cannot_send_a_job_to_other_machines(server: Server) -> None:
    await server.publish("inner", requires={"zone": "vault"})
    with pytest.raises(Invalid, match="step a: job inner requires zone=vault"):
        await server.start(workflow(step("a", job="inner", requires={"zone": "lab"})))
    await server.start(workflow(step("a", job="inner", requires={"zone": "vault", "os": "linux"})))


async def test_an_approval_is_announced_once_and_only_to_its_receivers(server: Server) -> None:
    notify = [
        {"type": "mail", "to": "ops@example.com", "when": when} for when in ("always", "approval")
    ]
    with pytest.raises(Invalid, match="when is approval, but no step"):
        await server.publish("plain", notify=notify)
    gate = step("go", approval={"groups": ["release"]})
    run_id = await server.start(workflow(gate, step("a"), notify=notify))

    async def take_outbox() -> list[str]:
        rows = (await server.store.range(RangeRequest(range=OUTBOX_KEYS))).kvs
        await server.store.txn(Txn(success=(Delete(OUTBOX_KEYS),)))
        return [parse_outbox_key(row.key).id for row in rows]

    await server.until(run_id, lambda run: run.status.steps)
    assert await take_outbox() == [f"{run_id}.1.go"]
    await succeed(await server.connect("one"))
    await server.until(run_id, lambda run: run.status.steps[1].finished_at)
    await server.workflows.decide(run_id, Decision("go", BOB, is_approved=True))
    await server.ended(run_id)
    assert await take_outbox() == [f"{run_id}.0"]
