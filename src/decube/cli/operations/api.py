"""The requests of `decube status operations`. All functions raise `DecubeError`."""

from collections.abc import Mapping
from functools import partial
from urllib.parse import quote, urlencode

import msgspec

from decube.cli.kubernetes.options import Session
from decube.cli.operations.following import follow_operation
from decube.cli.terminal.errors import report
from decube.cli.terminal.table import escape_controls
from decube.kit.errors import Invalid, NotFound, Unavailable
from decube.model.operations import OPERATIONS_PATH, OperationStatus, OperationStatusList


async def list_statuses(session: Session, query: Mapping[str, str]) -> OperationStatusList:
    """Return the operations that the server selects, and print its warnings."""
    response = await session.api.call("GET", f"{OPERATIONS_PATH}?{urlencode(query)}")
    listed = msgspec.convert(response, OperationStatusList)
    for warning in listed.warnings:
        report(f"warning: {escape_controls(warning)}")
    return listed


async def find_status(session: Session, operation_id: str, namespace: str) -> OperationStatus:
    """Return the only operation with an id, in a namespace or anywhere."""
    listed = await list_statuses(session, {"id": operation_id, "namespace": namespace})
    if len(listed.operations) > 1:
        names = ", ".join(sorted(status.namespace for status in listed.operations))
        message = f"several namespaces have the operation {operation_id}: {names}"
        raise Invalid(message, hint="choose one with --namespace")
    if listed.operations:
        return listed.operations[0]
    if listed.warnings:
        raise Unavailable(f"cannot tell whether there is an operation {operation_id}", hint="")
    where = f" in {namespace}" if namespace else ""
    raise NotFound(
        f"there is no operation {operation_id}{where} that you may see",
        hint="see `decube status operations list`",
    )


async def wait_for_end(session: Session, status: OperationStatus) -> OperationStatus:
    """Show the progress of an operation, and return it when it is no longer active."""
    read_next = partial(_call, session, "GET", _path_of(status) + "&wait=true")
    return await follow_operation(status, read_next, lambda current: current)


async def cancel(session: Session, status: OperationStatus) -> OperationStatus:
    """Cancel an operation, and return it."""
    return await _call(session, "POST", _path_of(status, "/cancel"))


def _path_of(status: OperationStatus, action: str = "") -> str:
    query = urlencode({"namespace": status.namespace})
    return f"{OPERATIONS_PATH}/{status.kind}/{quote(status.id, safe='')}{action}?{query}"


async def _call(session: Session, method: str, path: str) -> OperationStatus:
    return msgspec.convert(await session.api.call(method, path), OperationStatus)
