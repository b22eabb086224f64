"""`decube backups location`: where the cluster keeps its snapshots and backups."""

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

from cyclopts import App, Parameter

from decube.cli.options import ObjectOutput, Server
from decube.cli.terminal.confirmation import Yes, confirm, is_interactive
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.progress import sleep_between_polls
from decube.cli.terminal.table import escape_controls
from decube.client.routes import BACKUP_LOCATION
from decube.kit.errors import Invalid, NotFound, Unavailable, Unimplemented

if TYPE_CHECKING:
    from decube.client.rest import RestClient

app = App(
    name="location", help="Choose where the cluster keeps snapshots and backups.", version_flags=[]
)

_REQUEST_S_MAX: Final = 180.0
_SNAPSHOT_WAIT_S_MAX: Final = 60.0
_SECRET_FILE: Final = "cluster-secret.key"  # noqa: S105 - a name
_CREDENTIALS: Final = {
    "stored": "stored in the cluster, encrypted",
    "server": "those in each server's environment",
    "machine-role": "the role of each server's machine",
}
_ENCRYPTION: Final = {
    "cluster-secret": "encrypted with the cluster secret",
    "recipients": "encrypted for snapshot.encryption.recipients",
    "none": "not encrypted, apart from Secrets",
}


@app.command(name="set")
def set_(
    url: Annotated[
        str,
        Parameter(help="s3://bucket/prefix, gs://..., az://..., or a directory of all servers."),
    ],
    /,
    *,
    credentials_file: Annotated[
        Path | None,
        Parameter(
            allow_leading_hyphen=True,
            help="The provider's key file, or lines NAME=value; - for standard input.",
        ),
    ] = None,
    machine_role: Annotated[
        bool, Parameter(negative=(), help="Use the role that the cloud gives to each server.")
    ] = False,
    save_secret: Annotated[
        Path | None, Parameter(help="Save the cluster secret in this file, which a restore needs.")
    ] = None,
    skip_stopped: Annotated[
        bool, Parameter(negative=(), help="Accept that a stopped server cannot test it.")
    ] = False,
    dry_run: Annotated[bool, Parameter(negative=(), help="Only test it.")] = False,
    server: Server = Server(),
    output: ObjectOutput = "table",
) -> None:
    """Send snapshots and backups to a bucket or directory, from all servers.

    Each server first writes, reads and deletes a file there. If one fails, nothing
    changes. Credentials come from the provider's variables, such as
    AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL, from a file, or
    from questions. Repeat the command to replace them. Unless the cluster secret
    has been saved, it saves that too. Earlier backups stay where they are, and can
    still be restored. See `decube manual backup`.

    For example:

        decube backups location set s3://backups/prod --save-secret cluster-secret.key
        decube backups location set s3://backups/prod --credentials-file bucket.env
        decube backups location set /mnt/backups
    """
    from decube.cli.server.secret_copy import require_private_connection

    client = server.client(_REQUEST_S_MAX)
    before = _read_location(client)
    must_save = not (before["is_secret_saved"] or dry_run)
    if must_save and save_secret is None and not is_interactive():
        raise Invalid(
            "the cluster secret has not been saved, and no backup can be restored without it",
            hint=f"add --save-secret {_SECRET_FILE}, and keep that file with your passwords",
        )
    request = _describe_request(url, credentials_file, machine_role=machine_role)
    request["skip_stopped"] = skip_stopped
    if request["variables"] and not machine_role:
        require_private_connection(client, "the credentials")
    if (must_save or save_secret) and not dry_run:
        client.call("PUT", BACKUP_LOCATION, body=request | {"dry_run": True})
        _save_secret(client, (save_secret or _ask_for_secret_file()).expanduser())
    result = client.call("PUT", BACKUP_LOCATION, body=request | {"dry_run": dry_run})
    for note in result["notes"]:
        report(f"warning: {escape_controls(note)}")
    if dry_run:
        report("nothing was changed")
    else:
        tested = {name: result[name] for name in ("tested_by", "notes")}
        result = _wait_for_snapshot(client, result["url"]) | tested
    _print_location(result, output)


@app.command
def show(*, server: Server = Server(), output: ObjectOutput = "table") -> None:
    """Show where snapshots and backups go, and where earlier ones are.

    For example:

        decube backups location show
        decube backups location show -o json
    """
    _print_location(_read_location(server.client(_REQUEST_S_MAX)), output)


@app.command
def remove(
    name: Annotated[str, Parameter(help="The location, as `show` names it.")],
    /,
    *,
    yes: Yes = False,
    server: Server = Server(),
    output: ObjectOutput = "table",
) -> None:
    """Stop writing to the current location, or stop reading an earlier one.

    No file is deleted. The current location becomes an earlier one, and new backups
    go to snapshot.location, or else to the disks of the servers. The backups in an
    earlier location are no longer listed or deleted, and its credentials are erased.

    For example:

        decube backups location remove s3://old-backups/prod
    """
    client = server.client(_REQUEST_S_MAX)
    confirm(f"stop using {name} for snapshots and backups", yes=yes)
    _print_location(client.call("DELETE", BACKUP_LOCATION, query={"name": name}), output)


