"""Prints backups, restores, verifications and schedules."""

from collections.abc import Sequence
from datetime import datetime

import msgspec

from decube.backups.types import AnyOperation, Backup, Move, Restore, Schedule, Verification, Volume
from decube.cli.terminal.output import format_size, print_line, print_list, print_object
from decube.cli.terminal.table import escape_controls, print_table
from decube.kit.errors import DecubeError
from decube.model.timestamps import rfc3339


def print_operations(operations: Sequence[AnyOperation], output: str, *, is_wide: bool) -> None:
    """Print a list. `is_wide` adds the namespace."""
    if output in ("json", "yaml"):
        print_list("backups", msgspec.to_builtins(operations), output)
    elif output == "name":
        for operation in operations:
            print_line(operation.id)
    else:
        first = 0 if is_wide else 1
        columns = ("NAMESPACE", "ID", "KIND", "STATUS", "VOLUMES", "SIZE", "STARTED")
        print_table(columns[first:], [_row(operation)[first:] for operation in operations])


def print_operation(operation: AnyOperation, output: str) -> None:
    """Print one operation in detail."""
    if output in ("json", "yaml"):
        print_object(msgspec.to_builtins(operation), output)
        return
    if output == "name":
        print_line(operation.id)
        return
    fields = [*_fields(operation), *(("Note", note) for note in operation.notes)]
    for name, value in (*fields, *(("Error", error) for error in operation.errors)):
        if value:
            print_line(f"{name + ':':<14}{escape_controls(value)}")
    if volumes := _volumes(operation):
        print_line("")
        first = ("VOLUME", "STATUS", "NODE", "FILES", "SIZE")
        if isinstance(operation, Backup):
            columns = (*first, "ADDED", "SNAPSHOT", "PAUSE")
            print_table(columns, [_volume_row(volume) for volume in volumes])
        else:
            print_table((*first, "SNAPSHOT"), [_restored_row(volume) for volume in volumes])


def require_success(operations: Sequence[AnyOperation]) -> None:
    """Raise `DecubeError` if an operation has ended with anything but success."""
    for operation in operations:
        if not operation.is_active and operation.phase != "Succeeded":
            result = "is partial" if operation.phase == "Partial" else "has failed"
            kind, cause = type(operation).__name__.lower(), next(iter(operation.errors), "")
            raise DecubeError(
                f"the {kind} {operation.id} of {operation.namespace} {result}: {cause}",
                hint="see `decube manual application-backups`",
            )


def print_schedules(schedules: Sequence[Schedule], output: str) -> None:
    """Print schedules."""
    if output in ("json", "yaml"):
        print_list("schedules", msgspec.to_builtins(schedules), output)
        return
    rows = [
        [
            schedule.namespace or "(all)",
            "off" if schedule.is_off else schedule.spec.cron,
            schedule.spec.time_zone,
            ", ".join(
                f"{n} {rule}" for rule, n in msgspec.structs.asdict(schedule.spec.keep).items()
            ),
            _time(schedule.fired_at if schedule.fired_at != schedule.set_at else None),
            schedule.spec.verify_restore or "",
        ]
        for schedule in schedules
    ]
    print_table(("NAMESPACE", "SCHEDULE", "TIME ZONE", "KEEPS", "LAST", "VERIFY RESTORE"), rows)


def _fields(operation: AnyOperation) -> list[tuple[str, str]]:
    fields = [
        (type(operation).__name__, operation.id),
        ("Namespace", operation.namespace),
        ("Status", operation.phase),
        ("Stalled", operation.stall if operation.is_active else ""),
        ("User", operation.user),
        ("Started", _time(operation.created_at)),
        ("Finished", _time(operation.finished_at)),
    ]
    if isinstance(operation, Backup):
        holder, _, origin = operation.server.partition(":")
        server = f" on the server {origin or holder}" if holder else ""
        server += f", read from the copy on {holder}" if origin else ""
        return [
            *fields,
            ("Schedule", operation.schedule),
            ("Location", operation.location + server),
            ("Copies", ", ".join(operation.copies)),
            ("Objects", str(operation.objects or "")),
            ("Images", str(operation.images or "")),
            ("Verified", _time(operation.verified_at)),
            ("Damage", operation.damage),
        ]
    if isinstance(operation, Move):
        return [
            *fields,
            ("Volumes", ", ".join(sorted(operation.claims))),
            ("Nodes", f"from {operation.source} to {operation.target}"),
            ("New kind", operation.new_kind),
            ("Backup", operation.backup),
            ("Step", operation.step),
        ]
    fields.append(("Backup", operation.request.backup))
    if isinstance(operation, Verification) and operation.started:
        fields.append(("Ready", f"{operation.started} workloads in a scratch copy"))
    if isinstance(operation, Restore):
        counts = (
            f"{operation.created} created, {operation.replaced} replaced, {operation.kept} kept"
        )
        fields += [
            ("Target", operation.target),
            ("Paths", ", ".join(operation.request.paths)),
            ("Objects", "" if operation.request.volume else counts),
        ]
    return fields


def _volumes(operation: AnyOperation) -> Sequence[Volume]:
    return operation.volumes if isinstance(operation, Backup | Restore) else ()


def _row(operation: AnyOperation) -> list[str]:
    volumes = [volume for volume in _volumes(operation) if volume.state != "Excluded"]
    good = [volume for volume in volumes if volume.state in ("Saved", "Empty", "Restored")]
    kind, status = type(operation).__name__.lower(), str(operation.phase)
    status += ", stalled" if operation.is_active and operation.stall else ""
    status += ", cancelled" if operation.cancelled_by else ""
    if isinstance(operation, Backup):
        kind = "scheduled" if operation.schedule else "manual"
        status += ", damaged" if operation.damage else ""
    size = format_size(sum(volume.size_bytes for volume in good) or operation.done_bytes)
    count = f"{len(good)}/{len(volumes)}"
    return [
        operation.namespace,
        operation.id,
        kind,
        status,
        count,
        size,
        _time(operation.created_at),
    ]


def _volume_row(volume: Volume) -> list[str]:
    figures = [str(volume.files), format_size(volume.size_bytes), format_size(volume.added_bytes)]
    figures = figures if volume.snapshot else ["", "", ""]
    pause = f"{volume.pause_s:.2f} s" if volume.pause_s else "none" if volume.captured_at else ""
    return [volume.name, volume.state, volume.node, *figures, volume.snapshot[:8], pause]


def _restored_row(volume: Volume) -> list[str]:
    figures = [str(volume.files), format_size(volume.size_bytes)] if volume.files else ["", ""]
    return [volume.name, volume.state, volume.node, *figures, volume.snapshot[:8]]


def _time(time: datetime | None) -> str:
    return rfc3339(time) if time else ""
