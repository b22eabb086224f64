"""`decube login`, `logout` and `whoami`: the user's saved token and identity."""

import os
import sys
from contextlib import suppress
from copy import copy
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any

from cyclopts import App, Parameter

from decube.cli.access.lookups import warn_about_kubeconfig
from decube.cli.options import CaFingerprint, Output, Server
from decube.cli.server_selection import warn_about_unencrypted_token
from decube.cli.terminal.errors import report
from decube.cli.terminal.inputs import InputFile, prompt_hidden
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.table import print_table
from decube.client import servers, tokens
from decube.client.local_token import as_owner
from decube.client.logins import Login, add_server, delete_login, find_login, save_login
from decube.client.rest import DEFAULT_ADDRESS, RestClient
from decube.client.routes import ACCESS, USER, WEB_CODES
from decube.kit.crypto.trust import client_context
from decube.kit.errors import DecubeError, Invalid, Unauthenticated

Web = Annotated[bool, Parameter(negative=(), help="Print a code for the web page.")]
login_app = App(name="login", version_flags=[])
logout_app = App(name="logout", version_flags=[])
whoami_app = App(name="whoami", version_flags=[])
_GUARDED = "you are anonymous: the Kubernetes API, jobs, tokens and snapshots need `decube login`"


@login_app.default
def login(
    *,
    web: Web = False,
    token: Annotated[str, Parameter(help="The token itself.", group="Connection")] = "",
    ca_fingerprint: CaFingerprint = "",
    server: Server = Server(),
    output: Output = "table",
) -> None:
    """Verify a token and save it for this server. All commands then use it.

    The token is read from a hidden prompt, standard input or --token-file. It is
    saved in ~/.config/decube/tokens.json, which only you can read. Exit code 10
    if the server rejects it.

    `decube access tokens create` prints the whole command. With --ca-fingerprint,
    the cluster becomes the default of all commands until `decube logout`, and they
    fail over between its servers. If all that it knows are gone, --address alone adds
    another server of that cluster.

    With --web, it prints a code instead. Type it into the server's web page, which
    then acts for you. The code is valid once, and for two minutes.

    For example:

        decube login
        decube login --web
        decube login --address https://decube.example:8080 < token.txt
    """
    if web:
        if token or ca_fingerprint:
            raise Invalid("--web uses your login: first run this without --web", field="web")
        _print_sign_in_code(server, output)
        return
    ca_pem = _fetch_ca(server, ca_fingerprint) if ca_fingerprint else ""
    is_added = not ca_pem and _add_to_current_login(server)
    client, name = _unauthenticated_client(server, ca_pem)
    if server.token_file is not None:
        tokens.with_token(client, server.token_file)
    elif token:
        client.token = tokens.validate_token(token, "--token")
    elif not (is_added and client.token):
        client.token = tokens.validate_token(_read_token(client.address), "the input")
    user = _verify_token(client)
    file = _save_token(client, name)
    if ca_pem:
        servers.select_available_server(client)
        save_login(Login(name, client.urls), ca_pem)
        if output == "table":
            report(f"commands use {name} from now on", "`decube logout` ends that")
    if os.environ.get(tokens.TOKEN_VARIABLE, "").strip() not in ("", client.token):
        report(f"warning: commands use the token in {tokens.TOKEN_VARIABLE} while that is set")
    warn_about_kubeconfig(Server() if ca_pem else replace(server, token_file=None))
    if output in ("json", "yaml"):
        print_object({"user": user["user"], "address": client.address, "file": str(file)}, output)
    else:
        print_line(f"user/{user['user']}" + (" logged in" if output == "table" else ""))


@logout_app.default
def logout(*, server: Server = Server(), output: Output = "table") -> None:
    """Delete the saved token and login for this server. The token itself stays valid.

    `decube access tokens revoke` revokes it.

    For example:

        decube logout
        decube logout --address https://decube.example:8080
    """
    saved = _find_login(server)
    address = saved.address if saved else RestClient(server.address, 1.0, server).address
    existed = tokens.delete_token(address)
    if saved is not None:
        delete_login(saved)
    if output in ("json", "yaml"):
        print_object({"address": address, "logged_out": existed}, output)
    else:
        print_line(f"logged out of {address}" if existed else f"there is no token for {address}")


