"""The local token, which authenticates the owner of a server while access control is off.

The server keeps it in a file that only its owner can read, and tells clients the path. A client
sends the token only after the server has proved that it knows the token:

    client                              server at 127.0.0.1:8080
      | GET /api/v1/local-access?nonce=N  |
      | <- file, HMAC(token, N, address)  |      address: where the server received this request
      | reads the file and compares       |

So an impostor on that port learns nothing: it cannot compute the proof for a file that it names,
and it cannot relay the proof of a real server, which is bound to that server's address.
"""

from __future__ import annotations

import hmac
import os
import re
import stat
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.client.routes import USER
from decube.kit.errors import Unimplemented
from decube.kit.files import replace_file
from decube.kit.ids import Ids, RandomIds
from decube.kit.net.unix_sockets import OWNER_SOCKET
from decube.kit.text import decode
from decube.model.reserved_keys import OWNER_TOKEN_FILE

if TYPE_CHECKING:
    from decube.client.rest import RestClient

LOCAL_ACCESS: Final = "/api/v1/local-access"
FILE_NAME: Final = "local-token"

_TOKEN: Final = re.compile(r"[A-Za-z0-9_-]{43}")
_FILE_BYTES_MAX: Final = 256
_IDS: Final = RandomIds()


def proof_of(token: str, nonce: str, address: tuple[str, int]) -> str:
    """Return the HMAC with which a server at an address proves that it knows the token."""
    host, port = address
    # A dual-stack listener sees IPv4-mapped addresses.
    message = f"{nonce} {host.removeprefix('::ffff:')} {port}"
    return hmac.digest(token.encode(), message.encode(), "sha256").hex()


def read_token(file: Path) -> str:
    """Return the token in a file, "" if it cannot be read or contains something else."""
    if file.name not in (FILE_NAME, OWNER_TOKEN_FILE):
        return ""
    if not hasattr(os, "O_NOFOLLOW"):
        return ""  # no server runs on Windows
    try:
        descriptor = os.open(file, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    except OSError, ValueError:
        return ""
    try:
        is_file = stat.S_ISREG(os.fstat(descriptor).st_mode)
        content = decode(os.read(descriptor, _FILE_BYTES_MAX)).strip() if is_file else ""
    except ValueError:
        return ""
    finally:
        os.close(descriptor)
    return content if _TOKEN.fullmatch(content) else ""


def ensure_token(data_directory: Path, ids: Ids = _IDS) -> tuple[Path, str]:
    """Return the token file and token, replacing a missing or exposed one. Raises `OSError`."""
    file = data_directory.absolute() / FILE_NAME
    token = read_token(file)
    if not token or file.stat().st_mode & (stat.S_IRWXG | stat.S_IRWXO):
        token = ids.token()
        replace_file(file, f"{token}\n".encode())
    return file, token


def local_token(client: RestClient, ids: Ids = _IDS) -> str:
    """Return the local token, or "" if the server needs none or this user cannot read it.

    Raises `DecubeError`.
    """
    file = local_token_file(client, ids)
    return "" if file is None else read_token(file)


def local_token_file(client: RestClient, ids: Ids = _IDS) -> Path | None:
    """Return the token file in the server's data directory, or None if the proof fails."""
    nonce = ids.token()
    try:
        response = client.call("GET", LOCAL_ACCESS, query={"nonce": nonce})
    except Unimplemented:
        return None  # another program on that port
    token = read_token(Path(response["file"])) if response["file"] else ""
    if not token or client.peer is None:
        return None
    is_proven = hmac.compare_digest(response["proof"], proof_of(token, nonce, client.peer))
    return Path(response["file"]) if is_proven else None


def as_owner(client: RestClient) -> RestClient:
    """Switch to the server's Unix socket if this user owns the server; otherwise return `client`.

    A client that is already authenticated by a token keeps its identity.
    """
    from decube.client.rest import RestClient  # noqa: PLC0415 - servers import this module too

    if (file := local_token_file(client)) is None:
        return client
    if client.token and client.call("GET", USER)["method"] != "anonymous":
        return client
    return RestClient(f"unix:{file.with_name(OWNER_SOCKET)}", client.timeout_s)


def with_local_token(client: RestClient) -> RestClient:
    """Set a client's token to the local token, if its server runs on this machine and needs it."""
    client.token = local_token(client) or client.token
    return client
