"""`decube login`: keeps the user's token for a server."""

import sys
from typing import Annotated

from cyclopts import App, Parameter

from decube.cli.failures import report
from decube.cli.options import Node, Output
from decube.cli.output import print_line, print_object
from decube.cli.standard_input import ask_hidden
from decube.client import tokens
from decube.client.local_token import as_owner
from decube.client.rest import RestClient
from decube.client.routes import ACCESS, USER
from decube.kit.errors import Invalid, Unauthenticated

Web = Annotated[bool, Parameter(negative="", help="Print a code for the web page.")]

app = App(name="login", version_flags=[])


@app.default
def login(*, web: Web = False, node: Node = Node(), output: Output = "table") -> None:
    """Check a token and keep it for this server. All commands then use it.

    The token is asked for without showing it, or read from standard input or
    --token-file. It is kept in ~/.config/decube/tokens.json, which only you can
    read. Exit code 10 if the server refuses it.

    With --web, it prints a code instead. Type it into the server's web page, which
    then acts for you. The code is valid once, and for two minutes.

    For example:

        decube login
        decube login --web
        decube login --address https://decube.example:8080 < token.txt
    """
    if web:
        _print_code(node, output)
        return
    client = RestClient(node.address, node.timeout.seconds, node)
    if node.token_file is not None:
        tokens.with_token(client, node.token_file)
    else:
        client.token = tokens.validate_token(_typed(client.address), "the input")
    user = client.call("GET", USER)
    if user["method"] == "anonymous" and client.call("GET", ACCESS).get("is_guarded"):
        raise Unauthenticated(
            "the token is refused: it is wrong, expired or revoked, or an anonymous client made it",
            hint="the owner of the server creates one with `decube access tokens create`",
        )
    if not user["is_on"] and user["method"] in ("anonymous", "socket"):
        raise Invalid(
            f"{client.address} needs no token: access control is off",
            hint="`decube access init` turns it on",
        )
    file = tokens.save_token(client.address, client.token)
    if client.address.startswith("http://") and not client.is_local:
        report(
            "the token travels without encryption: others on the network can read it",
            "docs/howto/tls.md describes TLS",
        )
    if output in ("json", "yaml"):
        print_object({"user": user["user"], "address": client.address, "file": str(file)}, output)
    else:
        print_line(f"user/{user['user']}" + (" logged in" if output == "table" else ""))


def _print_code(node: Node, output: Output) -> None:
    """Print a code for the web page, as a known user or as the owner of a server nearby."""
    client = node.client()
    # The owner of a server without access control needs no token, and an old one has no effect.
    created = as_owner(client).call("POST", "/api/v1/web/codes")
    if output in ("json", "yaml"):
        print_object({**created, "address": client.address}, output)
    elif output == "name":
        print_line(created["code"])
    else:
        print_line(f"{created['code']}  is the code for {client.address}/#/sign-in")


def _typed(address: str) -> str:
    if sys.stdin is not None and sys.stdin.isatty():
        return ask_hidden(f"Token for {address}: ")
    return sys.stdin.read() if sys.stdin is not None else ""
