"""Writes the configuration file of kubectl."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING

import msgspec

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kit.certificate_authority import Issued


def kubeconfig(address: str, authority: bytes, client: Issued, *, user: str) -> bytes:
    """Return the file for a client certificate. `address` is a host and a port."""
    cluster = {"server": f"https://{address}", "certificate-authority-data": embedded(authority)}
    credentials = {
        "client-certificate-data": embedded(client.certificate),
        "client-key-data": embedded(client.private_key),
    }
    return kubeconfig_of(cluster, credentials, user=user)


def embedded(pem: bytes) -> str:
    """Return a certificate or key as the value of a field that ends with `-data`."""
    return base64.b64encode(pem).decode()


def kubeconfig_of(
    cluster: Mapping[str, str], credentials: Mapping[str, str], *, user: str
) -> bytes:
    """Return a file with one cluster and one user."""
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "decube", "cluster": cluster}],
        "users": [{"name": user, "user": credentials}],
        "contexts": [{"name": "decube", "context": {"cluster": "decube", "user": user}}],
        "current-context": "decube",
    }
    # JSON is YAML too.
    return msgspec.json.format(msgspec.json.encode(config), indent=2) + b"\n"
