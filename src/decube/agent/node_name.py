"""Determines the node's name, and stores it, so that it outlasts a change of the host name."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.kubeconfig import read_client_certificate
from decube.kit.crypto.summary import summarize_certificate
from decube.kit.errors import Conflict, Invalid
from decube.kit.files import replace_file
from decube.kit.process.directory_lock import unwritable_directory_error
from decube.kube.node_users import NODE_USER_PREFIX, default_node_name

if TYPE_CHECKING:
    from pathlib import Path

NODE_NAME_FILE: Final = "node-name"
"""The name of the file in the agent's data directory."""


def determine_node_name(kubeconfig: Path, data_directory: Path) -> str:
    """Return the node name from the client certificate, else the saved name, else the hostname."""
    return (
        _node_name_from_certificate(kubeconfig)
        or _read_saved_node_name(data_directory)
        or default_node_name()
    )


def verify_certificate_matches_node(kubeconfig: Path, name: str) -> None:
    """Raise `Conflict` if a kubeconfig has the certificate of another node."""
    if (certified := _node_name_from_certificate(kubeconfig)) and certified != name:
        raise Conflict(
            f'this machine has joined as node "{certified}", not as "{name}"',
            hint="leave out --name; to rename the node, run `decube agent reset` and join again",
        )


def save_node_name(data_directory: Path, name: str) -> None:
    """Store the name for the next start. Raises `StartFailure`."""
    if _read_saved_node_name(data_directory) != name:
        try:
            replace_file(data_directory / NODE_NAME_FILE, f"{name}\n".encode())
        except OSError as error:
            raise unwritable_directory_error(data_directory, error) from error


def _read_saved_node_name(data_directory: Path) -> str:
    try:
        return (data_directory / NODE_NAME_FILE).read_text().strip()
    except OSError, ValueError:
        return ""


def _node_name_from_certificate(kubeconfig: Path) -> str:
    """Return the node that a kubeconfig's certificate is for, "" for other credentials."""
    try:
        user = summarize_certificate(read_client_certificate(kubeconfig)[0]).common_name
    except Invalid, ValueError:  # Loading the kubeconfig reports it.
        return ""
    return user.removeprefix(NODE_USER_PREFIX) if user.startswith(NODE_USER_PREFIX) else ""
