"""Learns the servers of a store from one of them, and verifies its CA by a fingerprint.

Servers list only the living ones. So a client also keeps those that it knew before, up to a limit:
after a power cut, the first server that is back lists only itself.
"""

from __future__ import annotations

import base64
import re
import ssl
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from decube.client.rest import RestClient
from decube.client.routes import KUBERNETES
from decube.client.tls import insecure_tls_context
from decube.kit.errors import Denied, Invalid, Unimplemented
from decube.kit.net.addresses import Address

if TYPE_CHECKING:
    from collections.abc import Mapping

_SERVERS_MAX: Final = 7
_CERTIFICATE: Final = re.compile("-----BEGIN CERTIFICATE-----([^-]+)-----END CERTIFICATE-----")
_FINGERPRINT: Final = re.compile(r"[0-9a-f]{64}")


def read_connection_details(client: RestClient) -> dict[str, Any]:
    """Return a server's CA and addresses. Raises `Unimplemented` if it has no orchestrator."""
    token, client.token = client.token, ""  # the route is public, but would reject an old token
    try:
        details: dict[str, Any] = client.call("GET", KUBERNETES)
    finally:
        client.token = token
    return details


def listed_urls(details: Mapping[str, Any]) -> list[str]:
    """Return the REST addresses in connection details, that of the responding server first."""
    return [server["address"] for server in details.get("servers", ()) if server["address"]]


def is_loopback_url(url: str) -> bool:
    """Return whether a URL or `host:port` leads to the machine on which it is used."""
    host = urlsplit(url if "://" in url else f"//{url}").hostname
    return host is None or Address(host, 0).is_loopback


def add_listed_servers(client: RestClient, details: Mapping[str, Any]) -> None:
    """Let a client fail over to the servers that its current server lists."""
    known, listed = client.urls, listed_urls(details)
    if len(listed) <= 1 or client.destination.base:
        return  # behind a proxy with a path, the servers' own addresses would not work
    scheme = known[0].partition("://")[0]
    # Through a tunnel, a loopback address of the servers belongs to another program here.
    usable = [
        url
        for url in listed
        if url.startswith(f"{scheme}://") and (known[0] in listed or not is_loopback_url(url))
    ]
    client.use_servers(list(dict.fromkeys((known[0], *usable, *known)))[:_SERVERS_MAX])


def select_available_server(client: RestClient) -> dict[str, Any]:
    """Make a client prefer a server whose store works, and learn the others from it.

    A server without a majority accepts connections, but a write that fails there cannot be
    repeated safely. Returns the last connection details. Raises `Unavailable` if no server can be
    reached.
    """
    details: dict[str, Any] = {}
    for _ in client.urls:
        try:
            details = read_connection_details(client)
        except Unimplemented:
            break
        add_listed_servers(client, details)
        if details.get("is_available", True):
            break
        client.skip_current_server()
    return details


def ca_fingerprint(ca_pem: str | bytes) -> str:
    """Return the SHA-256 of exactly one certificate in PEM, "" for anything else."""
    import hashlib  # noqa: PLC0415 - most commands only read the connection details

    text = ca_pem if isinstance(ca_pem, str) else ca_pem.decode(errors="replace")
    # `ssl.PEM_cert_to_DER_cert` ignores a second certificate, which TLS would then trust too.
    if not (block := _CERTIFICATE.fullmatch(text.strip())):
        return ""
    try:
        certificate = base64.b64decode("".join(block[1].split()), validate=True)
    except ValueError:
        return ""
    return hashlib.sha256(certificate).hexdigest()


def split_cas(pem: str | bytes) -> dict[str, str]:
    """Return the certificates of a bundle in PEM, by their fingerprints."""
    text = pem if isinstance(pem, str) else pem.decode(errors="replace")
    return {ca_fingerprint(block[0]): f"{block[0]}\n" for block in _CERTIFICATE.finditer(text)}


def share_a_ca(first: str | bytes, second: str | bytes) -> bool:
    """Return whether two bundles are of the same cluster. During a rotation they can differ."""
    return first == second or not split_cas(first).keys().isdisjoint(split_cas(second))


def trusted_cas(details: Mapping[str, Any]) -> str:
    """Return the CAs that the clients of a server must trust, in PEM."""
    return str(details.get("trusted_authorities") or details["certificate_authority"])


def follow_rotation(trusted_pem: str, details: Mapping[str, Any]) -> str:
    """Return a client's CAs with the cluster's new one, and without those that it has replaced.

    `details` must come from a connection that was verified with `trusted_pem`. A bundle without a
    CA of the cluster stays as it is, and so do other CAs in one.
    """
    offered, replaced = (
        details.get("trusted_authorities", ""),
        details.get("replaced_authorities", ()),
    )
    if offered in ("", trusted_pem) or not share_a_ca(trusted_pem, offered):
        return trusted_pem
    known = split_cas(trusted_pem)
    merged = {key: pem for key, pem in (known | split_cas(offered)).items() if key not in replaced}
    return trusted_pem if merged.keys() == known.keys() else "".join(merged.values())


def parse_fingerprint(text: str) -> str:
    """Normalize a fingerprint, also in OpenSSL's notation with colons. Raises `Invalid`."""
    fingerprint = text.strip().lower().removeprefix("sha256:").replace(":", "")
    if not _FINGERPRINT.fullmatch(fingerprint):
        raise Invalid(
            "--ca-fingerprint is not a SHA-256 with 64 hexadecimal digits",
            field="ca_fingerprint",
            hint="use the whole command that `decube access tokens create` has printed",
        )
    return fingerprint


def fetch_pinned_ca(address: str, fingerprint: str, timeout_s: float) -> str:
    """Download the CA that has a fingerprint, in PEM. Raises `Denied` and `Unavailable`."""
    # The connection is not verified, and carries no credentials: the fingerprint is the proof.
    client = RestClient(address, timeout_s, insecure_tls_context())
    try:
        details = read_connection_details(client)
        ca_pem = str(details["certificate_authority"])
        if fingerprint in details.get("replaced_authorities", ()):
            raise Denied(
                f"{client.urls[0]} has replaced the CA with this fingerprint",
                hint="`decube keyring status -o json` shows the new one as the id of `ca`",
            )
    except Unimplemented, LookupError, TypeError:
        ca_pem = ""
    if ca_fingerprint(ca_pem) != fingerprint:
        raise Denied(
            f"{client.urls[0]} does not have the CA with this fingerprint",
            hint="check the address; `decube access tokens create` prints the whole command",
        )
    # Encoded again, so that no second certificate can hide behind the verified one.
    return ssl.DER_cert_to_PEM_cert(ssl.PEM_cert_to_DER_cert(ca_pem))
