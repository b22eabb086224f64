"""`decube snapshots`: snapshots over the REST API, and restoring without a server."""

from functools import partial
from typing import Annotated

from cyclopts import App, Parameter

from decube.cli.options import Metadata, Output, Server, parse_metadata_options
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.resources import read_all_pages
from decube.cli.snapshots.archive import download, upload
from decube.cli.snapshots.output import (
    SNAPSHOT,
    request_with_progress_bar,
    wait_until_completed,
)
from decube.cli.snapshots.restore import restore
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import format_size, print_line, print_object
from decube.cli.terminal.table import print_table
from decube.client.routes import SNAPSHOTS
from decube.kit.errors import Damaged, Denied

app = App(name="snapshots", help="Create, check and restore snapshots.", version_flags=[])

_DUMP = {True: "checked", False: "not checked: the server does not have the key"}


@app.command
def create(
    name: Annotated[str, ALLOW_EMPTY] = "",
    /,
    *,
    metadata: Metadata = (),
    wait: Annotated[bool, Parameter(help="Wait until the snapshot is complete.")] = True,
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Create a snapshot. Exit code 5 while the server creates another one.

    After Ctrl-C the server continues to create the snapshot.

    For example:

        decube snapshots create before-upgrade -m ticket=OPS-7
        decube snapshots create -o name
    """
    client = server.client()
    body = {"name": name, "metadata": parse_metadata_options(metadata)}
    try:
        # Polling does not need a connection that stays open until a large snapshot is complete.
        started = client.call("POST", SNAPSHOTS, query={"wait": "false"}, body=body)["snapshot"]
    except KeyboardInterrupt:
        report(
            "interrupted: the server may have started the snapshot",
            "`decube snapshots list` shows it",
        )
        raise
    if not wait:
        SNAPSHOT.print_done(started, "started", output)
        return
    try:
        wait_until_completed(client, started["id"])
    except KeyboardInterrupt:
        snapshot_id = started["id"]
        report(
            f"interrupted: the server continues to create {snapshot_id}",
            f"`decube snapshots get {snapshot_id}` shows its status, and `decube snapshots delete "
            f"{snapshot_id}` deletes it when it is complete",
        )
        raise
    created = client.call("GET", SNAPSHOT.path(started["id"]))["snapshot"]
    SNAPSHOT.print_done(created, "created", output)
    if created.get("secret_id") and output == "table":
        report(
            f"a restore on a new machine also needs the cluster secret ({created['secret_id']})",
            "`decube cluster-secret save FILE` saves it on the server; keep it separately",
        )


@app.command(name="list")
def list_snapshots(
    *,
    limit: Annotated[int, Parameter(help="The maximum number of snapshots; 0 lists all.")] = 0,
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """List the snapshots in the server's location, the newest first.

    For example:

        decube snapshots list
        decube snapshots list --limit 1 -o name
    """
    SNAPSHOT.print_listing(read_all_pages(server.client(), SNAPSHOTS, {}, limit), output)


@app.command
def get(snapshot: str, /, *, server: Server = Server(), output: Output = "table") -> None:
    """Show one snapshot, by its id or name. Exit code 3 if it does not exist.

    For example:

        decube snapshots get snap-20260131T120000000Z-1f2e3d4c -o yaml
        decube snapshots get before-upgrade
    """
    client = server.client()
    path = SNAPSHOT.path(SNAPSHOT.find_id(client, snapshot))
    SNAPSHOT.print_item(client.call("GET", path)["snapshot"], output)


@app.command
def verify(snapshot: str, /, *, server: Server = Server(), output: Output = "table") -> None:
    """Read a snapshot and check all hashes. Exit code 12 if it is damaged.

    Exit code 11 if it needs a cluster secret or a key that the server does not have.

    For example:

        decube snapshots verify snap-20260131T120000000Z-1f2e3d4c
        decube snapshots verify before-upgrade
    """
    snapshot_id = SNAPSHOT.find_id(server.client(), snapshot)
    result = request_with_progress_bar(server, snapshot_id, "verify", "verifying")
    damage = [line for line in result["errors"] if line != result.get("key_error")]
    if output == "table":
        rows = [
            ("valid", "yes" if result["valid"] else "no"),
            ("chunks", str(result["chunks_checked"])),
            ("read", format_size(result["bytes_checked"])),
            *([("dump", _DUMP[result["image_checked"]])] if result["valid"] else []),
            *([("secret", "missing")] if result.get("secret_error") else []),
            *([("key", "missing")] if result.get("key_error") else []),
            *(("damaged", line) for line in damage),
        ]
        print_table(("CHECK", "RESULT"), rows)
    elif output == "name":
        print_line(f"snapshot/{result['id']}")
    else:
        print_object(result, output)
    if damage:
        raise Damaged(f"snapshot {result['id']} is damaged: do not rely on it")
    if result.get("key_error") and not result.get("secret_error"):
        raise Denied(
            result["key_error"],
            hint="its chunks are intact; add the private key of its time as a further line to "
            "snapshot.encryption.identity_file",
        )
    if result.get("secret_error"):
        raise Denied(
            result["secret_error"],
            hint="add it as a further line to the server's secret file, or give it to `decube "
            "snapshots restore --from` with --secret-file",
        )
    if secret_id := result.get("other_secret_id"):
        report(f"on a new machine it needs the cluster secret {secret_id}, not the current one")


@app.command
def delete(
    *snapshots: str,
    ignore_not_found: Annotated[
        bool, Parameter(negative=(), help="Succeed also if a snapshot does not exist.")
    ] = False,
    yes: Yes = False,
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Delete snapshots, by id or name. Exit code 3 if one does not exist.

    It asks first on a terminal, and needs --yes elsewhere.

    For example:

        decube snapshots delete snap-20260131T120000000Z-1f2e3d4c --yes
        decube snapshots delete before-upgrade
    """
    client = server.client()
    ids, missing = SNAPSHOT.find_ids(client, snapshots)
    if ids:
        shown = ", ".join(f"{id_} ({name})" if name else id_ for id_, name in ids.items())
        confirm(f"delete {shown} at {client.address}", yes=yes)
    SNAPSHOT.delete_each(
        ids,
        partial(SNAPSHOT.delete, client),
        ignore_not_found=ignore_not_found,
        output=output,
        missing=missing,
        explain=partial(SNAPSHOT.explain_absence, client),
    )


app.command(restore)
app.command(download)
app.command(upload)
