"""`decube cluster snapshot` and `restore`: backups of an etcd cluster."""

import sys
from typing import Annotated, Any

from cyclopts import App, Parameter

from decube.cli.cluster.change import send_change_request
from decube.cli.cluster.options import DryRun, Form, ManagerOptions
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import format_size, print_line, print_object
from decube.cli.terminal.progress import progress_bar
from decube.cli.terminal.table import Columns, print_table
from decube.kit.errors import Unavailable

app = App(name="snapshot", version_flags=[])
_BACKUPS = Columns(("SNAPSHOT", "CREATED", "REVISION", "SIZE", "VERIFIED", "LOCATION", "KIND"), 4)


@app.default
def snapshot(*, manager: ManagerOptions = ManagerOptions(), output: Form = "table") -> None:
    """Back up the cluster now, from this machine's member. It needs no majority.

    The backup stays until `decube cluster snapshot remove` deletes it.

    For example:

        decube cluster snapshot
        decube cluster snapshot list
    """
    created: dict[str, Any] | None = None
    with progress_bar("backing up", in_bytes=True) as draw:
        for line in manager.connect().lines("/snapshots", {}):
            created = line.get("snapshot")
            if created is None:
                draw(line["done_bytes"], line["total_bytes"] or None)
    if created is None:
        raise Unavailable("the manager stopped during the backup", hint="try again")
    if output != "table":
        print_object(created, output)
        return
    print_line(f"snapshot/{created['id']} created")
    print_line(f"  revision: {created['revision']}")
    print_line(f"  location: {created['location']}")


@app.command(name="list")
def list_snapshots(*, manager: ManagerOptions = ManagerOptions(), output: Form = "table") -> None:
    """List the backups that this machine can restore, the newest first.

    For example:

        decube cluster snapshot list
    """
    backups = manager.connect().call("GET", "/snapshots")
    if output != "table":
        print_object(backups, output)
        return
    rows = [
        (
            backup["id"],
            f"{backup['created_at'][:19]}Z",
            str(backup["revision"]),
            format_size(backup["size_bytes"]),
            "yes" if backup["verified"] else "no",
            backup["location"],
            "manual" if backup.get("manual") else "automatic",
        )
        for backup in backups
    ]
    print_table(_BACKUPS, rows)
    if not rows:
        sys.stderr.write(
            "This machine has no backups: `decube cluster snapshot` creates one. Without "
            "a shared location, each machine lists only its own.\n"
        )


@app.command
def remove(
    snapshot: Annotated[str, Parameter(help="The id that `decube cluster snapshot list` shows.")],
    /,
    *,
    yes: Yes = False,
    manager: ManagerOptions = ManagerOptions(),
    output: Form = "table",
) -> None:
    """Delete a backup. Manual ones never expire by themselves.

    For example:

        decube cluster snapshot remove backup-20260131T120000000Z-1f2e3d4c
    """
    from urllib.parse import urlencode

    confirm(f"delete the backup {snapshot}", yes=yes)
    query = urlencode({"id": snapshot.removeprefix("snapshot/")})
    removed = manager.connect().call("POST", f"/snapshots/remove?{query}", {})
    if output == "table":
        print_line(f"snapshot/{removed['id']} deleted")
    else:
        print_object(removed, output)


def restore(
    *,
    snapshot: Annotated[
        str, Parameter(help="The id of the backup; by default the newest that this machine lists.")
    ] = "",
    empty: Annotated[bool, Parameter(negative=(), help="Start without data instead.")] = False,
    replace_data: Annotated[
        bool, Parameter(negative=(), help="Do it also if machines have data.")
    ] = False,
    dry_run: DryRun = False,
    yes: Yes = False,
    manager: ManagerOptions = ManagerOptions(),
    output: Form = "table",
) -> None:
    """Bootstrap the cluster again from a backup.

    This machine restores the backup, and the others join it with a copy. If
    machines have data, this needs --replace-data and asks first: the data is set
    aside, in the data directories, and not deleted.

    The servers of a DeCube cluster then hold the runs of the backup that may have
    executed since, and revoke what their newest snapshot shows as revoked. Their
    logs list both. If the cluster still works, run `decube snapshots create` first.

    For example:

        decube cluster restore
        decube cluster restore --empty
        decube cluster restore --snapshot ID --replace-data --dry-run
    """
    body = {"snapshot": snapshot, "empty": empty, "replace_data": replace_data}
    if replace_data and not empty and manager.connect().is_of_server:
        report(
            "warning: credentials revoked since the backup and the newest snapshot become valid",
            "if the cluster still works, run `decube snapshots create` first",
        )
    if not dry_run:
        planned = manager.connect().call("POST", "/restore", {**body, "dry_run": True})
        if planned["loses"]:
            confirm(planned["loses"], yes=yes)
    plan = send_change_request(manager, "/restore", body, output, dry_run=dry_run)
    if dry_run and output == "table" and plan["loses"]:
        print_line(f"would: {plan['loses']}")
    if not dry_run and output == "table":
        report(
            "the restore continues in the background, and also replaces what is written meanwhile",
            "`decube cluster status` shows its progress, and exits with 0 when writes are safe",
        )
