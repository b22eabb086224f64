"""Selects the server of a command, from the first source that applies.

1. `--address` or `DECUBE_ADDRESS`. A login with that server supplies the CA, the token, and the
   servers that replace it if it fails.
2. The current login of `decube login --ca-fingerprint`, with failover between its servers.
3. The secured server of this machine, as its owner, through the socket in its data directory.
4. 127.0.0.1:8080.

`--cacert` skips the login. With it or with credentials, the local server is called at its address.
"""

import json
import os
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import Final, NamedTuple

from decube.cli.terminal.errors import report
from decube.client.hints import NO_TLS_HINT, NO_TLS_WARNING
from decube.client.logins import Login, find_login, refresh_login
from decube.client.rest import DEFAULT_ADDRESS, RestClient
from decube.client.tls import ClientTls
from decube.client.tokens import is_token_given, with_token
from decube.kit.errors import Denied, Unavailable
from decube.kit.net.unix_sockets import OWNER_SOCKET
from decube.kit.text import expand_home

# As in `installation.layout`, whose imports would slow down every command.
_INSTALLED_SETTINGS: Final = Path("/etc/decube/config.yaml")
_INSTALLATION_RECORD: Final = Path("/etc/decube/installation.json")
_SYSTEM_DATA: Final = Path("/var/lib/decube")


class SecuredServer(NamedTuple):
    """A running server with `access.required` or `security.issue_certificates`."""

    directory: Path
    rest_address: str
    etcd_tls: ClientTls
    """The files with which its owner reaches the etcd port, if the server issues them."""


def open_client(
    address: str,
    timeout_s: float,
    tls: ClientTls,
    token_file: Path | None = None,
    *,
    is_exact: bool = False,
) -> RestClient:
    """Return a client with the user's credentials. Raises `DecubeError`.

    If it `is_exact`, no other server of a login replaces one that the user has named.
    """
    # Identity tells the default from an explicit address with the same value.
    is_default = address is DEFAULT_ADDRESS and tls.cacert is None
    login = find_login(None if is_default else address)
    if login is not None and (is_default or address is not DEFAULT_ADDRESS):
        trust = replace(tls, cacert=tls.cacert or login.ca_file)
        client = RestClient(login.address if is_default else address, timeout_s, trust)
        if is_default or not is_exact:
            named = () if is_default else client.urls
            client.use_servers((*named, *login.servers))
            client.prepare = partial(_select_server, login, named, uses_its_ca=tls.cacert is None)
        return with_token(client, token_file, login.address)
    if address is DEFAULT_ADDRESS:
        address, tls = select_local_server(tls, has_token=is_token_given(token_file))
        if address.startswith("unix:"):
            return RestClient(address, timeout_s)
    client = RestClient(address, timeout_s, tls)
    client.on_unencrypted_token = warn_about_unencrypted_token
    return with_token(client, token_file)


def select_local_server(tls: ClientTls, *, has_token: bool) -> tuple[str, ClientTls]:
    """Return the address and TLS files for this machine's server. Raises `DecubeError`."""
    has_ca = tls.cacert is not None
    local = read_secured_server(local_data_directory()) if has_ca else find_secured_server()
    if local is None:
        return DEFAULT_ADDRESS, tls
    # On the socket everybody is the owner, whatever their credentials.
    if not tls.is_given and not has_token:
        return f"unix:{local.directory / OWNER_SOCKET}", tls
    ca = local.directory / "kubernetes" / "ca.crt"
    needs_ca = not has_ca and local.etcd_tls.is_given and ca.exists()
    return local.rest_address, replace(tls, cacert=ca) if needs_ca else tls


@cache
def warn_about_unencrypted_token() -> None:
    """Print the warning, only once for all clients and requests of a command."""
    report(f"warning: {NO_TLS_WARNING}", NO_TLS_HINT)


def _select_server(
    login: Login, named: tuple[str, ...], client: RestClient, *, uses_its_ca: bool
) -> None:
    """Select a working server of a login, and say if it is none of those that the user named."""
    first = client.urls[0]
    refresh_login(login, client, uses_its_ca=uses_its_ca)
    if named and client.urls[0] not in (first, *named):
        _warn_about_other_server(named[0], client.urls[0])


@cache
def _warn_about_other_server(named: str, used: str) -> None:
    report(
        f"warning: {named} does not respond or has no store; using {used} of the same login",
        "without --address and DECUBE_ADDRESS, commands start with a server that works",
    )


def find_secured_server() -> SecuredServer | None:
    """Return the secured server in this machine's data directory, if this user owns one.

    Raises `Unavailable` and `Denied` on an installed machine whose server this user cannot use.
    """
    directory = local_data_directory()
    server = read_secured_server(directory)
    if server is not None or os.environ.get("DECUBE_NODE_DATA_DIR") or not _is_installed():
        return server
    if installed_settings() is None:
        raise Unavailable(
            "this machine has joined a cluster, but is not one of its servers",
            hint="run the command on a server, or log in here with the command that `decube access "
            "tokens create NAME` prints there; `decube doctor` checks this machine",
        )
    if not os.access(directory, os.X_OK):
        raise Denied(
            "the server of this machine accepts only its owner and users who have logged in",
            hint="use sudo; `sudo decube access tokens create NAME` prints a command to log in",
        )
    if (directory / OWNER_SOCKET).exists() and (directory / "node.json").exists():
        return None  # its operator has turned both settings off
    raise Unavailable(
        "the server of this machine is not ready",
        hint="`systemctl status decube` and `decube doctor` say why; --address selects another",
    )


def local_data_directory() -> Path:
    """Return the data directory in which commands look for the server of this machine."""
    return expand_home(Path(os.environ.get("DECUBE_NODE_DATA_DIR") or _SYSTEM_DATA))


def read_secured_server(directory: Path) -> SecuredServer | None:
    """Return the server that runs on a data directory, if it is secured and this user owns it."""
    try:
        published = json.loads((directory / "node.json").read_bytes())
    except OSError, ValueError:
        return None
    if not published.get("is_secured"):
        return None
    files = map(Path, published["etcd_client_files"])
    tls = ClientTls(**dict(zip(("cacert", "cert", "key_file"), files, strict=False)))
    return SecuredServer(directory, published["rest_address"], tls)


def installed_settings() -> Path | None:
    """Return the configuration file of the server that is installed on this machine, if any."""
    is_server = _is_installed() and os.path.exists(_INSTALLED_SETTINGS)  # noqa: PTH110 - never raises
    return _INSTALLED_SETTINGS if is_server else None


def _is_installed() -> bool:
    return os.path.exists(_INSTALLATION_RECORD)  # noqa: PTH110 - never raises
