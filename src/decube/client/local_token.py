"""The token of a server on this machine, by which its owner is known without access control.

The server keeps it in a file that only its owner can read, and names that file to its clients. A
client sends the token only to a server that proves to know it:

    client                              server at 127.0.0.1:8080
      | GET /api/v1/local-access?nonce=N  |
      | <- file, HMAC(token, N, address)  |      address: where the server received this request
      | reads the file and compares       |

So another program on that port gets nothing: it cannot prove to know the contents of a file that it
names, and the proof of a server is useless at another address.
"""

from __future__ import annotations

import hmac
import os
import re
import stat
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.client.access import USER
from decube.kit.durable_files import replace_file
from decube.kit.errors import Unimplemented
from decube.kit.ids import RandomIds
from decube.kit.text_files import decode
from decube.kit.unix_sockets import OWNER_SOCKET
from decube.model.server_secrets import OWNER_TOKEN_FILE

if TYPE_CHECKING:
    from decube.client.rest import RestClient
    from decube.kit.ids import Ids

LOCAL_ACCESS: Final = "/api/v1/local-access"
FILE_NAME: Final = "local-token"

_TOKEN: Final = re.compile(r"[A-Za-z0-9_-]{43}")
_FILE_BYTES_MAX: Final = 256
_IDS: Final = RandomIds()


def proof_of(token: str, nonce: str, address: tuple[str, int]) -> str:
    """Return what proves to know a token, at one address."""
    host, port = address
    # A listener for IPv4 and IPv6 sees IPv4 addresses in this form.
    text = f"{nonce} {host.removeprefix('::ffff:')} {port}"
    return hmac.digest(token.encode(), text.encode(), "sha256").hex()


def read_token(file: Path) -> str:
    """Return the token in a file, "" if it cannot be read or contains something else."""
    if file.name not in (FILE_NAME, OWNER_TOKEN_FILE):
        return ""
    try:
        descriptor = os.open(file, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    except (OSError, ValueError):
        return ""
    try:
        is_file = stat.S_ISREG(os.fstat(descriptor).st_mode)
        text = decode(os.read(descriptor, _FILE_BYTES_MAX)).strip() if is_file else ""
    except ValueError:
        return ""
    finally:
        os.close(descriptor)
    return text if _TOKEN.fullmatch(text) else ""


def ensure_token(data_directory: Path, ids: Ids = _IDS) -> tuple[Path, str]:
    """Return a server's file and its token: a new one if others could read it. Raises `OSError`."""
    file = data_directory.absolute() / FILE_NAME
    token = read_token(file)
    if not token or file.stat().st_mode & (stat.S_IRWXG | stat.S_IRWXO):
        token = ids.token()
        replace_file(file, f"{token}\n".encode())
    return file, token


def local_token(client: RestClient, ids: Ids = _IDS) -> str:
    """Return the token of the server, "" if it needs none or this user cannot read its file.

    Raises what the request raises.
    """
    file = local_file(client, ids)
    return "" if file is None else read_token(file)


def local_file(client: RestClient, ids: Ids = _IDS) -> Path | None:
    """Return the file with the token of the server, None like `local_token`.

    It is in the data directory of the server.
    """
    nonce = ids.token()
    try:
        answer = client.call("GET", LOCAL_ACCESS, query={"nonce": nonce})
    except Unimplemented:
        return None  # an older server without jobs
    token = read_token(Path(answer["file"])) if answer["file"] else ""
    if not token or client.peer is None:
        return None
    is_proven = hmac.compare_digest(answer["proof"], proof_of(token, nonce, client.peer))
    return Path(answer["file"]) if is_proven else None


def as_owner(client: RestClient) -> RestClient:
    """Return a client of the server's socket for its owner, if that is this user; else `client`.

    A user whose token the server accepts stays that user.
    """
    from decube.client.rest import RestClient  # noqa: PLC0415 - servers import this module too

    if (file := local_file(client)) is None:
        return client
    if client.token and client.call("GET", USER)["method"] != "anonymous":
        return client
    return RestClient(f"unix:{file.with_name(OWNER_SOCKET)}", client.timeout_s)


def with_local_token(client: RestClient) -> RestClient:
    """Give a client the token of its server, if that is on this machine and needs it."""
    client.token = local_token(client) or client.token
    return client
