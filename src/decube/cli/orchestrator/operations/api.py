"""The requests of `decube backups`, and the wait for an operation."""

import sys
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from decube.backups.types import (
    BACKUPS_PATH,
    AnyOperation,
    LastBackup,
    LastBackupList,
    OperationList,
    Schedule,
    ScheduleList,
)
from decube.cli.kubernetes.options import Session
from decube.cli.operations.following import follow_operation
from decube.cli.terminal.table import escape_controls
from decube.kit.errors import DecubeError, NotFound, Unimplemented
from decube.model.operations import OperationStatus

_TIMEOUT_S: Final = 60.0
"""A server may have to read the list of backups from the location first."""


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
    _print_warnings(listed.warnings)
    return listed.operations


async def list_last_backups(session: Session, namespace: str) -> list[LastBackup]:
    """Return the last backup of each claim of a namespace or of all, and print the warnings."""
    listed = msgspec.convert(await call(session, "GET", f"{namespace or '_'}/last"), LastBackupList)
    _print_warnings(listed.warnings)
    return listed.claims


async def start(session: Session, namespace: str) -> OperationList:
    """Return the new restore of the custom resources that wait in a copy, if it has any."""
    return msgspec.convert(await call(session, "POST", f"{namespace}/start"), OperationList)


async def list_schedules(session: Session, namespace: str) -> list[Schedule]:
    """Return the schedules of a namespace or of all, and print the server's warnings."""
    response = await call(session, "GET", f"{namespace or '_'}/schedule")
    listed = msgspec.convert(response, ScheduleList)
    _print_warnings(listed.warnings)
    return listed.schedules


async def warn_about_backups(session: Session, namespace: str) -> None:
    """Say if the data of a namespace has no copy off its machine."""
    with suppress(DecubeError):  # an older server, or a user who may not see backups
        await list_schedules(session, namespace)


def _print_warnings(warnings: list[str]) -> None:
    for warning in warnings:
        print(f"warning: {escape_controls(warning)}", file=sys.stderr)


async def wait(
    session: Session, started: AnyOperation, *, title: str = "", has_bar: bool = True
) -> AnyOperation:
    """Return an operation when it has ended, also after a failover. `NotFound` once deleted."""
    read_next = partial(operation, session, "GET", f"{started.namespace}/{started.id}?wait")
    return await follow_operation(started, read_next, _describe, title=title, has_bar=has_bar)


def _describe(current: AnyOperation) -> OperationStatus:
    """Count a deletion as work that goes on until its row is gone, or it fails."""
    status = current.status()
    is_deleting = current.phase == "Deleting" and not current.errors
    return replace(status, phase="Running") if is_deleting else status
