"""`decube uninstall`: removes the services, pods and programs of an installation."""

import os
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import App, Parameter

from decube.cli.installation.options import DryRun
from decube.cli.options import ObjectOutput
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import as_yaml, print_line, print_object
from decube.kit.errors import Conflict, DecubeError
from decube.kit.text import join_abbreviated

if TYPE_CHECKING:
    from decube.installation.layout import Layout

app = App(name="uninstall", version_flags=[])
_NAMES_MAX: Final = 5


@app.default
def uninstall(
    *,
    purge: Annotated[
        bool,
        Parameter(
            negative=(),
            help="Also delete the store, the cluster secret, volumes, images and settings.",
        ),
    ] = False,
    lose_backups: Annotated[
        bool, Parameter(negative=(), help="With --purge: also if no other machine has a backup.")
    ] = False,
    yes: Yes = False,
    dry_run: DryRun = False,
    output: ObjectOutput = "table",
) -> None:
    """Remove DeCube's services, pods and programs from this machine.

    Data and settings stay, so `decube install` or `decube join` continues with
    them. The machine stays a member of its cluster: the command says how to
    remove it there. It needs root. In a cluster that goes on, --purge fails if
    this server has the only copy of a backup or an image.

    For example:

        decube uninstall --dry-run
        decube uninstall
        decube uninstall --purge --yes
    """
    from decube.cli.installation.execution import changing_machine, execute_steps
    from decube.installation.checks import reject_problems
    from decube.installation.removal import (
        check_removal,
        data_directories,
        is_needed_for_quorum,
        plan_removal,
    )

    without_systemd = "stop DeCube's processes; `decube agent reset` then removes the pods"
    with changing_machine("uninstall", without_systemd) as layout:
        reject_problems(check_removal(layout, purge=purge))
        directories = [str(directory) for directory in data_directories(layout)]
        if loses_quorum := is_needed_for_quorum(layout):
            report(
                "warning: without this server, the cluster loses its quorum and stops",
                "to keep it, first bring back or replace the others: see `decube cluster status`",
            )
            # Scripts that uninstall all servers reach this point, and need no --yes.
            confirm("stop the whole cluster", yes=yes or dry_run or not os.isatty(0))
        if purge:
            _protect_backups(layout, may_lose=lose_backups or loses_quorum or dry_run)
        if purge and directories and not dry_run:
            confirm(f"delete {', '.join(directories)}, with all data and volumes", yes=yes)
        next_steps = _membership_advice(layout, purge=purge, loses_quorum=loses_quorum)
        as_yaml(None)  # Imports what the output needs, while this release still exists.
        result = execute_steps(plan_removal(layout, purge=purge), output, dry_run=dry_run)
    kept = [] if purge else directories
    if output != "table":
        print_object({**result, "kept": kept, "next_steps": next_steps}, output)
        return
    if result["changed"] and not dry_run:
        print_line("\nDeCube is removed from this machine.")
    if kept:
        print_line(f"These stay, unless you add --purge: {', '.join(kept)}")
    for line in next_steps:
        print_line(line)


def _protect_backups(layout: Layout, *, may_lose: bool) -> None:
    """Name the backups that a purge deletes. Raises `Conflict` if the cluster still needs one."""
    from decube.installation.only_copies import ask_for_only_copies, list_backup_folders

    if folders := list_backup_folders(layout):
        report(f"warning: a purge deletes the backups in {', '.join(map(str, folders))}")
    if names := ask_for_only_copies(layout):
        message = f"this machine has the only copy of {join_abbreviated(names, _NAMES_MAX)}"
        hint = "`decube nodes retire` copies them to another machine; --lose-backups deletes them"
        if not may_lose:
            raise Conflict(message, hint=hint)
        report(f"warning: {message}", hint)


def _membership_advice(layout: Layout, *, purge: bool, loses_quorum: bool) -> list[str]:
    """Return what remains to be done in a cluster that has other servers."""
    from decube.installation.server_list import read_server_state

    if loses_quorum:
        remedy = "restore a backup" if purge else "run `decube install` here"
        return [f"Without this server the cluster is down: bring back another one, or {remedy}."]
    installation = state = None
    with suppress(DecubeError):  # A damaged file does not prevent the removal.
        installation = layout.read_installation()
        state = read_server_state(layout.server_data)
    if installation is None:
        return []
    name, roles = installation.name, installation.roles
    if "server" in roles and state and len(state.server_list.servers) == 1:
        outcome = "is gone, except for snapshots elsewhere" if purge else "is down"
        if state.uses_postgres:
            outcome = "is down. Its data stays in PostgreSQL, and needs the cluster secret"
        return [f"This is the only server, so its cluster {outcome}."]
    advice = (
        f"The cluster still expects {name}. "
        "Unless it joins again with a token for servers, run on a remaining server:"
    )
    return [advice, f"  decube nodes retire {name}"]