@whoami_app.default
def whoami(*, server: Server = Server(), output: Output = "table") -> None:
    """Show your user name and groups, as the server sees them.

    For example:

        decube whoami
        decube whoami -o json
    """
    client = server.client()
    user = client.call("GET", USER)
    is_authenticated = user["is_on"] or user["method"] not in ("anonymous", "socket")
    is_guarded = not is_authenticated and client.call("GET", ACCESS).get("is_guarded")
    if is_guarded and (user["method"] == "socket" or client.use_local_token()):
        user, is_authenticated = client.call("GET", USER), True
    if output in ("json", "yaml"):
        print_object(user, output)
    elif output == "name":
        print_line(f"user/{user['user']}")
    elif not is_authenticated:
        print_line(_GUARDED if is_guarded else "access control is off: everybody may do everything")
    else:
        rows = [("user", user["user"]), ("groups", ", ".join(user["groups"]))]
        rows += [("known by", user["method"]), ("credential", user["credential"] or "-")]
        unlimited = "with its run" if user["method"] == "run-token" else "never"
        rows += [("expires", user["expires_at"] or unlimited)]
        print_table(("FIELD", "VALUE"), rows)
    warn_about_kubeconfig(server)


def _find_login(server: Server) -> Login | None:
    if server.address is not DEFAULT_ADDRESS:
        return find_login(server.address)
    return find_login(None) if server.cacert is None else None


def _add_to_current_login(server: Server) -> bool:
    """Return whether the address is a new server of the current login's cluster."""
    if server.address is DEFAULT_ADDRESS or server.is_given or find_login(server.address):
        return False
    current = find_login(None)
    return current is not None and add_server(current, server.address, server.timeout.seconds)


def _fetch_ca(server: Server, fingerprint: str) -> str:
    if server.is_given:
        raise Invalid(
            "--ca-fingerprint cannot be combined with --cacert, --cert and --key, nor with their "
            "variables",
            field="ca_fingerprint",
        )
    fingerprint = servers.parse_fingerprint(fingerprint)
    return servers.fetch_pinned_ca(server.address, fingerprint, server.timeout.seconds)


def _unauthenticated_client(server: Server, ca_pem: str) -> tuple[RestClient, str]:
    """Return a client for a new token, and the address by which that token is saved."""
    timeout_s = server.timeout.seconds
    if ca_pem:
        client = RestClient(server.address, timeout_s, client_context(ca_pem))
    elif (saved := _find_login(server)) is not None:
        return server.client(), saved.address
    else:
        client = RestClient(server.address, timeout_s, server)
        client.on_unencrypted_token = warn_about_unencrypted_token
    return client, client.address


def _verify_token(client: RestClient) -> dict[str, Any]:
    """Return the user of a client's token. Raises `Unauthenticated` and `Invalid`."""
    user: dict[str, Any] = client.call("GET", USER)
    if user["method"] == "anonymous" and client.call("GET", ACCESS).get("is_guarded"):
        raise Unauthenticated(
            "the token is rejected: it is wrong, expired or revoked, or was created anonymously",
            hint="the owner of the server creates one with `decube access tokens create`",
        )
    if not user["is_on"] and user["method"] in ("anonymous", "socket"):
        raise Invalid(
            f"{client.address} needs no token: access control is off",
            hint="`decube access init` turns it on",
        )
    return user


def _save_token(client: RestClient, name: str) -> Path:
    """Save a client's token, and say if it replaces one that the server still accepts."""
    old = copy(client)
    old.token = tokens.read_tokens().get(name, client.token)
    file = tokens.save_token(name, client.token)
    with suppress(DecubeError):
        if old.token != client.token and (user := old.call("GET", USER))["method"] != "anonymous":
            report(
                f"this replaces the saved token of {user['user']}, which stays valid",
                "`decube access tokens revoke` ends it; DECUBE_TOKEN gives one without saving it",
            )
    return file


def _print_sign_in_code(server: Server, output: Output) -> None:
    """Print a sign-in code for the web page, as an authenticated user or the local owner."""
    client = server.client()
    # The owner of a server without access control needs no token, and an old one has no effect.
    created = as_owner(client).call("POST", WEB_CODES)
    # Only the server that has created a code accepts it.
    address = client.urls[0]
    if client.destination.socket is not None:
        address = client.call("GET", "/node/info")["address"]
        address = address if "://" in address else f"http://{address}"
    if output in ("json", "yaml"):
        print_object({**created, "address": address}, output)
    elif output == "name":
        print_line(created["code"])
    else:
        print_line(f"{created['code']}  is the code for {address}/#/sign-in")


def _read_token(address: str) -> str:
    if sys.stdin is not None and sys.stdin.isatty():
        return prompt_hidden(f"Token for {address}: ")
    return InputFile.read(Path("-")).text
