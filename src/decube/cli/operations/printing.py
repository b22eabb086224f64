"""Prints long operations of all kinds in the same way."""

from datetime import datetime

import msgspec

from decube.cli.terminal.errors import report
from decube.cli.terminal.output import format_size, print_line, print_list, print_object
from decube.cli.terminal.table import escape_controls, print_table
from decube.model.operations import OperationStatus, OperationStatusList
from decube.model.timestamps import rfc3339

_COLUMNS = ("ID", "KIND", "NAMESPACE", "SUBJECT", "PHASE", "PROGRESS", "USER", "STARTED")


def print_statuses(listed: OperationStatusList, output: str) -> None:
    """Print a list, and say if it is cut."""
    statuses = listed.operations
    if output in ("json", "yaml"):
        print_list("operations", msgspec.to_builtins(statuses), output)
    elif output == "name":
        for status in statuses:
            print_line(status.id)
    else:
        print_table(_COLUMNS, [_row(status) for status in statuses])
    if listed.count > len(statuses):
        report(f"these are {len(statuses)} of {listed.count} operations", "--limit shows more")


def print_status(status: OperationStatus, output: str) -> None:
    """Print one operation in detail."""
    if output != "table":
        print_object(msgspec.to_builtins(status), output)
        return
    fields = [
        ("Operation", status.title),
        ("Namespace", status.namespace),
        ("Subject", status.subject),
        ("User", status.user),
        ("Phase", status.phase),
        ("Step", status.step),
        ("Progress", _progress(status)),
        ("Stalled", status.stall),
        ("Attempts", str(status.attempts) if status.attempts > 1 else ""),
        ("Started", _time(status.created_at)),
        ("Finished", _time(status.finished_at)),
        *(("Note", note) for note in status.notes),
        *(("Error", error) for error in status.errors),
    ]
    if not status.has_ended:
        obstacle = status.cancel_obstacle
        fields.append(("Cancellable", f"no: {obstacle}" if obstacle else "yes"))
        fields.append(("On failover", status.on_failover))
    for name, value in (*fields, ("Details", status.command)):
        if value:
            print_line(f"{name + ':':<14}{escape_controls(value)}")


def _row(status: OperationStatus) -> list[str]:
    return [
        status.id,
        status.kind,
        status.namespace,
        status.subject,
        f"{status.phase}, stalled" if status.stall else status.phase,
        _progress(status),
        status.user,
        _time(status.created_at),
    ]


def _progress(status: OperationStatus) -> str:
    if not status.total:
        return ""
    if status.unit == "bytes":
        return f"{format_size(status.done)} of {format_size(status.total)}"
    return f"{status.done} of {status.total} {status.unit}"


def _time(time: datetime | None) -> str:
    return rfc3339(time) if time else ""
