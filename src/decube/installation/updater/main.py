"""The updater's loop: it reports, gets its order, and runs one order at a time.

The process exits after a plan, to return its memory, and after a change of the release. systemd
starts the next one, so it is the new release that reports the success of its own upgrade.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.installation.layout import Layout
from decube.installation.releases import current_release
from decube.installation.steps import require_root
from decube.installation.updater.connection import ClusterConnection
from decube.installation.updater.state import CLOCK, POLL_S, Context, read_state
from decube.kit.errors import DecubeError, Invalid, system_reason
from decube.kit.presence import path_exists
from decube.kit.release import running_release
from decube.kit.version import product_version
from decube.machine_updates.types import MESSAGE_LENGTH_MAX, Report

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.machine_updates.types import Assignment, Order, Result

_IDLE_POLL_S: Final = 5.0


def run_updater(log: Callable[[str], None]) -> None:
    """Serve the cluster's plans, until it is time for a new process."""
    require_root("upgrade")
    if (installation := (layout := Layout()).read_installation()) is None:
        raise Invalid("`decube install` or `join` has not set up this machine")
    cluster = ClusterConnection(layout, installation)
    context = Context(
        layout=layout, installation=installation, cluster=cluster, state=read_state(layout), log=log
    )
    asyncio.run(_Updater(context).run())


class _Updater:
    """Polls the cluster, also while an order runs: its reports show that the machine lives."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._running: asyncio.Task[None] | None = None
        self._last_error = ""
        self._has_seen_plan = False

    async def run(self) -> None:
        context, state = self._context, self._context.state
        if state.order is not None and state.result is None:
            self._running = asyncio.create_task(self._execute(state.order, is_resumed=True))
        try:
            while self._running or running_release() in (None, current_release(context.layout)):
                assignment = await self._exchange()
                if assignment is not None and not self._running and not self._accept(assignment):
                    return
                if self._running is None:
                    await CLOCK.sleep(POLL_S / 2 if self._has_seen_plan else _IDLE_POLL_S)
                    continue
                await asyncio.wait([self._running], timeout=POLL_S / 2)
                if self._running.done():
                    self._running.result()
                    self._running = None
        finally:
            context.cluster.close()

    async def _exchange(self) -> Assignment | None:
        context, state = self._context, self._context.state
        report = Report(
            order_id=state.order.id if state.order else "",
            result=None if self._running else state.result,
            message=state.message[:MESSAGE_LENGTH_MAX],
            version=product_version(),
            is_server="server" in context.installation.roles,
            is_broken=context.is_server_broken,
        )
        try:
            assignment = await context.cluster.exchange(report)
        except DecubeError as error:
            if not self._last_error:
                context.log(f"cannot ask the cluster for orders: {error.message}")
            self._last_error = error.message
            return None
        self._last_error = ""
        context.assigned_id = assignment.order.id if assignment.order else ""
        context.responded.set()
        return assignment

    def _accept(self, assignment: Assignment) -> bool:
        """Begin a new order. Return whether this process should go on."""
        context, state, order = self._context, self._context.state, assignment.order
        if order is not None and (state.order is None or order.id != state.order.id):
            state.order, state.result, state.message, state.checkpoint = order, None, "", ""
            self._running = asyncio.create_task(self._execute(order, is_resumed=False))
        if assignment.is_running:
            self._has_seen_plan = True
            return True
        if path_exists(context.layout.updater_data / "download"):
            from decube.installation.updater import upgrading  # noqa: PLC0415 - see `_run_step`

            upgrading.remove_downloads(context.layout)
        return not self._has_seen_plan

    async def _execute(self, order: Order, *, is_resumed: bool) -> None:
        context, state = self._context, self._context.state
        result: Result | None = "failed"
        try:
            context.save()
            result = await self._run_step(order, is_resumed=is_resumed)
        except DecubeError as error:
            context.say(error.message)
        except OSError as error:
            context.say(f"{error.filename}: {system_reason(error)}")
        except Exception as error:  # noqa: BLE001 - a crash would repeat the order for ever
            context.say(f"the updater has failed: {error!r}")
        state.result, state.order = result, order if result else None
        try:
            context.save()
        except OSError as error:  # The plan still hears why the order has failed.
            context.log(f"cannot save the result: {system_reason(error)}")

    async def _run_step(self, order: Order, *, is_resumed: bool) -> Result | None:
        """Return None for an interrupted order, which the cluster may give again."""
        # An idle updater does without the memory of these.
        from decube.installation.updater import health, rebooting, upgrading  # noqa: PLC0415

        context, is_reboot = self._context, order.work.action == "reboot"
        if is_resumed and context.state.checkpoint:
            return await (rebooting.finish if is_reboot else upgrading.finish)(context, order)
        if is_resumed:
            if is_reboot and order.step == "apply":
                await rebooting.undo(context, order)
            return None
        if order.step == "apply":
            return await (rebooting.apply if is_reboot else upgrading.apply)(context, order)
        if order.step == "prepare":
            return await (rebooting.prepare if is_reboot else upgrading.prepare)(context, order)
        if order.work.action != "rollback":
            await health.wait_until_healthy(context, order.work.timeout_s)
        context.state.message = ""
        return "succeeded"
