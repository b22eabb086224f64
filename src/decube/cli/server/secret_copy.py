"""The user's copy of the cluster secret: writes it, also from another machine than a server."""

import os
import stat
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from decube.client.routes import CLUSTER_SECRET
from decube.kit.errors import Denied, Invalid, system_reason

if TYPE_CHECKING:
    from decube.client.rest import RestClient
    from decube.config.secret_file import SecretLines


def write_copy(file: Path, listed: SecretLines) -> SecretLines:
    """Add secrets to a private file, and return all that it has. Raises `Invalid` and `Denied`."""
    from decube.keyring.sources import read_secret_lines, write_secrets

    try:
        owner = _user_of_sudo()
        if os.path.lexists(file):
            if not stat.S_ISREG((status := file.lstat()).st_mode):
                raise Invalid(
                    f"{file} is not a regular file",
                    hint="`decube cluster-secret show --all` prints the secrets",
                )
            owner = (status.st_uid, status.st_gid) if _is_root() else None
            if status.st_size:
                if not (kept := read_secret_lines(file)).confirmed:
                    raise Invalid(f"{file} exists and has no secret", hint="choose another file")
                listed = listed.followed_by(kept)
        write_secrets(file, listed, owner=owner)
    except OSError as error:
        raise Denied(f"cannot write {file}: {system_reason(error)}") from error
    return listed


def save_from_server(client: RestClient, file: Path) -> Sequence[str]:
    """Save the secrets of a running server, tell it so, and return their ids."""
    from decube.config.secret_file import SecretLines

    require_private_connection(client, "the cluster secret")
    exported = client.call("POST", f"{CLUSTER_SECRET}/export")
    write_copy(file, SecretLines(tuple(exported["secrets"])))
    ids: list[str] = exported["ids"]
    client.call("PUT", f"{CLUSTER_SECRET}/saved", body={"id": ids[0]})
    return ids


def is_on_this_machine(client: RestClient) -> bool:
    """Return whether a client calls a socket or a loopback address."""
    from ipaddress import ip_address
    from urllib.parse import urlsplit

    host = urlsplit(client.address).hostname or ""
    try:
        return (
            client.address.startswith("unix:")
            or host == "localhost"
            or ip_address(host).is_loopback
        )
    except ValueError:
        return False


def require_private_connection(client: RestClient, subject: str) -> None:
    """Raise `Invalid` if a secret would cross a network without TLS."""
    if not client.address.startswith("https://") and not is_on_this_machine(client):
        raise Invalid(
            f"{subject} would be sent to or from {client.address} without encryption",
            hint="run this on the server, or use its https:// address; see `decube manual tls`",
        )


def _is_root() -> bool:
    return hasattr(os, "geteuid") and os.geteuid() == 0


def _user_of_sudo() -> tuple[int, int] | None:
    """Return the user and group that ran `sudo`, who must be able to take the copy away."""
    user, group = os.environ.get("SUDO_UID", ""), os.environ.get("SUDO_GID", "")
    is_sudo = _is_root() and user.isdecimal() and group.isdecimal()
    return (int(user), int(group)) if is_sudo else None
