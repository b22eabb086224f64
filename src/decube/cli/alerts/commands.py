"""`decube alerts`: lists alerts, and tests their receivers."""

from typing import Annotated, Any, Final
from urllib.parse import quote

from cyclopts import App, Parameter

from decube.cli.alerts import receivers, silences
from decube.cli.alerts.scope import Team, call_alerts
from decube.cli.options import ObjectOutput, Server
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_list, print_object
from decube.cli.terminal.table import Columns, print_table
from decube.client.routes import ALERT_SERVERS
from decube.kit.errors import Invalid, NotFound

_COLUMNS: Final = Columns(("STATE", "OBJECT", "REASON", "FIRED", "AFFECTED", "MESSAGE"), required=3)
_FIRST_STEP: Final = "add one with `decube alerts receivers add`; see `decube manual alerts`"

app = App(name="alerts", help="Send problems to mail, chat and webhooks.", version_flags=[])
app.command(receivers.app)
app.command(silences.app)


@app.command(name="list")
def list_alerts(
    *,
    show_all: Annotated[
        bool, Parameter(name="--all", negative=(), help="Also those resolved within an hour.")
    ] = False,
    team: Team = "",
    server: Server = Server(),
    output: ObjectOutput = "table",
) -> None:
    """List the alerts that fire.

    For example:

        decube alerts list
        decube alerts list --all -o json
    """
    listed = call_alerts(server.client(), team, ("GET", ""))
    alerts = [alert for alert in listed["alerts"] if show_all or not alert["resolved_at"]]
    if output != "table":
        print_list("alerts", alerts, output)
    elif alerts:
        print_table(_COLUMNS, [_row_of(alert) for alert in alerts])
    elif listed["receivers"]:
        print_line("No alert fires.")
    else:
        print_line(f"Alerts are off, because there is no receiver: {_FIRST_STEP}")


@app.command(name="test")
def send_tests(
    *names: str, team: Team = "", server: Server = Server(), output: ObjectOutput = "table"
) -> None:
    """Send a test message to some receivers, or to all.

    For example:

        decube alerts test
        decube alerts test ops
    """
    client = server.client(max(server.timeout.seconds, receivers.TEST_S_MAX))
    listed = () if names else call_alerts(client, team, ("GET", "/receivers"))["receivers"]
    if not (names := names or tuple(receiver["name"] for receiver in listed)):
        raise NotFound("there is no receiver", hint=_FIRST_STEP)
    failures: list[Invalid] = []
    tested = []
    for name in names:
        try:
            tested.append(call_alerts(client, team, ("POST", f"{receivers.path_of(name)}/test")))
            if output == "table":
                print_line(f"receiver/{name}: a test was sent to {tested[-1]['target']}")
        except Invalid as error:
            failures.append(error)
    if output != "table":
        print_list("receivers", tested, output)
    for failure in failures[:-1]:
        report(f"error: {failure.message}")
    if failures:
        raise failures[-1]


@app.command
def forget(name: str, /, *, server: Server = Server(), output: ObjectOutput = "table") -> None:
    """Resolve the alerts of a server that is gone for good. Exit code 3 if it is unknown.

    For example:

        decube alerts forget server-3
    """
    if not server.client().call("DELETE", f"{ALERT_SERVERS}/{quote(name, safe='')}")["deleted"]:
        raise NotFound(f"no server with the name {name} has reported")
    if output != "table":
        print_object({"deleted": [name]}, output)
    else:
        print_line(f"server/{name} forgotten")


def _row_of(alert: dict[str, Any]) -> list[str]:
    problem = alert["problem"]
    name = "/".join(
        filter(None, (problem.get("namespace"), problem.get("title") or problem["name"]))
    )
    state = "silenced" if alert["silenced_by"] else alert["severity"]
    return [
        "resolved" if alert["resolved_at"] else state,
        f"{problem['kind']} {name}",
        problem["reason"],
        alert["fired_at"],
        str(alert["affected_count"]),
        problem["message"],
    ]
