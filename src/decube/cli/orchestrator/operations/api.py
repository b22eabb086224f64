"""The requests of `decube backups`, and the wait for an operation."""

import asyncio
import sys
from collections.abc import Callable
from typing import Final

import msgspec

from decube.backups.types import BACKUPS_PATH, AnyOperation, OperationList, Schedule, ScheduleList
from decube.cli.orchestrator.options import Session
from decube.cli.terminal.progress import progress_bar
from decube.cli.terminal.table import escape_controls
from decube.client.kubernetes.errors import TRANSIENT_ERRORS
from decube.kit.errors import NotFound, Unimplemented

_TIMEOUT_S: Final = 60.0
"""A server may have to read the list of backups from the location first."""
_OUTAGE_TRIES_MAX: Final = 120


async def call(session: Session, method: str, path: str, body: object = None) -> object:
    """Send a request below `/decube/v1/backups/`. Raises `DecubeError`."""
    try:
        return await session.api.with_timeout(_TIMEOUT_S).call(method, BACKUPS_PATH + path, body)
    except NotFound as error:
        if "resource" in error.details:
            raise
        raise Unimplemented("the server has no backups of applications: upgrade it") from None


async def operation(session: Session, method: str, path: str, body: object = None) -> AnyOperation:
    """Send a request whose response is an operation."""
    found: AnyOperation = msgspec.convert(await call(session, method, path, body), AnyOperation)
    return found


async def list_operations(session: Session, namespace: str) -> list[AnyOperation]:
    """Return the operations of a namespace or of all, and print the server's warnings."""
    listed = msgspec.convert(await call(session, "GET", namespace or "_"), OperationList)
    for warning in listed.warnings:
        print(f"warning: {escape_controls(warning)}", file=sys.stderr)
    return listed.operations


async def list_schedules(session: Session, namespace: str) -> list[Schedule]:
    """Return the schedules of a namespace or of all."""
    response = await call(session, "GET", f"{namespace or '_'}/schedule")
    return msgspec.convert(response, ScheduleList).schedules


async def wait(
    session: Session,
    current: AnyOperation,
    observe: Callable[[AnyOperation], None] = lambda _: None,
) -> AnyOperation:
    """Return an operation when it has ended, also after a failover. `NotFound` once deleted."""
    path, failures = f"{current.namespace}/{current.id}?wait", 0
    with progress_bar(f"{type(current).__name__.lower()} {current.id}", in_bytes=True) as show:
        while current.is_active or (current.phase == "Deleting" and not current.errors):
            observe(current)
            show(current.done_bytes, current.total_bytes or None)
            try:
                current, failures = await operation(session, "GET", path), 0
            except TRANSIENT_ERRORS as error:
                if (failures := failures + 1) >= _OUTAGE_TRIES_MAX:
                    command = f"decube backups show {current.id} -n {current.namespace}"
                    error.details = {"hint": f"it may still run: see `{command}`"}
                    raise
                await asyncio.sleep(1)
    return current
