"""Starts held workloads, for `decube migrate start` and `decube backups start`."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from decube.cli.kubernetes.options import Session
from decube.cli.migrate.clusters import INCOMPLETE
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line
from decube.cli.terminal.table import escape_controls
from decube.kit.errors import Denied, Internal, NotFound

_ORDER: Final = ("workloads", "jobs", "cronjobs")


class Selection(NamedTuple):
    """What to start. The namespace "" stands for all, and no `names` for any."""

    group: str
    namespaces: Sequence[str]
    names: Sequence[str] = ()
    allows_empty: bool = False
    is_dry_run: bool = False


async def start_held(session: Session, selection: Selection, output: str) -> list[dict[str, str]]:
    """Start workloads, and return a row for each, which a table prints at once."""
    from decube.kube.workloads import HELD
    from decube.object_transfer.holds import hold_group
    from decube.object_transfer.start import find_held, find_obstacles, start_workload

    api, names, rows = session.api, selection.names, []
    selector = HELD if selection.group == "all" else f"{HELD}={selection.group}"
    held = [item for name in selection.namespaces for item in await find_held(api, name, selector)]
    if missing := set(names) - {item.name for item in held}:
        group = "workloads" if selection.group == "all" else selection.group
        raise NotFound(f"none of the held {group} is named {min(missing)}")
    held.sort(key=lambda item: _ORDER.index(hold_group(item)))
    obstacles = await find_obstacles(api, held, allow_empty=selection.allows_empty)
    for item, obstacle in zip(held, obstacles, strict=True):
        if names and item.name not in names:
            continue
        reason = obstacle
        if not reason and not selection.is_dry_run:
            try:
                await start_workload(api, item)
            except (Denied, Internal) as error:  # A webhook's server may be among the rest.
                reason = error.message
        state = "stays held" if reason else "would start" if selection.is_dry_run else "started"
        rows.append({"subject": str(item.key), "state": state, "reason": reason})
        if output == "table":
            print_line(escape_controls(f"{item.key} {state}{f': {reason}' if reason else ''}"))
    return rows


def exit_code_of_start(rows: Sequence[dict[str, str]]) -> int:
    """Return the exit code, and say what to do if something stays held."""
    if not any(row["reason"] for row in rows):
        return 0
    hint = "`decube migrate volume` copies files, --empty-volumes skips that; then repeat this"
    report("some stay held", hint)
    return INCOMPLETE
