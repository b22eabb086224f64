"""`decube alerts receivers`: where alerts go."""

import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Final, Literal
from urllib.parse import quote

from cyclopts import App, Parameter

from decube.cli.alerts.scope import Team, call_alerts
from decube.cli.options import ObjectOutput, Server
from decube.cli.terminal.inputs import prompt_hidden, read_input
from decube.cli.terminal.output import print_line, print_list, print_object
from decube.cli.terminal.table import Columns, print_table
from decube.kit.errors import Invalid, NotFound, system_reason
from decube.kit.text import decode

TEST_S_MAX: Final = 60.0
_COLUMNS: Final = Columns(("NAME", "TYPE", "TARGET", "SEVERITY", "NAMESPACES", "STATE"), required=2)
_KIND: Final = "Destination (one of)"
_MAIL: Final = "Mail"


def _url(purpose: str) -> Parameter:
    return Parameter(help=f"{purpose} `-` reads it.", allow_leading_hyphen=True, group=_KIND)


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class DestinationOptions:
    """Where a receiver gets its messages."""

    mail: Annotated[
        tuple[str, ...],
        Parameter(negative=(), help="A mail address; can be repeated.", group=_KIND),
    ] = ()
    slack: Annotated[str, _url("URL of an incoming webhook of Slack or Mattermost.")] = ""
    teams: Annotated[str, _url("URL of a workflow of Microsoft Teams.")] = ""
    pagerduty: Annotated[str, _url("Integration key of PagerDuty's Events API v2.")] = ""
    webhook: Annotated[str, _url("URL that gets the alerts as JSON.")] = ""
    heartbeat: Annotated[str, _url("URL that gets a request each minute, and no alerts.")] = ""
    mail_server: Annotated[
        str,
        Parameter(
            help="smtps://HOST, or smtp://HOST for STARTTLS. Default: notifications.mail_server.",
            group=_MAIL,
        ),
    ] = ""
    mail_username: Annotated[
        str, Parameter(help="User on the mail server. Asks for the password.", group=_MAIL)
    ] = ""
    mail_password_file: Annotated[
        Path | None,
        Parameter(help="File with the password.", allow_leading_hyphen=True, group=_MAIL),
    ] = None
    mail_sender: Annotated[
        str, Parameter(help="Address of the sender. Default: the user, if it is one.", group=_MAIL)
    ] = ""

    def to_request(self) -> dict[str, Any]:
        """Return the destination of the API, and read its secret. Raises `Invalid`."""
        urls = {
            "slack": self.slack,
            "teams": self.teams,
            "pagerduty": self.pagerduty,
            "webhook": self.webhook,
            "heartbeat": self.heartbeat,
        }
        types = [name for name, value in {"mail": self.mail, **urls}.items() if value]
        if len(types) != 1:
            message = "give one of --mail, --slack, --teams, --pagerduty, --webhook and --heartbeat"
            raise Invalid(message, field="type")
        url = urls.get(types[0], "")
        has_password = self.mail and (self.mail_username or self.mail_password_file)
        return {
            "type": types[0],
            "to": [address.strip() for text in self.mail for address in text.split(",")],
            "url": _read_secret(None, "URL") if url == "-" else url,
            "mail_server": self.mail_server,
            "mail_username": self.mail_username,
            "mail_password": _read_secret(self.mail_password_file, "Password")
            if has_password
            else "",
            "mail_sender": self.mail_sender,
        }


app = App(name="receivers", help="Choose where alerts go.", version_flags=[])


def path_of(name: str) -> str:
    """Return the path of a receiver, for `call_alerts`."""
    return f"/receivers/{quote(name, safe='')}"


@app.command
def add(
    name: str,
    /,
    *,
    destination: DestinationOptions = DestinationOptions(),
    severity: Annotated[
        Literal["warning", "error"], Parameter(help="The lowest severity that it gets.")
    ] = "warning",
    namespace: Annotated[
        tuple[str, ...],
        Parameter(
            name=["--namespace", "-n"],
            negative=(),
            help="Only root causes in this namespace; can be repeated.",
        ),
    ] = (),
    test: Annotated[bool, Parameter(help="Add it only if it accepts a test message.")] = True,
    server: Server = Server(),
    output: ObjectOutput = "table",
) -> None:
    """Add a receiver, or replace the one with this name. The first one turns alerts on.

    URLs and passwords are stored encrypted, and never shown. A team's member adds
    one for the team's namespace.

    For example:

        decube alerts receivers add chat --slack https://hooks.slack.com/services/T0/B0/KEY
        decube alerts receivers add ops --mail ops@example.com --mail-server smtps://example.com
        decube alerts receivers add watchdog --heartbeat https://hc-ping.com/KEY
    """
    body = {"destination": destination.to_request(), "severity": severity, "namespaces": namespace}
    client = server.client(max(server.timeout.seconds, TEST_S_MAX))
    query, named = {"test": str(test).lower()}, next(iter(namespace), "")
    receiver = call_alerts(client, "", ("PUT", path_of(name)), named=named, query=query, body=body)
    if output != "table":
        print_object(receiver, output)
    else:
        print_line(f"receiver/{name} added" + f"; a test was sent to {receiver['target']}" * test)


@app.command(name="list")
def list_receivers(
    *, team: Team = "", server: Server = Server(), output: ObjectOutput = "table"
) -> None:
    """List the receivers, and why one fails.

    For example:

        decube alerts receivers list
    """
    receivers = call_alerts(server.client(), team, ("GET", "/receivers"))["receivers"]
    if output != "table":
        print_list("receivers", receivers, output)
        return
    rows = [
        [
            *(receiver[field] for field in ("name", "type", "target", "severity")),
            ",".join(receiver["namespaces"]) or "all",
            f"fails: {receiver['error']}" if receiver["error"] else "ok",
        ]
        for receiver in receivers
    ]
    print_table(_COLUMNS, rows)


@app.command
def remove(
    name: str, /, *, team: Team = "", server: Server = Server(), output: ObjectOutput = "table"
) -> None:
    """Remove a receiver. Exit code 3 if it does not exist.

    For example:

        decube alerts receivers remove chat
    """
    if not call_alerts(server.client(), team, ("DELETE", path_of(name)))["deleted"]:
        raise NotFound(f"the receiver {name} does not exist")
    if output != "table":
        print_object({"deleted": [name]}, output)
    else:
        print_line(f"receiver/{name} removed")


def _read_secret(file: Path | None, title: str) -> str:
    """Read one line from a file, or else from a prompt or standard input."""
    file = None if str(file) == "-" else file
    if file is None and sys.stdin is not None and sys.stdin.isatty():
        return prompt_hidden(f"{title}: ")
    try:
        return decode(read_input() if file is None else file.read_bytes()).strip("\r\n")
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}", field="file") from error
    except ValueError:
        raise Invalid(f"the {title.lower()} is not UTF-8 text", field="file") from None
