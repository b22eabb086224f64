"""Runs the recovery on the leader. Each step looks at what exists, so the next leader repeats all.

    backups of the location -> images, and which nodes are lost -> their pods
    -> objects and volumes of each namespace -> ready workloads and sites

Pods leave the lost nodes before objects are restored, because some of them are admission webhooks.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.backups.recovery.attempt import Attempt
from decube.backups.recovery.namespaces import NamespaceRecovery
from decube.backups.recovery.nodes import find_living_nodes, remove_lost_nodes
from decube.backups.recovery.readiness import (
    restart_delayed_pods,
    wait_until_applications_respond,
)
from decube.backups.recovery.types import REPEAT, Gap
from decube.backups.server.catalogue import Catalogue
from decube.backups.server.lost_images import restore_lost_images
from decube.kit.errors import DecubeError, NotFound, Unavailable
from decube.kit.tasks import for_each_concurrently, run_all
from decube.kube.kinds import NAMESPACES
from decube.kube.metadata import name_of, uid_of
from decube.kube.namespaces import is_scratch_namespace

if TYPE_CHECKING:
    from decube.backups.recovery.types import Recovery
    from decube.backups.server.context import BackupContext

_NAMESPACES_AT_ONCE: Final = 3
_LINES_MAX: Final = 200
_log = structlog.get_logger("decube.backups")


async def run_recovery(context: BackupContext, recovery: Recovery) -> None:
    """Run a recovery to its end, and store the result. Raises the `DecubeError` of the store."""
    with context.api() as api:
        attempt = Attempt(context, api, recovery)
        try:
            await _run_steps(attempt)
        except DecubeError as error:
            attempt.add_gap("the recovery", error.message, REPEAT)
        except Exception as error:  # noqa: BLE001 - the root of an operation
            _log.exception("the recovery has crashed")
            attempt.add_gap("the recovery", type(error).__name__, "see the server's log")
    gaps = attempt.gaps[:_LINES_MAX]
    if rest := len(attempt.gaps) - len(gaps):
        gaps.append(Gap(f"{rest} more", "they are not listed", "see `decube doctor`"))
    notes = tuple(dict.fromkeys(attempt.notes))[:_LINES_MAX]
    phase = "Partial" if gaps else "Succeeded"
    await attempt.save(phase=phase, step="", stall="", gaps=tuple(gaps), notes=notes)
    (_log.warning if gaps else _log.info)("the recovery has ended", phase=phase)


async def _run_steps(attempt: Attempt) -> None:
    await attempt.save(step="reading the list of backups", done_bytes=0, total_bytes=0)
    await _end_interrupted_operations(attempt)
    catalogue = Catalogue(attempt.context, await _find_unreadable_holders(attempt))
    for warning in await catalogue.refresh(time_s_max=None):
        attempt.add_gap("the backups", warning, f"remove the cause, and {REPEAT}")
    namespaces = {name_of(n): uid_of(n) for n in (await attempt.api.list(NAMESPACES, {}))[0]}
    living: set[str] = set()

    async def find_nodes() -> None:
        living.update(await find_living_nodes(attempt))

    async def recover(namespace: str) -> None:
        try:
            await NamespaceRecovery(attempt, namespace, living).run()
        except DecubeError as error:
            attempt.add_gap(f"namespace {namespace}", error.message, REPEAT)

    await attempt.save(step="restoring images, and waiting for nodes that may have survived")
    await run_all(find_nodes(), _restore_images(attempt, namespaces))
    await remove_lost_nodes(attempt)
    await attempt.save(step="restoring volumes")
    backed_up = {backup.namespace for backup in await attempt.context.records.backups()}
    names = sorted(name for name in {*namespaces, *backed_up} if not is_scratch_namespace(name))
    await for_each_concurrently(names, recover, at_once=_NAMESPACES_AT_ONCE)
    await restart_delayed_pods(attempt)
    await attempt.save(step="starting the applications", done_bytes=0, total_bytes=0)
    await wait_until_applications_respond(attempt)


async def _end_interrupted_operations(attempt: Attempt) -> None:
    """Fail what ran during the snapshot. The catalogue then finds the backups that did finish."""
    records = attempt.context.records
    for operation in await records.operations():
        if operation.is_active and operation.created_at < attempt.recovery.created_at:
            with suppress(NotFound):
                errors = ("the cluster was lost before it had ended",)
                await records.update(operation, phase="Failed", errors=errors)


async def _find_unreadable_holders(attempt: Attempt) -> list[str]:
    """Return the locations and disks that were lost too, or have moved.

    Raises for the location of the snapshot: without its newest backups, older files would start.
    """
    context, unreadable = attempt.context, []
    source = attempt.recovery.location or attempt.recovery.node
    if attempt.recovery.location == context.location.url:
        source = context.server
    for holder in context.servers():
        try:
            await context.namespaces(holder)
        except DecubeError as error:
            if holder == source:
                raise Unavailable(f"the server cannot read the backups: {error.message}") from error
            unreadable.append(holder)
            remedy = "if it is gone, see `decube backups location --help`"
            attempt.notes.append(f"another location was left out: {error.message}; {remedy}")
    return unreadable


async def _restore_images(attempt: Attempt, namespaces: dict[str, str]) -> None:
    for name, uid in namespaces.items():
        backups = [b for b in await attempt.context.records.backups(name) if b.namespace_uid == uid]
        lost = await restore_lost_images(attempt.context, attempt.api, name, uid, backups)
        if lost.failure:
            attempt.add_gap(f"images of {name}", lost.failure, f"remove the cause, and {REPEAT}")
        else:
            # Often only a rollback needs one. A workload that does is a gap by itself.
            attempt.notes += (f"{name}: {message}" for message in lost.describe())