@app.command
def adopt(*, yes: Yes = False, server: Server = Server(), output: ObjectOutput = "table") -> None:
    """Let the snapshots and backups of a lost original expire like this cluster's.

    A restored or cloned cluster deletes nothing that its original has written. Run
    this once the original is gone for good. Manual snapshots and backups still stay.

    For example:

        decube backups location adopt
    """
    client = server.client(_REQUEST_S_MAX)
    confirm("let the scheduled snapshots and backups of this cluster's original expire", yes=yes)
    _print_location(client.call("POST", f"{BACKUP_LOCATION}/adopt"), output)


def _read_location(client: RestClient) -> dict[str, Any]:
    try:
        location: dict[str, Any] = client.call("GET", BACKUP_LOCATION)
    except (NotFound, Unimplemented) as error:
        raise Unimplemented(
            "this server has no such command: it has no orchestrator, or is of an earlier release",
            hint="use the setting snapshot.location: see `decube manual backup`",
        ) from error
    return location


def _describe_request(url: str, file: Path | None, *, machine_role: bool) -> dict[str, Any]:
    from decube.archives.location.variables import select_variables, usual_credentials
    from decube.cli.backups.credentials import collect_credentials

    if file is not None and machine_role:
        raise Invalid("give either --credentials-file or --machine-role")
    if not usual_credentials(url):
        if file is not None or machine_role:
            raise Invalid("only s3://, gs:// and az:// locations have credentials")
        return {"url": url, "variables": {}}
    if machine_role:
        addressing = select_variables(url, os.environ, with_credentials=False)
        return {"url": url, "variables": addressing, "credentials": "machine-role"}
    access = collect_credentials(url, file)
    report(f"testing the credentials from {access.origin}")
    return {"url": url, "variables": access.variables}


def _save_secret(client: RestClient, file: Path) -> None:
    from decube.cli.server.secret_copy import save_from_server

    save_from_server(client, file)
    report(f"saved the cluster secret in {file}", "keep it with your passwords, not on a server")


def _ask_for_secret_file() -> Path:
    sys.stderr.write(f"A restore needs the cluster secret. Save it in [{_SECRET_FILE}]: ")
    sys.stderr.flush()
    if not (answer := sys.stdin.readline()):
        raise Invalid("the cluster secret was not saved: nothing was changed")
    return Path(answer.strip() or _SECRET_FILE)


def _wait_for_snapshot(client: RestClient, url: str) -> dict[str, Any]:
    """Return the location once it has a snapshot. Raises `Unavailable` if none arrives."""
    from decube.kit.clock import SystemClock

    clock = SystemClock()
    deadline_s = clock.monotonic_s() + _SNAPSHOT_WAIT_S_MAX
    while (location := _read_location(client))["takes_snapshots"] and not location[
        "newest_snapshot"
    ]:
        if clock.monotonic_s() > deadline_s:
            raise Unavailable(
                f"{url} is set, but has no snapshot yet",
                hint="`decube snapshots list` shows its progress, or why it has failed",
            )
        sleep_between_polls()
    return location


def _print_location(location: dict[str, Any], output: str) -> None:
    if output != "table":
        print_object(location, output)
        return
    origin = {
        "command": location["set_at"] and f"{location['set_by']}, at {location['set_at']}",
        "setting": "the setting snapshot.location",
    }
    unsaved = "NOT SAVED: run `decube cluster-secret save FILE`"
    foreign = location["foreign_snapshots"]
    lines = [
        ("Location", location["url"] or "the disks of the servers"),
        ("Endpoint", location["endpoint"]),
        ("Credentials", _CREDENTIALS.get(location["credentials"])),
        ("Set by", origin.get(location["origin"])),
        (
            "Overrides",
            location["overridden_setting"]
            and f"snapshot.location: {location['overridden_setting']}",
        ),
        ("Tested by", ", ".join(location["tested_by"])),
        ("Error", location["error"]),
        ("Snapshots", _ENCRYPTION[location["encryption"]]),
        ("Newest", location["newest_snapshot"]),
        (
            "Not its own",
            foreign and f"{foreign} snapshots; see `decube backups location adopt --help`",
        ),
        (
            "Secret",
            f"{location['secret_id']}, {'saved' if location['is_secret_saved'] else unsaved}",
        ),
        *(
            ("Earlier", ": ".join(filter(None, (earlier["name"], earlier["error"]))))
            for earlier in location["earlier"]
        ),
    ]
    for title, text in lines:
        if text:
            print_line(escape_controls(f"{title + ':':<13}{text}"))
