"""Creates the REST client of the `decube jobs` commands.

The address comes from `--address` or `DECUBE_ADDRESS`, or else from Octavius' client file. On the
server's machine its owner needs no token, but an explicit token always takes precedence.

Octavius' file is `octavius_client.yaml`. Environment variables of the same names override it:

    CP_HOST: localhost:8080
    EMAIL_ID: ada@example.com
    ACCESS_TOKEN: ...
    CONNECTION_TIMEOUT_SECS: 10

If the user has no such file, Octavius' fixed path below the working directory is read.
"""

import os
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, NamedTuple

from decube.cli.options import TIMEOUT_DEFAULT, Server
from decube.cli.terminal.errors import report
from decube.client.local_token import with_local_token
from decube.client.rest import DEFAULT_ADDRESS, RestClient
from decube.client.tokens import is_token_given, user_token_file, validate_token
from decube.kit.durations import Duration
from decube.kit.errors import Invalid

FILE_NAME: Final = "octavius_client.yaml"
OCTAVIUS_FILE: Final = Path("job_data_example/config") / FILE_NAME
_SECONDS_MAX: Final = 24 * 60 * 60


def job_client(server: Server, timeout_s: float = 0.0) -> RestClient:
    """Return a client for requests about jobs. Raises `Invalid`, and `Unavailable`."""
    token = ""
    if uses_octavius_settings(server) and (octavius := client_settings()):
        timeout = octavius.timeout if server.timeout is TIMEOUT_DEFAULT else server.timeout
        server, token = replace(server, address=octavius.address, timeout=timeout), octavius.token
    client = server.client(timeout_s)
    if token and not client.token:
        client.token = validate_token(token, TOKEN)
        return client
    return client if is_token_given(server.token_file) else with_local_token(client)


def uses_octavius_settings(server: Server) -> bool:
    """Return whether Octavius' file or variables name the server."""
    # Identity tells the default from an explicit address with the same value.
    return server.address is DEFAULT_ADDRESS and bool(
        user_config_file().exists() or _is_owned_by_user(OCTAVIUS_FILE) or os.environ.get(HOST)
    )


HOST, EMAIL, TOKEN, TIMEOUT = "CP_HOST", "EMAIL_ID", "ACCESS_TOKEN", "CONNECTION_TIMEOUT_SECS"


class OctaviusSettings(NamedTuple):
    """The client settings from Octavius' file and environment variables."""

    address: str
    token: str
    timeout: Duration


def user_config_file() -> Path:
    """Return the file that `decube jobs config` writes."""
    return user_token_file().with_name(FILE_NAME)


def client_settings() -> OctaviusSettings | None:
    """Return Octavius' client settings; None without a file or `CP_HOST`. Raises `Invalid`."""
    file = user_config_file()
    if not file.exists():
        file = OCTAVIUS_FILE
        if _is_owned_by_user(file):
            report(f"using {file}", "`decube jobs config` stores these settings for you")
        elif not os.environ.get(HOST):
            return None
    given = _read_settings(file) if file.exists() else {}
    values = {name: os.environ.get(name) or given.get(name) for name in (HOST, TOKEN, TIMEOUT)}
    if not values[HOST]:
        raise Invalid(f"mandatory config {HOST} is missing in {file}", field=HOST)
    return OctaviusSettings(
        str(values[HOST]), str(values[TOKEN] or "").strip(), parse_timeout(values[TIMEOUT])
    )


def _is_owned_by_user(file: Path) -> bool:
    """Return whether the current user owns a file. A foreign one could name any server."""
    if not hasattr(os, "geteuid"):  # Windows, where only the user's profile is private
        return file.is_file() and file.resolve().is_relative_to(Path.home().resolve())
    try:
        return file.stat().st_uid == os.geteuid()
    except OSError:
        return False


def _read_settings(file: Path) -> dict[str, Any]:
    from decube.cli.terminal.inputs import read_documents

    name, documents = read_documents(file)
    if len(documents) != 1 or not isinstance(documents[0], dict):
        raise Invalid(f"{name} has no settings: write {HOST}: localhost:8080", field="file")
    return {str(key).upper(): value for key, value in documents[0].items()}


def parse_timeout(value: object, name: str = TIMEOUT) -> Duration:
    """Parse a timeout in seconds, and lower it to a day. As in Octavius, 0 means the default."""
    text = str(value or 0).strip()
    if not text.isdecimal():
        message = f'{name} "{text}" is not a number of seconds from 0 to {_SECONDS_MAX}'
        raise Invalid(message, field=name)
    if float(text) > _SECONDS_MAX:
        report(f"warning: {name} {text} is lowered to a day, {_SECONDS_MAX} seconds")
        return Duration.of_seconds(_SECONDS_MAX)
    return Duration.of_seconds(int(text)) if int(text) else TIMEOUT_DEFAULT
