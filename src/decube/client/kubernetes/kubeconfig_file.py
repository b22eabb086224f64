"""Generates kubeconfig files."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING

import msgspec

if TYPE_CHECKING:
    from collections.abc import Mapping


def kubeconfig(address: str, ca: bytes, client: tuple[bytes, bytes], *, user: str) -> bytes:
    """Return a kubeconfig that uses a client's certificate and key. `address` is `host:port`."""
    certificate, private_key = client
    cluster = {"server": f"https://{address}", "certificate-authority-data": encode_pem_data(ca)}
    credentials = {
        "client-certificate-data": encode_pem_data(certificate),
        "client-key-data": encode_pem_data(private_key),
    }
    return kubeconfig_of(cluster, credentials, user=user)


def encode_pem_data(pem: bytes) -> str:
    """Encode a certificate or key for a kubeconfig field such as `client-key-data`."""
    return base64.b64encode(pem).decode()


def kubeconfig_of(
    cluster: Mapping[str, str], credentials: Mapping[str, str], *, user: str, namespace: str = ""
) -> bytes:
    """Return a kubeconfig with one cluster, one user and one context."""
    return encode_kubeconfig({"decube": cluster}, {user: credentials}, {"decube": user}, namespace)


def encode_kubeconfig(
    clusters: Mapping[str, object],
    users: Mapping[str, object],
    contexts: Mapping[str, str],
    namespace: str = "",
) -> bytes:
    """Return a kubeconfig. `contexts` has the user for each cluster; `decube` is current."""
    default = {"namespace": namespace} if namespace else {}
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": name, "cluster": fields} for name, fields in clusters.items()],
        "users": [{"name": name, "user": fields} for name, fields in users.items()],
        "contexts": [
            {"name": name, "context": {"cluster": name, "user": user, **default}}
            for name, user in contexts.items()
        ],
        "current-context": "decube",
    }
    # JSON is YAML too.
    return msgspec.json.format(msgspec.json.encode(config), indent=2) + b"\n"
