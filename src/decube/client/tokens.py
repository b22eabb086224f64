"""The token that a user presents to a server.

It comes from a file, from `DECUBE_TOKEN`, or from the file in which `decube login` keeps one token
for each address. Only the user can read that file. Unless the user chose a token, the owner of a
server on this machine is known by the one in its data directory.
"""

from __future__ import annotations

import json
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid, system_reason
from decube.kit.text_files import read_text

if TYPE_CHECKING:
    from decube.client.rest import RestClient

VARIABLE: Final = "DECUBE_TOKEN"


def with_token(client: RestClient, token_file: Path | None = None) -> RestClient:
    """Give a client its token, if there is one. Raises `Invalid`."""
    client.is_token_given = is_given(token_file)
    if token_file is not None:
        try:
            token = read_text(token_file.expanduser())
        except (OSError, ValueError) as error:
            reason = system_reason(error) if isinstance(error, OSError) else "it is not text"
            raise Invalid(f"cannot read {token_file}: {reason}", field="token_file") from error
        client.token = checked(token, f"the file {token_file}")
    elif given := os.environ.get(VARIABLE):
        client.token = checked(given, VARIABLE)
    else:
        client.token = _stored().get(client.address, "")
        client.find_local_token = _local_token
    return client


def _local_token(client: RestClient) -> str:
    # Most commands never need these modules.
    from decube.client.local_token import local_token  # noqa: PLC0415

    return local_token(client)


def is_given(token_file: Path | None = None) -> bool:
    """Return whether the user gave a token explicitly, not by an earlier `decube login`."""
    return token_file is not None or bool(os.environ.get(VARIABLE))


def checked(text: str, source: str) -> str:
    """Return a token without white space around it. Raises `Invalid`."""
    token = text.strip()
    if not token or not token.isascii() or not token.isprintable() or " " in token:
        raise Invalid(f"{source} has no token, or more than one", field="token")
    return token


def store(address: str, token: str) -> Path:
    """Keep the token for a server; return the file."""
    _remove_kubeconfig(address)
    return _write({**_stored(), address: token})


def forget(address: str) -> bool:
    """Delete the token for a server, and its kubeconfig; return whether there was one."""
    tokens = _stored()
    _remove_kubeconfig(address)
    if address not in tokens:
        return False
    del tokens[address]
    _write(tokens)
    return True


def file_of_user() -> Path:
    """Return the file with the user's tokens."""
    configured = os.environ.get("XDG_CONFIG_HOME", "")
    # The specification requires that relative paths are ignored.
    home = Path(configured) if Path(configured).is_absolute() else Path("~/.config").expanduser()
    return home / "decube" / "tokens.json"


def kubeconfig_of_user(address: str) -> Path:
    """Return the file in which `decube kubeconfig` keeps the user's access to a server."""
    name = re.sub(r"[^A-Za-z0-9.-]+", "_", address)
    return file_of_user().with_name("kubeconfigs") / name


def _remove_kubeconfig(address: str) -> None:
    """Remove the copy of an earlier login, so that kubectl does not continue as that user."""
    with suppress(OSError):
        kubeconfig_of_user(address).unlink()


def _stored() -> dict[str, str]:
    file = file_of_user()
    try:
        tokens = json.loads(read_text(file))
    except (FileNotFoundError, NotADirectoryError):
        return {}
    except (OSError, ValueError) as error:
        reason = system_reason(error) if isinstance(error, OSError) else "it is not JSON"
        raise Invalid(
            f"cannot read {file}: {reason}", hint="delete it, and `decube login` again"
        ) from error
    return tokens if isinstance(tokens, dict) else {}


def _write(tokens: dict[str, str]) -> Path:
    """Replace the file in one step, so that it is never incomplete or readable for others."""
    file = file_of_user()
    partial = file.with_suffix(f".{os.getpid()}")
    try:
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        descriptor = os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        with os.fdopen(descriptor, "w", encoding="utf-8") as opened:
            json.dump(tokens, opened, indent=2)
        partial.replace(file)
    except OSError as error:
        raise Invalid(f"cannot write {file}: {system_reason(error)}") from error
    return file
