"""`decube access init`, `status`, `off` and `recover`."""

import os
from pathlib import Path
from typing import Annotated, Any, Final

from cyclopts import Parameter

from decube.cli.access.earlier import report_earlier, report_executors
from decube.cli.configuration import ConfigFile
from decube.cli.confirmation import Yes, confirm
from decube.cli.failures import report
from decube.cli.options import TIMEOUT_DEFAULT, Node, Output
from decube.cli.output import OutputFormat, print_line, print_object
from decube.cli.table import print_table
from decube.client import tokens
from decube.client.rest import RestClient
from decube.client.routes import ACCESS, TOKENS, USER
from decube.kit.errors import Conflict, Unavailable
from decube.kit.net.unix_sockets import OWNER_SOCKET

ADMINISTRATORS: Final = "system:masters"

User = Annotated[str, Parameter(help="The name of the administrator.")]


def init(
    *, user: User = "admin", yes: Yes = False, node: Node = Node(), output: Output = "table"
) -> None:
    """Turn access control on, and become the first administrator.

    The server then refuses everybody without a token or certificate, on REST and
    gRPC, and writes an audit log. First a token for you is created and checked, so
    that you are not locked out. It is kept as by `decube login`, and printed once.
    `decube access off` goes back.

    For example:

        decube access init --user ada
    """
    client = node.client()
    before = client.call("GET", ACCESS)
    if before["is_on"]:
        raise Conflict(
            f"access control of {client.address} is on already",
            hint="`decube login` uses a token; `decube access recover` creates one on the server's "
            "machine",
        )
    client.use_local_token()  # so the first token has a known creator
    report_earlier(client)
    report_executors(client)
    confirm(f"refuse all clients of {client.address} without a token or certificate", yes=yes)
    created = client.call("POST", f"{ACCESS}/init", body={"user": user})
    client.token = created["token"]
    # From here on the token is safe, whatever happens next.
    file = tokens.save_token(client.address, client.token)
    client.call("PUT", ACCESS, body={"is_on": True})
    client.call("GET", USER)
    if output in ("json", "yaml"):
        result = {"is_on": True, "user": user, "token": client.token, "file": str(file)}
        print_object(result, output)
    else:
        print_line(client.token)
    if output == "table":
        _explain(client.address, file)
    if created["warning"]:
        report(created["warning"])


def _explain(address: str, file: Path) -> None:
    report(
        f"access control of {address} is on. The token above is yours: keep a copy in a safe place",
        f"""This computer uses it from {file}.

  Give a colleague access:  decube access tokens create bob
                            decube access grant edit --user bob
  Go back:                  decube access off
  If all tokens are lost:   decube access recover, on the server's machine
  What it protects:         docs/howto/access.md, also about the etcd port""",
    )


def status(*, node: Node = Node(), output: Output = "table") -> None:
    """Show whether access control is on. This needs no token.

    For example:

        decube access status
        decube access status -o json
    """
    _print_state(node.client().call("GET", ACCESS), output)


def off(*, yes: Yes = False, node: Node = Node(), output: Output = "table") -> None:
    """Turn access control off: everybody who reaches the server may do everything.

    With Kubernetes objects or jobs, these and the tokens, roles and snapshots stay
    closed to strangers. Tokens and roles stay, for the next `decube access init`. It
    asks first on a terminal, and needs --yes elsewhere.

    For example:

        decube access off --yes
        decube access off --address unix:/var/lib/decube/rest.sock
    """
    client = node.client()
    confirm(f"let everybody who reaches {client.address} do everything", yes=yes)
    _print_state(client.call("PUT", ACCESS, body={"is_on": False}), output)


def recover(
    *,
    user: User = "admin",
    data_dir: Annotated[Path | None, Parameter(help="Data directory of the server.")] = None,
    config: ConfigFile = None,
    output: Output = "table",
) -> None:
    """Create a new administrator's token, on the machine of the server.

    Run it as the owner of the data directory, or as root. The server must run. It
    is found from the same settings as by `decube up`, and needs no other token.

    For example:

        sudo -u decube decube access recover
        decube access recover --data-dir /var/lib/decube --user ada
    """
    from decube.cli.start import Given
    from decube.daemon import data_directory

    options = (("--data-dir", str(data_dir)),) if data_dir is not None else ()
    settings = Given(config, options).loaded().settings
    directory = data_directory.choose(settings.node.data_dir, os.environ)
    client = RestClient(f"unix:{directory / OWNER_SOCKET}", TIMEOUT_DEFAULT.seconds)
    body = {"name": user, "groups": [ADMINISTRATORS], "note": "recovered"}
    try:
        created = client.call("POST", TOKENS, body=body)
    except Unavailable as error:
        if isinstance(error.__cause__, FileNotFoundError):
            hint = "--data-dir selects another data directory"
            raise Unavailable(f"no server runs on {directory}", hint=hint) from error
        raise
    print_token(created, output)
    report(
        "this token is for an administrator",
        "`decube login` uses it. Lost tokens stay valid until `decube access tokens revoke`",
    )


def print_token(created: dict[str, Any], output: OutputFormat) -> None:
    """Print a new token, which nothing can show again."""
    if output in ("json", "yaml"):
        print_object({**created["info"], "token": created["token"]}, output)
    elif output == "name":
        print_line(f"token/{created['info']['id']}")
    else:
        print_line(created["token"])


def _print_state(state: dict[str, Any], output: OutputFormat) -> None:
    if output in ("json", "yaml"):
        print_object(state, output)
    elif output == "name":
        print_line("on" if state["is_on"] else "off")
    else:
        rows = [("access control", "on" if state["is_on"] else "off")]
        rows += [("guarded mode", "on")] if state.get("is_guarded") else []
        rows += [("since", state["since"])] if state["since"] else []
        print_table(("FIELD", "VALUE"), [*rows, ("store", state["backend"])])
