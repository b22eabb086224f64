"""TLS bootstrapping: joins a cluster with a token, and obtains the node's client certificates."""

from __future__ import annotations

import asyncio
import ssl
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.client.join import (
    KUBERNETES_PORT,
    connect_with_token,
    fetch_trusted_cas,
    parse_server_address,
    pinned_fingerprint,
)
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import ClientConfig, read_client_certificate, read_cluster
from decube.client.kubernetes.kubeconfig_file import kubeconfig
from decube.client.servers import split_cas
from decube.kit.crypto.signing_request import create_signing_request
from decube.kit.crypto.summary import summarize_certificate
from decube.kit.errors import Conflict, Invalid
from decube.kit.files import write_private_file
from decube.kit.net.addresses import Address
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from datetime import datetime
    from pathlib import Path

    from decube.client.destination import Destination
    from decube.model.joining import TrustedCas

_CERTIFICATES_PATH: Final = "/decube/v1/node-certificates"
REJOIN_HINT: Final = (
    "create a token with `decube nodes token create`, and start the agent with it: "
    "the node keeps its pods and volumes"
)


class _ClientCredentials(NamedTuple):
    """The node's certificate and private key, both in PEM."""

    certificate: bytes
    private_key: bytes


class _NodeKubeconfig(NamedTuple):
    """The server URL, CA and client credentials in the kubeconfig of a joined node."""

    server: str
    ca: bytes
    client: _ClientCredentials


async def join_cluster(server: str, token: str, name: str, file: Path, now: datetime) -> None:
    """Write a kubeconfig with a client certificate for the node. Raises `DecubeError`.

    Does nothing if `file` has a valid certificate, even if the join token has expired.
    """
    fingerprint = pinned_fingerprint(token)
    existing = _read_kubeconfig(file) if await asyncio.to_thread(path_exists, file) else None
    known = {*split_cas(existing.ca), *_read_earlier_cas(file)} if existing else set()
    previous = existing.client if existing and fingerprint in known else None
    if previous and _is_client_certificate_valid(previous, now):
        return
    server = server or (existing.server if existing else "")
    if not server:
        raise Invalid("--token needs the server: add --server HOST:6443", field="server")
    destination = parse_server_address(server)
    if existing and not previous:
        # A node that has missed a rotation of the CA proves with its old key which one it is.
        cas = await fetch_trusted_cas(destination, token)
        previous = existing.client if cas and known.intersection(cas.fingerprints) else None
    if (
        existing
        and not previous
        and existing.server != f"https://{_format_host_and_port(destination)}"
    ):
        raise Conflict(
            f"this machine is a node of another cluster, at {existing.server}",
            hint="leave out --token, or leave that cluster with `decube agent reset`",
        )
    config, ca = await connect_with_token(destination, token)
    await _request_and_save_certificate(config, ca, name, file, previous)


def has_kubeconfig_server_address(server: str, file: Path) -> bool:
    """Return whether the node's kubeconfig has this API server address. Raises `Invalid`."""
    address = _format_host_and_port(parse_server_address(server))
    return _read_kubeconfig(file).server == f"https://{address}"


def set_kubeconfig_server_address(server: str, name: str, file: Path) -> None:
    """Replace the API server address in the node's kubeconfig, but not the CA. Raises `Invalid`."""
    if not has_kubeconfig_server_address(server, file):
        address = _format_host_and_port(parse_server_address(server))
        _save_node_kubeconfig(file, _read_kubeconfig(file)._replace(server=address), name)


async def renew_node_client_certificate(config: ClientConfig, name: str, file: Path) -> None:
    """Renew the node's client certificate in its kubeconfig. Raises `DecubeError`."""
    replaced = _read_kubeconfig(file)
    await _request_and_save_certificate(config, replaced.ca, name, file, None)
    _save_node_kubeconfig(previous_kubeconfig_path(file), replaced, name)


async def adopt_cas(config: ClientConfig, name: str, file: Path, cas: TrustedCas) -> None:
    """Save the CAs of a rotation's phase, and get a certificate of the new one. Repeatable."""
    # The agent's command line may still have the token with which it joined.
    write_private_file(_earlier_cas_path(file), "\n".join(cas.fingerprints).encode())
    saved = _read_kubeconfig(file)
    if is_issued_by(saved.client.certificate, cas.client_issuer):
        _save_node_kubeconfig(file, saved._replace(ca=cas.bundle.encode()), name)
    else:
        await _request_and_save_certificate(config, cas.bundle.encode(), name, file, None)


def is_issued_by(certificate: bytes, issuer: str) -> bool:
    """Return whether an own certificate names a CA. The agent does without `cryptography`."""
    return issuer.removeprefix("CN=").encode() in ssl.PEM_cert_to_DER_cert(certificate.decode())


def _earlier_cas_path(file: Path) -> Path:
    return file.with_name(f"{file.name}.authorities")


def _read_earlier_cas(file: Path) -> list[str]:
    try:
        return _earlier_cas_path(file).read_text().split()
    except OSError, ValueError:
        return []


def previous_kubeconfig_path(file: Path) -> Path:
    """Return the path of the backup kubeconfig, with the certificate before the last renewal."""
    return file.with_name(f"{file.name}.previous")


def roll_back_client_certificate(name: str, file: Path, now: datetime) -> bool:
    """Switch the node back to its previous certificate, if that is valid. Raises `Invalid`.

    A renewal while the cluster's clock was far ahead yields a certificate that is not valid yet.
    """
    previous_file = previous_kubeconfig_path(file)
    if not path_exists(previous_file):
        return False
    current, previous = _read_kubeconfig(file), _read_kubeconfig(previous_file)
    if previous.ca != current.ca or not _is_client_certificate_valid(previous.client, now):
        return False
    _save_node_kubeconfig(file, current._replace(client=previous.client), name)
    _save_node_kubeconfig(previous_file, current, name)
    return True


def _is_client_certificate_valid(client: _ClientCredentials, now: datetime) -> bool:
    return summarize_certificate(client.certificate).validity.is_valid(now)


def _save_node_kubeconfig(file: Path, config: _NodeKubeconfig, name: str) -> None:
    address = config.server.removeprefix("https://")
    write_private_file(file, kubeconfig(address, config.ca, config.client, user=name))


async def _request_and_save_certificate(
    config: ClientConfig, ca: bytes, name: str, file: Path, previous: _ClientCredentials | None
) -> None:
    """Request a client certificate and write the kubeconfig. A renewal reuses the old key."""
    key = await create_signing_request(previous.private_key.decode() if previous else "")
    body = {"node": name, "request": key.request}
    if previous:
        body["previous"] = previous.certificate.decode()
    api = KubernetesClient(config)
    try:
        response = await api.call("POST", _CERTIFICATES_PATH, body)
    finally:
        api.close()
    client = _ClientCredentials(response["certificate"].encode(), key.private_key.encode())
    write_private_file(
        file, kubeconfig(_format_host_and_port(config.destination), ca, client, user=name)
    )


def _format_host_and_port(destination: Destination) -> str:
    return str(Address(destination.host, destination.port or KUBERNETES_PORT))


def _read_kubeconfig(file: Path) -> _NodeKubeconfig:
    """Read a kubeconfig that `join_cluster` wrote. Raises `Invalid`."""
    try:
        client = _ClientCredentials(*read_client_certificate(file))
        summarize_certificate(client.certificate)
        return _NodeKubeconfig(*read_cluster(file), client)
    except (Invalid, ValueError) as error:
        raise Invalid(f"{file} is not the kubeconfig of a node: remove it to join again") from error
