"""`decube replication`: shows and changes the roles of servers."""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Annotated, Any

from cyclopts import App, Parameter

from decube.cli.options import Output, Server
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.output import OutputFormat, print_line, print_object
from decube.cli.terminal.table import Columns, print_table
from decube.model.timestamps import rfc3339

app = App(name="replication", help="Show and change which server is the primary.", version_flags=[])

Force = Annotated[
    bool, Parameter(negative=(), help="Promote a standby that lacks data, which is then lost.")
]

_ROUTE = "/api/v1/replication"
_COLUMNS = Columns(
    ("NODE", "REST", "ADDRESS", "ROLE", "REVISION", "LAG", "CONNECTED"),
    required=4,
    free_text="CONNECTED",
)


@app.command
def status(*, server: Server = Server(), output: Output = "table") -> None:
    """Show the role of this server, and its peers.

    For example:

        decube replication status
        decube replication status --address http://10.0.0.6:8080 -o json
    """
    _print_replication_state(server.exact_client().call("GET", _ROUTE), output)


@app.command
def promote(
    *, yes: Yes = False, force: Force = False, server: Server = Server(), output: Output = "table"
) -> None:
    """Make this standby the primary, in a new term.

    Writes that the old primary acknowledged but did not replicate are missing on
    the new one. The old primary saves them in a file when it returns as a
    standby, and `decube replication status` shows the file. Exit code 5 if the
    server is not a standby, or has no copy of the data and --force is not given.

    For example:

        decube replication promote --address http://10.0.0.6:8080 --yes
    """
    client = server.exact_client()
    confirm(f"make {client.address} the primary", yes=yes)
    query = {"force": "true"} if force else None
    _print_replication_state(client.call("POST", f"{_ROUTE}/promote", query=query), output)


@app.command
def demote(*, yes: Yes = False, server: Server = Server(), output: Output = "table") -> None:
    """Make this primary a standby: it stops writes and follows the next primary.

    For a planned change: demote the primary, wait until a standby has no lag, then
    promote that standby. Exit code 5 if the server is a standby.

    For example:

        decube replication demote --yes
    """
    client = server.exact_client()
    confirm(f"stop writes on {client.address}", yes=yes)
    _print_replication_state(client.call("POST", f"{_ROUTE}/demote"), output)


def _print_replication_state(state: Mapping[str, Any], output: OutputFormat) -> None:
    if output == "name":
        print_line(f"role/{state['role']}")
        return
    if output != "table":
        print_object(state, output)
        return
    rows = [("role", state["role"]), ("term", state["term"]), ("revision", state["revision"])]
    if state["role"] == "standby":
        primary = state["primary"]
        rows.append(("primary", primary["address"] if primary else "not found yet"))
        rows.append(("lag", _format_seconds(state["lag_seconds"])))
        rows.append(("copy", _describe_replica_state(state)))
    if state.get("conflict"):
        rows.append(("conflict", state["conflict"]))
    rows += [("unreplicated writes in", file) for file in state["tails"]]
    print_table(("FIELD", "VALUE"), [(field, str(value)) for field, value in rows])
    if state["peers"]:
        print_line("")
        print_table(_COLUMNS, [_peer_table_row(peer) for peer in state["peers"]])


def _describe_replica_state(state: Mapping[str, Any]) -> str:
    """Describe a standby's copy of the data."""
    if not state.get("has_copy", True):
        return f"no: {state['missing']}"
    copied_at = state.get("copied_at")
    return f"of {rfc3339(datetime.fromtimestamp(copied_at, UTC))}" if copied_at else "yes"


def _peer_table_row(peer: Mapping[str, Any]) -> tuple[str, ...]:
    return (
        peer["node_id"] or "?",
        peer.get("rest_address") or "?",
        peer["address"],
        peer["role"] if peer["last_heartbeat"] else "?",
        *_format_revision_and_lag(peer),
        "yes" if peer["connected"] else f"no: {peer['error'] or 'not yet'}",
    )


def _format_revision_and_lag(peer: Mapping[str, Any]) -> tuple[str, str]:
    if not peer["last_heartbeat"]:
        return "?", "?"
    # The last known revision; a disconnected peer may have more. A primary has no lag.
    suffix = "" if peer["connected"] else ", or more"
    lag = "-" if peer["role"] == "primary" else _format_seconds(peer["lag_seconds"])
    return f"{peer['revision']}{suffix}", lag


def _format_seconds(value: float) -> str:
    return f"{value:.3f} s"
