"""What `decube upgrade --all` and `decube nodes reboot` share: starting and following a plan.

The cluster runs the plan. A command only shows it, so it may end at any time.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import Parameter

from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.table import escape_controls, print_table
from decube.kit.errors import Conflict, Invalid, NotFound, Unimplemented
from decube.machine_updates import PLAN_PATH
lazy from decube.cli.operations.following import follow_operation
lazy from decube.machine_updates.operations import status_of_plan

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.machine_updates.types import Machine, Plan, PlanRequest

_POLL_S: Final = 1.0
_ATTEMPTS: Final = 10
_OUTAGE_S: Final = 600.0
_NOT_COMPLETED: Final = 7


@dataclass(frozen=True, kw_only=True)
class PlanOptions:
    """The options that select machines, or act on the existing plan."""

    all: Annotated[
        bool, Parameter(negative=(), help="All machines of the cluster, one batch after another.")
    ] = False
    skip: Annotated[
        tuple[str, ...],
        Parameter(negative=(), help="A machine to leave out, also on --resume; can be repeated."),
    ] = ()
    batch_size: Annotated[
        int | None,
        Parameter(
            help="Nodes and executors at once; by default 5 for an upgrade, and 1 for a reboot. "
            "Servers always go one by one."
        ),
    ] = None
    status: Annotated[bool, Parameter(negative=(), help="Show the cluster's plan.")] = False
    resume: Annotated[
        bool, Parameter(negative=(), help="Continue a plan that has stopped, and follow it.")
    ] = False
    cancel: Annotated[
        bool, Parameter(negative=(), help="End the plan. A machine that restarts finishes that.")
    ] = False

    def validate(self, *, is_new_plan: bool) -> None:
        """Raise `Invalid` for options that exclude each other."""
        from decube.machine_updates.types import MACHINES_MAX

        if self.status + self.resume + self.cancel + is_new_plan > 1:
            raise Invalid("give only one of --status, --resume, --cancel and a new plan")
        size = self.batch_size
        if size is not None and not (is_new_plan and 0 < size <= MACHINES_MAX):
            raise Invalid(f"--batch-size is for a new plan, and from 1 to {MACHINES_MAX}")
        if self.skip and not (is_new_plan or self.resume):
            raise Invalid("--skip is for a new plan, or for --resume")


class PlanCommand:
    """Calls the API of plans, and prints their progress. Its methods return the exit code."""

    def __init__(self, api: KubernetesClient, output: str) -> None:
        self.api = api
        self._output = output
        self.announce = print_line if output == "table" else report
        self._shown: dict[str, str] = {}

    async def run_new(
        self, request: PlanRequest, upload: Callable[[], Awaitable[None]] | None = None
    ) -> int:
        """Create a plan, let `upload` send its files, and follow it."""
        plan = await self._call("POST", "", request)
        self.announce(f"plan {plan.id}: {plan.work.action} of {_describe_batches(plan)}")
        if request.work.drain and not plan.work.drain and plan.work.action == "reboot":
            self.announce("the only node is not drained: its pods stop, and start after the boot")
        if upload is not None:
            await upload()
        started = await self.repeat(lambda: self._call("POST", "/start", {"id": plan.id}))
        return await self._follow(started)

    async def run_existing(self, options: PlanOptions, *, is_reboot: bool) -> int:
        """Show, resume, cancel or follow the cluster's plan."""
        plan = await self._call("GET", "")
        if options.status:
            self._print_plan(plan)
            return 0
        if (plan.work.action == "reboot") != is_reboot:
            hint = f"use `{plan.command}` for it"
            raise Conflict(f"the cluster's latest plan is its {plan.work.action}", hint=hint)
        if options.cancel:
            self._print_plan(await self._call("POST", "/cancel", {"id": plan.id}))
            return 0
        if options.resume and plan.state != "succeeded":
            plan = await self._call("POST", "/resume", {"id": plan.id, "skip": options.skip})
        elif plan.state == "running" and plan.step == "upload":
            hint = "if that command has ended, repeat it"
            raise Conflict(f"{plan.created_by} has not finished the upload", hint=hint)
        return await self._follow(plan)

    async def repeat[T](self, request: Callable[[], Awaitable[T]], attempts: int = _ATTEMPTS) -> T:
        """Repeat a request while the servers restart."""
        from decube.client.kubernetes.errors import TRANSIENT_ERRORS

        for _ in range(attempts):
            try:
                return await request()
            except TRANSIENT_ERRORS:
                await asyncio.sleep(_POLL_S)
        return await request()

    async def _call(self, method: str, suffix: str, body: object = None) -> Plan:
        import msgspec

        from decube.machine_updates.types import Plan

        try:
            return msgspec.convert(await self.api.call(method, PLAN_PATH + suffix, body), Plan)
        except NotFound as error:
            if error.details.get("resource"):
                raise NotFound(error.message, hint="") from error
            raise Unimplemented(
                "this API server cannot upgrade or reboot all machines",
                hint="select a server of DeCube; see `decube manual upgrade`",
            ) from error

    async def _follow(self, plan: Plan) -> int:
        plan_id, attempts = plan.id, int((plan.work.timeout_s + _OUTAGE_S) / _POLL_S)

        async def read_next() -> Plan:
            await asyncio.sleep(_POLL_S)
            # The reboot of the only server can outlast the outages that other operations allow.
            current = await self.repeat(lambda: self._call("GET", ""), attempts)
            if current.id != plan_id:
                raise Conflict(f"{current.created_by} has replaced the plan", hint="")
            self._print_news(current)
            return current

        try:
            self._print_news(plan)
            plan = await follow_operation(plan, read_next, status_of_plan, title=plan.work.action)
        except asyncio.CancelledError:
            report("the plan continues", f"`{plan.command} --resume` follows it, --cancel ends it")
            raise
        self._print_plan(plan)
        if plan.state == "succeeded":
            return 0
        report(f"the {plan.work.action} is {plan.state}: {plan.reason}", _next_step(plan))
        return _NOT_COMPLETED

    def _print_news(self, plan: Plan) -> None:
        if plan.state != "running":
            return
        finished = sum(machine.outcome != "pending" for machine in plan.machines)
        for machine in plan.machines:
            line = machine.message.partition("\n")[0]
            if line and line != self._shown.get(machine.name):
                self._shown[machine.name] = line
                news = f"[{finished}/{len(plan.machines)}] {machine.name}: {line}"
                self.announce(escape_controls(news))

    def _print_plan(self, plan: Plan) -> None:
        summary = summarize(plan)
        if self._output != "table":
            print_object(summary, self._output)
            return
        rows = [
            (entry.name, _role(entry), entry.version or "-", _state_of(plan, entry))
            for entry in plan.machines
        ]
        print_table(("MACHINE", "ROLE", "VERSION", "STATE"), rows)
        for machine in plan.machines:
            if machine.activity != "idle" and machine.message:
                lines = f"{machine.name}: {machine.message}".splitlines()
                print_line("\n".join(map(escape_controls, lines)))
        what = f"dry run of the {plan.work.action}" if plan.dry_run else plan.work.action
        reason = f": {plan.reason}" if plan.reason else ""
        print_line(escape_controls(f"plan {plan.id}, {what}: {plan.state}{reason}"))


