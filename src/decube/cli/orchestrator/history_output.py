"""Prints the entries of a timeline, and the fields that they changed."""

from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

from decube.cli.terminal.diffs import color_diff_line, diff_lines, styled
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import as_json, as_yaml, print_line
from decube.cli.terminal.table import escape_controls

if TYPE_CHECKING:
    from decube.client.kubernetes.resource import Object

_ACTIONS: Final = {
    "Created": "created",
    "Updated": "changed",
    "StatusUpdated": "status changed",
    "Terminating": "marked for deletion",
    "Deleted": "deleted",
    "Oldest": "oldest retained state",
}
_OPERATIONS: Final = {"add": "added", "replace": "changed", "remove": "removed"}
_WHOLE_OBJECTS: Final = ("Created", "Deleted", "Oldest")
_LINES_MAX: Final = 100


def print_entry(entry: Object) -> None:
    """Print a heading for a write, and its changes unless they are the whole object."""
    action = _ACTIONS.get(entry["type"], entry["type"])
    manager = f"by {entry['manager']}" if "manager" in entry else "manager unknown"
    if entry["type"] == "Oldest" and "manager" in entry:
        manager = f"last recorded change {manager}"
    if "run" in entry and "manager" not in entry:
        manager = "by a job"
    subject = f"revision {entry['revision']}  {entry['kind'].lower()}/{entry['name']} {action}"
    details = f"{manager}, {_format_time_of(entry)}"
    print_line(f"{styled(escape_controls(subject), '1')}  {escape_controls(details)}")
    if "run" in entry:
        print_line(f"  {escape_controls(_describe_run(entry['run']))}")
    if "error" in entry:
        print_line(f"  {escape_controls(entry['error'])}")
    if entry["type"] not in _WHOLE_OBJECTS:
        print_changes(entry)
    if entry["type"] in ("Updated", "Deleted"):
        print_line(styled(f"  before this: revision {entry['previousRevision']}", "2"))
    print_line("")


def _describe_run(run: Object) -> str:
    where = f"run {run['id']} of job {run['job']}"
    if "workflow" in run:
        where += f" (step {run['step']} of run {run['workflow']})"
    approvers = f", approved by {', '.join(run['approvers'])}" if "approvers" in run else ""
    return f"{where}, requested by {run['requester']}{approvers}"


def print_changes(result: Object) -> None:
    """Print the changed fields of an entry or a revert."""
    for change in result["changes"]:
        path = escape_controls(change["path"])
        if change.get("isHidden"):
            print_line(f"  {path}: {_OPERATIONS[change['operation']]} (value hidden)")
            continue
        print_line(f"  {path}:")
        lines = diff_lines(*_lines_of_sides(change))
        for line in lines[:_LINES_MAX]:
            print_line(f"    {color_diff_line(escape_controls(line))}")
        if len(lines) > _LINES_MAX:
            print_line(f"    ({len(lines) - _LINES_MAX} more lines; -o yaml has all)")
    if omitted := result.get("omittedChanges"):
        print_line(f"  ({omitted} more fields)")


def print_extent(timeline: Object) -> None:
    """Say what a timeline omits. The start of the retained history is part of the timeline."""
    if forbidden := timeline.get("forbiddenResources"):
        report(f"Not shown: {len(forbidden)} resources that you may not watch.")
    if "continue" in timeline:
        report("There can be earlier changes: raise --limit.")
    elif revision := timeline.get("compactedRevision"):
        since = timeline.get("completeSince")
        complete = f"; it is complete since {_format_time(since)}" if since else ""
        print_line(styled(f"History up to revision {revision} is compacted{complete}.", "2"))
        print_line(styled("etcd.auto_compaction_retention sets how long it is kept.", "2"))


def _lines_of_sides(change: Object) -> tuple[list[str], list[str]]:
    values = [change[side] for side in ("before", "after") if side in change]
    is_text = all(isinstance(value, str) for value in values)

    def lines(value: Any) -> list[str]:  # noqa: ANN401 - any JSON
        if is_text:
            return str(value).split("\n")
        is_scalar = not isinstance(value, dict | list)
        return [as_json(value)] if is_scalar else as_yaml(value).rstrip("\n").split("\n")

    before, after = (lines(change[side]) if side in change else [] for side in ("before", "after"))
    return before, after


def _format_time_of(entry: Object) -> str:
    if "time" in entry:
        return _format_time(entry["time"])
    if "notAfter" not in entry:
        return "time unknown"
    latest = _format_time(entry["notAfter"])
    if "notBefore" in entry:
        return f"between {_format_time(entry['notBefore'])} and {latest}"
    return f"before {latest}"


def _format_time(timestamp: str) -> str:
    """Format a timestamp in the local time zone. Clients can write their own in `managedFields`."""
    try:
        return f"{datetime.fromisoformat(timestamp).astimezone():%Y-%m-%d %H:%M:%S %Z}"
    except ValueError, OverflowError:
        return timestamp
