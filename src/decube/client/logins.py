"""Remembers the clusters that a user has logged in to with the fingerprint of their CA.

    ~/.config/decube/logins.json        the servers of each cluster, and the current cluster
    ~/.config/decube/authorities/NAME   the CA of each cluster

A login is named by the address with which it was made. `client.tokens` has its token by that name.
"""

from __future__ import annotations

import json
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from decube.client.rest import RestClient
from decube.client.tls import ClientTls
from decube.client.tokens import user_kubeconfig_file, user_token_file
from decube.kit.errors import DecubeError, Invalid, Unavailable, system_reason
from decube.kit.text import read_text

if TYPE_CHECKING:
    from pathlib import Path


class Login(NamedTuple):
    """The name of a login, and the URLs of its servers with the last working one first."""

    address: str
    servers: tuple[str, ...]

    @property
    def ca_file(self) -> Path:
        """The file with the pinned CA."""
        name = user_kubeconfig_file(self.address).name
        return user_token_file().with_name("authorities") / name


def find_login(address: str | None) -> Login | None:
    """Return the login that has a server, or the current one for None. Raises `Invalid`."""
    stored = _read_logins()
    logins = {name: Login(name, tuple(urls)) for name, urls in stored["servers"].items()}
    if address is None:
        return logins.get(stored["current"])
    first = address.partition(",")[0].strip().rstrip("/")
    url = first if "://" in first else f"https://{first}"
    return logins.get(url) or next(
        (login for login in logins.values() if url in login.servers), None
    )


def save_login(login: Login, ca_pem: str) -> None:
    """Store a login with its CA, and make it the current one. Raises `Invalid`."""
    from decube.kit.files import write_private_file  # noqa: PLC0415 - most commands only read

    write_private_file(login.ca_file, ca_pem.encode())
    servers = {**_read_logins()["servers"], login.address: login.servers}
    _write_logins({"current": login.address, "servers": servers})


def delete_login(login: Login) -> None:
    """Forget a login and its CA. Raises `Invalid`."""
    stored = _read_logins()
    stored["servers"].pop(login.address, None)
    _write_logins(stored)
    with suppress(OSError):
        login.ca_file.unlink()


def refresh_login(login: Login, client: RestClient, *, uses_its_ca: bool = True) -> None:
    """Select a working server for a command, and remember the servers and CAs for the next one."""
    from decube.client import servers  # noqa: PLC0415 - only with a login

    try:
        details = servers.select_available_server(client)
    except Unavailable as error:
        hint = "if the cluster has other servers now, `decube login --address URL` adds one"
        own = error.details.get("hint")
        error.details = {**error.details, "hint": f"{own}; {hint}" if own else hint}
        raise
    with suppress(Invalid, OSError):
        known = read_text(login.ca_file)
        if uses_its_ca and (followed := servers.follow_rotation(known, details)) != known:
            from decube.kit.files import write_private_file  # noqa: PLC0415 - rare

            write_private_file(login.ca_file, followed.encode())
    if client.urls != login.servers:
        with suppress(Invalid):  # commands also work with a read-only home directory
            stored = _read_logins()
            stored["servers"][login.address] = client.urls
            _write_logins(stored)


def add_server(login: Login, url: str, timeout_s: float) -> bool:
    """Add a server to a login if the login's CA has signed its certificate, and return whether."""
    from decube.client import servers  # noqa: PLC0415 - only with a login

    client = RestClient(url, timeout_s, ClientTls(cacert=login.ca_file))
    if not client.urls[0].startswith("https://"):
        return False
    try:
        servers.select_available_server(client)
    except DecubeError:
        return False
    stored = _read_logins()
    stored["servers"][login.address] = list(dict.fromkeys((*client.urls, *login.servers)))
    _write_logins(stored)
    return True


def _logins_file() -> Path:
    return user_token_file().with_name("logins.json")


def _read_logins() -> dict[str, Any]:
    file, hint = _logins_file(), "delete it, and `decube login` again"
    try:
        stored = json.loads(read_text(file))
        servers = {name: list(map(str, urls)) for name, urls in stored["servers"].items() if urls}
        return {"current": str(stored["current"]), "servers": servers}
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return {"current": "", "servers": {}}
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}", hint=hint) from error
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        raise Invalid(f"{file} is damaged", hint=hint) from error


def _write_logins(stored: dict[str, Any]) -> None:
    from decube.kit.files import write_private_file  # noqa: PLC0415 - most commands only read

    write_private_file(_logins_file(), json.dumps(stored, indent=2).encode() + b"\n")
