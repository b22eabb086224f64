"""Keeps the plan in the store. Any server advances it, by compare-and-swap, so none must lead."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from decube.kit.errors import Conflict, Corrupt, NotFound, Unavailable
from decube.kit.ids import RandomIds
from decube.machine_updates import progress
from decube.machine_updates.operations import status_of_plan
from decube.machine_updates.types import Plan
from decube.model.problems import Problem
from decube.model.reserved_keys import MACHINE_PLAN_KEY
from decube.store.table import RowDamaged, StoredRow, Table, commit

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.kit.clock import Clock
    from decube.machine_updates.files import ReleaseChunks
    from decube.machine_updates.types import (
        Assignment,
        Machine,
        PlanChange,
        PlanRequest,
        ReleaseFile,
        Report,
    )
    from decube.model.operations import OperationStatus
    from decube.store.protocol import Store

PLAN: Final = Table(MACHINE_PLAN_KEY, Plan, "the machine plan").row()
_ATTEMPTS_MAX: Final = 10
_log = structlog.get_logger("decube.machines")


class MachinePlans:
    """The operations on the cluster's plan. All raise `DecubeError`."""

    def __init__(
        self,
        store: Store,
        chunks: ReleaseChunks,
        list_machines: Callable[[], Awaitable[Sequence[Machine]]],
        clock: Clock,
        *,
        find_news: Callable[[], Awaitable[str]] | None = None,
    ) -> None:
        self._find_news = find_news
        self._store = store
        self.chunks = chunks
        self._list_machines = list_machines
        self._clock = clock
        self._ids = RandomIds()
        self._writing = asyncio.Lock()

    async def create(self, request: PlanRequest, user: str) -> Plan:
        """Replace a plan that does not run, or is unreadable, by one that waits for `start`."""
        machines = await self._list_machines()
        stored: StoredRow[Plan] | RowDamaged | None
        try:
            stored = await PLAN.read(self._store)
            previous = progress.advance(stored.value, self._now_s()) if stored else None
        except RowDamaged as damage:
            stored, previous = damage, None
        plan = progress.create_plan(request, machines, previous, self._ids.request_id()[:12])
        plan = replace(plan, created_by=user, created_s=self._now_s())
        if not await commit(self._store, PLAN.replacing(stored, plan)):
            raise Conflict("the plan has changed meanwhile: try again")
        return plan

    async def get(self) -> Plan:
        """Return the plan. The `reason` of a finished upgrade says what it has turned on."""
        plan = await self._update(lambda plan: plan)
        is_upgraded = (plan.work.action, plan.state, plan.dry_run) == (
            "upgrade",
            "succeeded",
            False,
        )
        if is_upgraded and self._find_news is not None:
            # The command that follows an upgrade is of the earlier release, and prints the reason.
            return replace(plan, reason=await self._find_news())
        return plan

    async def change(self, verb: str, change: PlanChange, user: str) -> Plan:
        """`start`, `resume` or `cancel` the plan that a command has seen."""

        def apply(plan: Plan) -> Plan:
            if plan.id != change.id:
                raise Conflict(f"{plan.created_by} has replaced the plan with another one")
            if verb == "start":
                return progress.start(plan, self._now_s())
            if verb == "resume":
                return progress.resume(plan, change.skip, self._ids.request_id(), self._now_s())
            return progress.cancel(plan, user)

        return await self._update(apply)

    async def report(self, name: str, report: Report) -> Assignment:
        """Record the progress of a machine, and return what it is to do."""
        try:
            plan = await self._update(
                lambda plan: progress.record(plan, name, report, self._now_s())
            )
        except NotFound:
            return progress.assignment_of(None, name)
        return progress.assignment_of(plan, name)

    async def remove_machine(self, name: str) -> None:
        """Take a retired machine out of an unfinished plan."""
        with suppress(NotFound, Corrupt):
            await self._update(lambda plan: progress.remove_machine(plan, name))

    async def find_running(self) -> Plan | None:
        """Return the plan if machines are working on it."""
        with suppress(NotFound, Corrupt):
            plan = await self.get()
            return plan if plan.state == "running" and plan.step != "upload" else None
        return None

    async def find_file(self, sha256: str, index: int) -> ReleaseFile:
        """Return the file of an unfinished plan that has a chunk."""
        for file in _needed_files(await self.get()):
            if file.sha256 == sha256 and index < file.chunks:
                return file
        raise NotFound("the plan has ended, or has no such file")

    async def remove_unneeded_files(self) -> None:
        """Delete this server's chunks, except those of an unfinished plan."""
        present = self.chunks.list_digests()  # First, or an upload could begin in between.
        plan = await PLAN.get(self._store)
        needed = _needed_files(plan) if plan else ()
        await self.chunks.remove(present - {file.sha256 for file in needed})

    async def find_problems(self) -> list[Problem]:
        """Return a warning about a plan that has stopped."""
        plan = await self._read_current()
        if plan is None or plan.state != "stopped":
            return []
        problem = Problem(
            kind="MachinePlan",
            resource="machineplans",
            name=plan.id,
            title=plan.work.action,
            severity="warning",
            reason="PlanStopped",
            message=f"the {plan.work.action} of the machines has stopped: {plan.reason}",
            next_step=f"`{plan.command} --status` says why; --resume continues, --cancel gives up",
        )
        return [problem]

    async def statuses(self) -> list[OperationStatus]:
        """Return the plan as a long operation."""
        plan = await self._read_current()
        return [status_of_plan(plan)] if plan else []

    async def _read_current(self) -> Plan | None:
        """Return the plan as the next update would store it."""
        stored = await PLAN.get(self._store)
        return progress.advance(stored, self._now_s()) if stored else None

    async def _update(self, change: Callable[[Plan], Plan]) -> Plan:
        stored, plan = await self._compute(change)
        if plan == stored.value:
            return plan
        async with self._writing:  # Then only the other servers cause conflicts.
            for _ in range(_ATTEMPTS_MAX):
                stored, plan = await self._compute(change)
                if plan == stored.value or await commit(self._store, PLAN.updating(stored, plan)):
                    _log_change(stored.value, plan)
                    return plan
        raise Unavailable("the plan changes too often: try again")

    async def _compute(self, change: Callable[[Plan], Plan]) -> tuple[StoredRow[Plan], Plan]:
        stored = await PLAN.read(self._store)
        if stored is None:
            raise NotFound("the cluster has no plan to upgrade or reboot its machines")
        plan = progress.advance(change(stored.value), self._now_s())
        if plan.state != stored.value.state and plan.state in ("succeeded", "cancelled"):
            plan = replace(plan, ended_s=self._now_s())
        return stored, plan

    def _now_s(self) -> int:
        return int(self._clock.unix_s())


def _needed_files(plan: Plan) -> tuple[ReleaseFile, ...]:
    return plan.work.files if plan.state in ("running", "stopped") else ()


def _log_change(before: Plan, plan: Plan) -> None:
    fields = {"plan": plan.id, "action": plan.work.action}
    if plan.state != before.state:
        log = _log.warning if plan.state == "stopped" else _log.info
        log("the machine plan has a new state", state=plan.state, reason=plan.reason, **fields)
    elif plan.step == "apply" and plan.sequence != before.sequence:
        _log.info("the machine plan begins a batch", machines=plan.batch, **fields)
