"""Finds and stores the bearer tokens of a CLI user.

A token comes from `--token-file`, from `DECUBE_TOKEN`, or from the private file in which
`decube login` keeps one token per server. Without an explicit token, the owner of a local server
falls back to the local token in its data directory.
"""

from __future__ import annotations

import json
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid, system_reason
from decube.kit.text import expand_home, read_text

if TYPE_CHECKING:
    from decube.client.rest import RestClient

TOKEN_VARIABLE: Final = "DECUBE_TOKEN"  # noqa: S105 - a name, not a secret


def with_token(client: RestClient, token_file: Path | None = None, login: str = "") -> RestClient:
    """Set a client's bearer token from a file, the environment or a login. Raises `Invalid`.

    `login` is the address by which the token was saved, if that is not the client's.
    """
    client.is_token_given = is_token_given(token_file)
    if token_file is not None:
        try:
            token = read_text(expand_home(token_file))
        except (OSError, ValueError) as error:
            reason = system_reason(error) if isinstance(error, OSError) else "it is not text"
            raise Invalid(f"cannot read {token_file}: {reason}", field="token_file") from error
        client.token = validate_token(token, f"the file {token_file}")
    elif given := os.environ.get(TOKEN_VARIABLE):
        client.token = validate_token(given, TOKEN_VARIABLE)
    else:
        client.token = read_tokens().get(login or client.address, "")
        client.find_local_token = _read_local_token
    return client


def _read_local_token(client: RestClient) -> str:
    # Most commands never need these modules.
    from decube.client.local_token import local_token  # noqa: PLC0415

    return local_token(client)


def is_token_given(token_file: Path | None = None) -> bool:
    """Return whether the user gave a token explicitly, not by an earlier `decube login`."""
    return token_file is not None or bool(os.environ.get(TOKEN_VARIABLE))


def validate_token(text: str, source: str) -> str:
    """Strip and validate a token. `source` names its origin in errors. Raises `Invalid`."""
    token = text.strip()
    if not token or not token.isascii() or not token.isprintable() or " " in token:
        raise Invalid(f"{source} has no token, or more than one", field="token")
    return token


def save_token(address: str, token: str) -> Path:
    """Save the token for a server, and return the path of the token file."""
    _remove_kubeconfig(address)
    return _write_tokens({**read_tokens(), address: token})


def delete_token(address: str) -> bool:
    """Delete the token and kubeconfig for a server, and return whether a token was saved."""
    tokens = read_tokens()
    _remove_kubeconfig(address)
    if address not in tokens:
        return False
    del tokens[address]
    _write_tokens(tokens)
    return True


def user_token_file() -> Path:
    """Return the path of the user's token file, `~/.config/decube/tokens.json` by default."""
    configured = os.environ.get("XDG_CONFIG_HOME", "")
    # The XDG specification requires that relative paths are ignored.
    home = Path(configured) if Path(configured).is_absolute() else expand_home(Path("~/.config"))
    return home / "decube" / "tokens.json"


def user_kubeconfig_file(address: str) -> Path:
    """Return the path at which `decube kubeconfig` saves the user's kubeconfig for a server."""
    name = re.sub(r"[^A-Za-z0-9.-]+", "_", address)
    return user_token_file().with_name("kubeconfigs") / name


def _remove_kubeconfig(address: str) -> None:
    """Delete the kubeconfig of a previous login, so that kubectl stops using that identity."""
    with suppress(OSError):
        user_kubeconfig_file(address).unlink()


def read_tokens() -> dict[str, str]:
    """Return the saved tokens by address. Raises `Invalid`."""
    file = user_token_file()
    try:
        tokens = json.loads(read_text(file))
    except FileNotFoundError, NotADirectoryError:
        return {}
    except (OSError, ValueError) as error:
        reason = system_reason(error) if isinstance(error, OSError) else "it is not JSON"
        raise Invalid(
            f"cannot read {file}: {reason}", hint="delete it, and `decube login` again"
        ) from error
    return tokens if isinstance(tokens, dict) else {}


def _write_tokens(tokens: dict[str, str]) -> Path:
    """Replace the token file atomically, with permissions only for the user."""
    from decube.kit.files import write_private_file  # noqa: PLC0415 - most commands only read

    file = user_token_file()
    write_private_file(file, json.dumps(tokens, indent=2).encode())
    return file
