"""`decube status`: the health of a server, and the state of its parts."""

from typing import Annotated, Literal

from cyclopts import App, Parameter

from decube.cli.options import Output, Server
from decube.cli.server.status_parts import read_copy_warnings, read_etcd_outage, read_parts
from decube.cli.terminal.output import print_object
from decube.cli.terminal.table import print_table

app = App(name="status", version_flags=[])
app.command("decube.cli.operations.commands:app", name="operations")

_ROWS = (
    ("version", "version"),
    ("leader", "is_leader"),
    ("leader address", "leader_addr"),
    ("role", "role"),
    ("REST", "address"),
    ("gRPC", "grpc_address"),
    ("etcd", "etcd_address"),
)


@app.default
def status(
    *,
    exclude: Annotated[
        Literal["NOSPACE"] | None,
        Parameter(
            help="Ignore an alarm and an outage of etcd, for checks that restart the server."
        ),
    ] = None,
    server: Server = Server(),
    output: Output = "table",
) -> int:
    """Show the health of a server, and the state of all its parts.

    The exit code is 0 if the server is healthy, else 7. It is unhealthy if its
    store stopped writing, is unreachable or has the alarm NOSPACE, and while
    its orchestrator has unreadable objects or failing controllers.

    For probes, `decube health` is faster and needs no credentials. The members
    of an etcd cluster are in `decube cluster status`.

    For example:

        decube status
        DECUBE_ADDRESS=http://10.0.0.5:8080 decube status -o json
    """
    client = server.exact_client()
    health = client.health({"exclude": exclude} if exclude else {})
    info = client.call("GET", "/node/info")
    # `--exclude` is for checks that restart the server, which would not end the outage.
    if not exclude and (outage := read_etcd_outage(client, info)):
        health = {**health, "status": "unhealthy", "reason": outage}
    if output != "name" and (uncopied := read_copy_warnings(client, info)):
        info = {**info, "warnings": [*info.get("warnings", ()), *uncopied]}
    healthy = health.get("status") == "healthy"
    if output == "name":
        print(f"node/{info.get('node_id', '')}")
    elif output == "table":
        rows = [("node", str(info.get("node_id", ""))), ("health", str(health.get("status", "")))]
        rows += [("reason", str(health["reason"]))] if health.get("reason") else []
        rows += [
            (title, _format_value(key, info[key]))
            for title, key in _ROWS
            if info.get(key) not in (None, "")
        ]
        rows += [(title, part.summary) for title, part in read_parts(client, info).items()]
        rows += [("warning", warning) for warning in info.get("warnings", ())]
        print_table(("FIELD", "VALUE"), rows)
    else:
        parts = {
            title.lower().replace(" ", "_"): {**part.fields, "summary": part.summary}
            for title, part in read_parts(client, info).items()
        }
        print_object({**info, "health": health, "parts": parts}, output)
    return 0 if healthy else 7


def _format_value(key: str, value: object) -> str:
    if (key, value) == ("role", "none"):
        return "none (neither a primary nor a standby)"
    if isinstance(value, bool):
        return "yes" if value else "no"
    return str(value)
