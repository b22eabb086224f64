"""The clients with which a server calls its own API. Its kubeconfig is an administrator's."""

from __future__ import annotations

import secrets
from contextlib import closing
from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.impersonation import impersonation_headers
from decube.client.kubernetes.kubeconfig import load_client_config

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path

    from decube.client.kubernetes.kubeconfig import ClientConfig

OWN_CALL_HEADER: Final = "decube-own-call"
OWN_CALL_PROOF: Final = secrets.token_urlsafe(32)
"""Tells the calls of this process from those of a person with its kubeconfig and `--as`."""


def connect(kubeconfig: Path) -> closing[KubernetesClient]:
    """Return a client with the server's own permissions."""
    return closing(KubernetesClient(load_client_config(kubeconfig)))


def connect_as(
    kubeconfig: Path,
    user: str,
    groups: Iterable[str],
    extra: Iterable[tuple[str, Iterable[str]]] = (),
    new_client: Callable[[ClientConfig], KubernetesClient] = KubernetesClient,
) -> closing[KubernetesClient]:
    """Return a client that the API authorizes and audits as a user."""
    headers = (*impersonation_headers(user, groups, extra), (OWN_CALL_HEADER, OWN_CALL_PROOF))
    return closing(new_client(load_client_config(kubeconfig)._replace(headers=headers)))
