"""Reboots this machine: drain, wait for jobs, check the quorum, reboot, and undo the preparations.

The boot id is saved before the reboot, so the next updater can tell that it has happened. After a
failure the machine takes pods and jobs again.
"""

from __future__ import annotations

import asyncio
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.client import KubernetesClient
from decube.installation import systemd
from decube.installation.components import load_failover_config
from decube.installation.layout import UNITS
from decube.installation.steps import exclusive_changes
from decube.installation.updater import health
from decube.installation.updater.connection import TIMEOUT_S
from decube.installation.updater.draining import RebootDrain
from decube.installation.updater.state import CLOCK, POLL_S
from decube.installation.upgrade import checks, cluster_lock
from decube.installation.upgrade.health import responding_server
from decube.jobs.executor.pause import IDLE_STATUS, PAUSE_SIGNAL, PAUSE_STATUS
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.process.boot import read_boot_id

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from decube.installation.updater.state import Context
    from decube.machine_updates.types import Order, Result

_PODS_START_S_MAX: Final = 60.0
_SHUTDOWN_BEGINS_S_MAX: Final = 60.0


async def prepare(context: Context, order: Order) -> Result:
    """Check that this machine can be rebooted, and change nothing. Raises `DecubeError`."""
    await health.wait_until_healthy(context, health.PREPARATION_S_MAX)
    await health.wait_until_dispensable(context, health.PREPARATION_S_MAX)
    with _node_drain(context, order) as drain:
        if drain is not None:
            await drain.check()
    context.say("can be rebooted")
    return "succeeded"


async def apply(context: Context, order: Order) -> Result:
    """Reboot, which ends this process. Raises `DecubeError` and `OSError`."""
    with exclusive_changes(context.layout):
        try:
            await health.wait_until_dispensable(context, order.work.timeout_s)
            await _evacuate(context, order)
            context.say("rebooting")
            await context.confirm(order)
            # Last, because the confirmation also waits through the failure of another server.
            await asyncio.to_thread(_take_turn, context, order)
            context.state.checkpoint = read_boot_id()
            context.save()
            await _request_reboot()
        except DecubeError, OSError:
            await undo(context, order)
            raise
    return await finish(context, order)


async def finish(context: Context, order: Order) -> Result:
    """Wait for the shutdown, or after the boot for the services. Raises `DecubeError`."""
    timeout_s = order.work.timeout_s
    if context.state.checkpoint == read_boot_id():
        await CLOCK.sleep(timeout_s)
        await undo(context, order)
        raise Unavailable(f"has not shut down in {timeout_s:g} s: see `systemctl list-jobs` on it")
    context.say("has booted")
    try:
        await health.wait_until_healthy(context, timeout_s)
    except Unavailable as error:
        raise Unavailable(f"has booted, and stays cordoned: {error.message}") from error
    await undo(context, order)
    with _node_drain(context, order) as drain, suppress(Unavailable):
        if drain is not None:  # A pod that never gets ready is for its budget to judge.
            await CLOCK.sleep(POLL_S)
            await _wait(context, drain.find_starting_pods, min(timeout_s, _PODS_START_S_MAX))
    context.say("has rebooted")
    return "succeeded"


async def undo(context: Context, order: Order) -> None:
    """Let the next server have its turn, and uncordon the node. Raises `DecubeError`."""
    installation = context.installation
    if server := await asyncio.to_thread(responding_server, context.layout, installation):
        await asyncio.to_thread(cluster_lock.release, server, installation.name)
    with _node_drain(context, order) as drain:
        if drain is not None:
            await _wait(context, partial(drain.set_cordon, is_cordoned=False), order.work.timeout_s)


async def _request_reboot() -> None:
    try:
        await asyncio.to_thread(systemd.reboot)
    except Unavailable:
        await CLOCK.sleep(_SHUTDOWN_BEGINS_S_MAX)  # The shutdown itself can break the request.
        raise


async def _evacuate(context: Context, order: Order) -> None:
    work = order.work
    with _node_drain(context, order) as drain:

        async def find_blockers() -> str:
            context.require_assigned(order)
            pods = "" if drain is None else await drain.advance()
            jobs = await asyncio.to_thread(_pause_executor, context)
            return "; ".join(filter(None, (pods, "" if work.force else jobs)))

        context.say("draining" if drain else "waiting for jobs")
        try:
            # A job can have been on its way when the first round found none.
            await find_blockers()
            await CLOCK.sleep(POLL_S)
            await _wait(context, find_blockers, work.timeout_s)
        finally:
            if drain is not None:
                await drain.cancel()


def _pause_executor(context: Context) -> str:
    """Keep the executor from taking jobs for a while, and return those that it has."""
    unit = UNITS["executor"]
    if "executor" not in context.installation.roles or not (status := systemd.status(unit)).pid:
        return ""
    if not status.message:  # It would die of the signal.
        return "the executor has not registered"
    systemd.signal_main_process(unit, PAUSE_SIGNAL.name)
    if status.message == IDLE_STATUS:
        return ""
    if (count := status.message.removeprefix(PAUSE_STATUS)) == status.message:
        return "the executor has not paused"
    return f"jobs still run on its executor: {count} (--force ends them)"


def _take_turn(context: Context, order: Order) -> None:
    """Take the lock that also keeps `decube upgrade` from restarting another server."""
    server = health.own_server(context)
    if server is not None and server.restarts_in_turn():
        cluster_lock.release(server, context.installation.name)
        cluster_lock.acquire(server, context.installation.name, 2 * order.work.timeout_s)
        checks.check_quorum(server)


async def _wait(context: Context, step: Callable[[], Awaitable[str]], timeout_s: float) -> None:
    deadline_s = CLOCK.monotonic_s() + timeout_s
    while blocker := await step():
        if CLOCK.monotonic_s() > deadline_s:
            raise Unavailable(f"has waited for {timeout_s:g} s: {blocker}")
        context.say(f"waiting: {blocker}")
        await CLOCK.sleep(POLL_S)


@contextmanager
def _node_drain(context: Context, order: Order) -> Iterator[RebootDrain | None]:
    if not order.work.drain or "node" not in context.installation.roles:
        yield None
        return
    config = load_failover_config(context.layout.agent_kubeconfig)
    api = KubernetesClient(config, timeout_s=TIMEOUT_S)
    try:
        yield RebootDrain(api, context.installation.name, order.work)
    finally:
        api.close()