def summarize(plan: Plan) -> dict[str, object]:
    """Return a plan for `-o json`."""
    machines = [
        {
            "name": machine.name,
            "role": _role(machine),
            "version": machine.version,
            "state": _state_of(plan, machine),
            "message": machine.message,
        }
        for machine in plan.machines
    ]
    return {
        "id": plan.id,
        "action": plan.work.action,
        "releases": [file.release_id for file in plan.work.files],
        "dry_run": plan.dry_run,
        "created_by": plan.created_by,
        "state": plan.state,
        "reason": plan.reason,
        "machines": machines,
    }


def _role(machine: Machine) -> str:
    return "server" if machine.is_server else "node" if machine.is_node else "executor"


def _state_of(plan: Plan, machine: Machine) -> str:
    if machine.activity == "failed":
        return "failed"
    if machine.is_busy and machine.outcome == "pending" and plan.state == "running":
        return "preparing" if plan.step == "prepare" else "working"
    return machine.outcome


def _describe_batches(plan: Plan) -> str:
    from decube.kit.text import join_abbreviated
    from decube.machine_updates.progress import remaining_batches

    def names(batch: Sequence[Machine]) -> str:
        return " + ".join(machine.name for machine in batch)

    return join_abbreviated([names(batch) for batch in remaining_batches(plan)], 20, ", then ")


def _next_step(plan: Plan) -> str:
    if plan.state != "stopped":
        return ""
    step = f"after a fix, `{plan.command} --resume` continues; --skip NAME leaves a machine out"
    has_upgraded = any(machine.outcome == "done" for machine in plan.machines)
    return step + (", --rollback returns" if has_upgraded and plan.work.files else "")
