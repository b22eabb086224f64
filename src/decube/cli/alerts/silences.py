"""`decube alerts silences`: alerts that are not sent for some time."""

import math
import sys
from dataclasses import asdict, dataclass
from typing import Annotated, Final
from urllib.parse import quote

from cyclopts import App, Parameter

from decube.cli.alerts.scope import Team, call_alerts
from decube.cli.options import ObjectOutput, Server, parse_timeout_option
from decube.cli.parsing.values import ALLOW_EMPTY, parsed_by
from decube.cli.terminal.output import format_pairs, print_line, print_list, print_object
from decube.cli.terminal.table import Columns, print_table
from decube.kit.durations import Duration
from decube.kit.errors import DecubeError, Invalid, NotFound

_COLUMNS: Final = Columns(("ID", "MATCHES", "ENDS", "USER", "COMMENT"), required=3)
_DURATION_DEFAULT: Final = Duration.of_seconds(2 * 3600)


@Parameter(name="*", group="Root cause (with * and ?)")
@dataclass(frozen=True, kw_only=True)
class Match:
    """The patterns of a silence."""

    kind: Annotated[str, Parameter(help="Its kind, like Node.")] = ""
    namespace: Annotated[str, Parameter(name=["--namespace", "-n"], help="Its namespace.")] = ""
    name: Annotated[str, Parameter(help="Its name, or that of a run's job.")] = ""
    reason: Annotated[str, Parameter(help="Its reason, like NodeLost.")] = ""


app = App(name="silences", help="Hold back alerts for some time.", version_flags=[])


@app.command
def add(
    *,
    match: Match = Match(),
    everything: Annotated[
        bool, Parameter(name="--all", negative=(), help="Silence all alerts.")
    ] = False,
    duration: Annotated[
        Duration,
        parsed_by(parse_timeout_option),
        Parameter(name="--for", help="How long it lasts."),
    ] = _DURATION_DEFAULT,
    comment: Annotated[str, Parameter(help="Why, for the other operators."), ALLOW_EMPTY] = "",
    server: Server = Server(),
    output: ObjectOutput = "table",
) -> None:
    """Silence alerts. Those that still fire at the end are sent then.

    A team's member silences only those of the team's namespace.

    For example:

        decube alerts silences add --name worker-1 --for 4h --comment "new disk"
        decube alerts silences add -n 'preview-*' --for 30d
    """
    if everything == (match != Match()):
        raise Invalid(
            "give either --all, or --kind, --namespace, --name or --reason", field="match"
        )
    seconds = math.ceil(duration.seconds)
    body = {"match": asdict(match), "duration_seconds": seconds, "comment": comment}
    request = ("POST", "/silences")
    silence = call_alerts(server.client(), "", request, named=match.namespace, body=body)
    if output != "table":
        print_object(silence, output)
    else:
        print_line(f"silence/{silence['id']} added, until {silence['ends_at']}")
    if not everything and _matches_nothing(server, match):
        print(
            "warning: it matches no alert that fires now; if it should, compare it with "
            "`decube alerts list`",
            file=sys.stderr,
        )


def _matches_nothing(server: Server, match: Match) -> bool:
    import msgspec

    from decube.alerts.types import AlertList, SilenceRule

    try:
        response = call_alerts(server.client(), "", ("GET", ""), named=match.namespace)
        listed = msgspec.convert(response, AlertList)
    except DecubeError:  # The silence exists, also if its user may not list alerts.
        return False
    rule = SilenceRule(**asdict(match))
    return not any(rule.matches(alert.problem) for alert in listed.alerts if not alert.resolved_at)


@app.command(name="list")
def list_silences(
    *, team: Team = "", server: Server = Server(), output: ObjectOutput = "table"
) -> None:
    """List the silences that have not ended.

    For example:

        decube alerts silences list
    """
    silences = call_alerts(server.client(), team, ("GET", "/silences"))["silences"]
    if output != "table":
        print_list("silences", silences, output)
        return
    rows = [
        [
            silence["id"],
            format_pairs({name: text for name, text in silence["match"].items() if text}) or "all",
            *(silence[field] for field in ("ends_at", "user", "comment")),
        ]
        for silence in silences
    ]
    print_table(_COLUMNS, rows)


@app.command
def remove(
    silence: Annotated[str, Parameter(name="ID")],
    /,
    *,
    team: Team = "",
    server: Server = Server(),
    output: ObjectOutput = "table",
) -> None:
    """End a silence. Exit code 3 if it does not exist.

    For example:

        decube alerts silences remove 3f9a01c2
    """
    silence = silence.removeprefix("silence/")
    request = ("DELETE", f"/silences/{quote(silence, safe='')}")
    if not call_alerts(server.client(), team, request)["deleted"]:
        raise NotFound(f"the silence {silence} does not exist")
    if output != "table":
        print_object({"deleted": [silence]}, output)
    else:
        print_line(f"silence/{silence} removed")
