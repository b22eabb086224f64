"""`decube leases`: named leases over the REST API, and commands that run under one."""

import os
from functools import partial
from typing import Annotated, Final

from cyclopts import App, Parameter

from decube.cli.arguments import parse_lease_ttl_seconds
from decube.cli.options import Metadata, Output, Server, Timeout, parse_metadata_options
from decube.cli.other_meanings import report_empty_list
from decube.cli.parsing.values import ALLOW_ANY_ENCODING, ALLOW_EMPTY
from decube.cli.resources import Object, RestResource, read_all_pages
from decube.cli.terminal.output import format_pairs
from decube.cli.terminal.table import Columns
from decube.client.routes import LEASES
from decube.kit.durations import Duration
from decube.kit.errors import Invalid, Unimplemented
from decube.model.names import validate_name

app = App(
    name="leases",
    help="""Hold a name for a limited time, as a lock between machines.

There are two other kinds of leases: `decube kv lease` has those of etcd
clients, and `decube get leases` shows those of Kubernetes.
""",
    version_flags=[],
)
GRACE_DEFAULT = Duration.of_seconds(10)


@app.command
def create(
    holder: str,
    /,
    *,
    name: Annotated[
        str, Parameter(help="Grant the lease only if no other holder has this name.")
    ] = "",
    ttl: Annotated[str, Parameter(help="Seconds, or a duration like 5m.")] = "30s",
    metadata: Metadata = (),
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Grant a lease to a holder. Exit code 4 while another holder has the name.

    The lease expires if it is not renewed within its TTL. If the holder already has
    the name, its lease is renewed and returned.

    For example:

        decube leases create scheduler-1 --ttl 1m -m purpose=leader-election
        decube leases create "$HOSTNAME" --name leader -o json
    """
    body = {
        "holder": holder,
        "name": name,
        "ttl_seconds": parse_lease_ttl_seconds(ttl),
        "metadata": parse_metadata_options(metadata),
    }
    created = server.client().call("POST", LEASES, body=body)["lease"]
    LEASE.print_done(created, "created", output)


@app.command(name="list")
def list_leases(
    *,
    holder: Annotated[str, Parameter(help="Only leases of this holder."), ALLOW_EMPTY] = "",
    name: Annotated[str, Parameter(help="Only the lease with this name."), ALLOW_EMPTY] = "",
    limit: Annotated[int, Parameter(help="The maximum number of leases; 0 lists all.")] = 0,
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """List the live leases.

    For example:

        decube leases list --holder scheduler-1
        decube leases list --name leader -o json
    """
    query = {key: value for key, value in (("holder", holder), ("name", name)) if value}
    listing = read_all_pages(server.client(), LEASES, query, limit)
    LEASE.print_listing(listing, output)
    if output == "table" and not (listing.items or listing.unreadable or query):
        report_empty_list("named leases", "leases list")


@app.command
def get(lease: str, /, *, server: Server = Server(), output: Output = "table") -> None:
    """Show one lease, by its id or name. Exit code 3 if it does not exist or has expired.

    For example:

        decube leases get lease-694d9b2f6a1c3e07 -o yaml
        decube leases get leader
    """
    client = server.client()
    path = LEASE.path(LEASE.find_id(client, lease))
    LEASE.print_item(client.call("GET", path)["lease"], output)


@app.command
def renew(
    lease: str,
    /,
    *,
    ttl: Annotated[str, Parameter(help="A new TTL; by default the current one.")] = "",
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Renew a lease for its whole TTL, by its id or name. Exit code 3 if it has expired.

    For example:

        decube leases renew lease-694d9b2f6a1c3e07
        decube leases renew leader --ttl 10m
    """
    body = {"ttl_seconds": parse_lease_ttl_seconds(ttl)} if ttl else {}
    client = server.client()
    path = LEASE.path(LEASE.find_id(client, lease))
    response = client.call("POST", f"{path}/renew", body=body)
    LEASE.print_done(response["lease"], "renewed", output)


@app.command
def delete(
    *leases: str,
    ignore_not_found: Annotated[
        bool, Parameter(negative=(), help="Succeed also if a lease does not exist.")
    ] = False,
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Delete leases, by id or name. Exit code 3 if one does not exist.

    For example:

        decube leases delete lease-694d9b2f6a1c3e07 --ignore-not-found
        decube leases delete leader
    """
    client = server.client()
    ids, missing = LEASE.find_ids(client, leases)
    delete_one = partial(LEASE.delete, client)
    # The server can also delete the key of a lease that it cannot read, and so does not list.
    LEASE.delete_each(
        [*ids, *missing], delete_one, ignore_not_found=ignore_not_found, output=output
    )


@app.command
def run(
    *command: Annotated[str, Parameter(allow_leading_hyphen=True), ALLOW_ANY_ENCODING, ALLOW_EMPTY],
    name: Annotated[str, Parameter(help="The name that only one holder has at a time.")],
    ttl: Annotated[str, Parameter(help="The TTL of the lease after its last renewal.")] = "30s",
    holder: Annotated[
        str,
        Parameter(help="The shown holder, to which the process is added; by default the host."),
        ALLOW_EMPTY,
    ] = "",
    wait: Annotated[bool, Parameter(help="Wait while another holder has the name.")] = True,
    wait_timeout: Annotated[
        Timeout | None, Parameter(help="The maximum time to wait; by default there is none.")
    ] = None,
    grace: Annotated[
        Timeout, Parameter(help="The time between SIGTERM and SIGKILL, at most a sixth of the TTL.")
    ] = GRACE_DEFAULT,
    server: Server = Server(),
) -> int:
    """Run a command while holding a lease, so that it runs only once at a time.

    The command has DECUBE_LEASE_ID and DECUBE_FENCING_TOKEN in its environment.
    The lease is renewed after a third of its TTL, and released when the command
    exits. SIGTERM, SIGINT, SIGHUP and SIGQUIT are forwarded to it. If the lease
    is lost, or cannot be renewed for two thirds of its TTL, the command and its
    children are stopped with SIGTERM, then SIGKILL, before the lease expires.

    The exit code is that of the command, or 128 plus the number of the signal that
    ended it. It is 124 if the lease was lost, 4 if another holder kept the name,
    126 if the command cannot be run, and 127 if it does not exist.

    For example:

        decube leases run --name nightly --no-wait -- ./backup.sh --full
        decube leases run --name leader --ttl 15s -- python worker.py
    """
    if not command:
        raise Invalid("give the command to run, after --", field="command")
    if wait_timeout is not None and not wait:
        raise Invalid("give either --wait-timeout or --no-wait", field="wait_timeout")
    if not hasattr(os, "killpg"):
        raise Unimplemented(
            "`decube leases run` needs process groups to stop a command whose lease is lost",
            hint="on Windows, run it in WSL",
        )
    # Other commands start faster without this import.
    from decube.cli.leases.supervisor import LeasedCommand, run_under_lease

    wait_s = None if wait_timeout is None else wait_timeout.seconds
    return run_under_lease(
        server,
        LeasedCommand(
            command=command,
            name=name,
            holder=holder,
            ttl_s=parse_lease_ttl_seconds(ttl),
            grace_s=grace.seconds,
            wait_s=wait_s if wait else 0.0,
        ),
    )


def _lease_table_row(lease: Object) -> tuple[str, ...]:
    metadata = format_pairs(lease["metadata"])
    return (
        lease["id"],
        lease["name"] or "-",
        lease["holder"],
        Duration.of_seconds(lease["ttl_seconds"]).short,
        lease["expires_at"],
        str(lease["fencing_token"]),
        metadata or "-",
    )


LEASE: Final = RestResource(
    name="lease",
    route=LEASES,
    identity="id",
    form="lease-...",
    columns=Columns(
        ("ID", "NAME", "HOLDER", "TTL", "EXPIRES", "TOKEN", "METADATA"),
        required=3,
        free_text="METADATA",
    ),
    row=_lease_table_row,
    key_prefix="/decube/leases/",
    id_pattern="lease-[0-9a-f]{16}",
    check_identity=validate_name,
)
