"""`decube leases`: leases over the REST API."""

from typing import Annotated

from cyclopts import App, Parameter

from decube.cli.leases.output import LEASE
from decube.cli.leases.run import run
from decube.cli.options import Metadata, Node, Output, metadata_of
from decube.cli.paging import read_list
from decube.cli.ttl import lease_ttl_seconds
from decube.client.routes import LEASES

app = App(name="leases", help="Hold a name for a limited time.", version_flags=[])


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
    node: Node = Node(),
    output: Output = "table",
) -> None:
    """Grant a lease to a holder. Exit code 4 while another holder has the name.

    The lease ends if it is not renewed within its TTL. If the holder already has
    the name, its lease is renewed and returned.

    For example:

        decube leases create scheduler-1 --ttl 1m -m purpose=leader-election
        decube leases create "$HOSTNAME" --name leader -o json
    """
    body = {
        "holder": holder,
        "name": name,
        "ttl_seconds": lease_ttl_seconds(ttl),
        "metadata": metadata_of(metadata),
    }
    created = node.client().call("POST", LEASES, body=body)["lease"]
    LEASE.print_done(created, "created", output)


@app.command(name="list")
def list_leases(
    *,
    holder: Annotated[str, Parameter(help="Only leases of this holder.")] = "",
    name: Annotated[str, Parameter(help="Only the lease with this name.")] = "",
    limit: Annotated[int, Parameter(help="The maximum number of leases; 0 lists all.")] = 0,
    node: Node = Node(),
    output: Output = "table",
) -> None:
    """List the live leases.

    For example:

        decube leases list --holder scheduler-1
        decube leases list --name leader -o json
    """
    query = {key: value for key, value in (("holder", holder), ("name", name)) if value}
    LEASE.print_listing(read_list(node.client(), LEASES, query, limit), output)


@app.command
def get(lease: str, /, *, node: Node = Node(), output: Output = "table") -> None:
    """Show one lease, by its id or name. Exit code 3 if it does not exist or has ended.

    For example:

        decube leases get lease-694d9b2f6a1c3e07 -o yaml
        decube leases get leader
    """
    client = node.client()
    path = LEASE.path(LEASE.find_id(client, lease))
    LEASE.print_one(client.call("GET", path)["lease"], output)


@app.command
def renew(
    lease: str,
    /,
    *,
    ttl: Annotated[str, Parameter(help="A new TTL; by default the present one.")] = "",
    node: Node = Node(),
    output: Output = "table",
) -> None:
    """Renew a lease for its whole TTL, by its id or name. Exit code 3 if it has ended.

    For example:

        decube leases renew lease-694d9b2f6a1c3e07
        decube leases renew leader --ttl 10m
    """
    body = {"ttl_seconds": lease_ttl_seconds(ttl)} if ttl else {}
    client = node.client()
    path = LEASE.path(LEASE.find_id(client, lease))
    answer = client.call("POST", f"{path}/renew", body=body)
    LEASE.print_done(answer["lease"], "renewed", output)


@app.command
def delete(
    *leases: str,
    ignore_not_found: Annotated[
        bool, Parameter(negative=(), help="Succeed also if a lease does not exist.")
    ] = False,
    node: Node = Node(),
    output: Output = "table",
) -> None:
    """End leases, by id or name. Exit code 3 if one does not exist.

    For example:

        decube leases delete lease-694d9b2f6a1c3e07 --ignore-not-found
        decube leases delete leader
    """
    client = node.client()
    ids, missing = LEASE.find_ids(client, leases)

    def end(lease: str) -> bool:
        return bool(client.call("DELETE", LEASE.path(lease))["deleted"])

    # The server can also delete the key of a lease that it cannot read, and so does not list.
    LEASE.delete_each([*ids, *missing], end, ignore_not_found=ignore_not_found, output=output)


app.command(run)
