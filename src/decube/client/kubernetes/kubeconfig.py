"""Loads a kubeconfig like client-go's `clientcmd`: the server, its CA, and the user's credentials.

What applies depends on the purpose:

| purpose | proxy | credential plugins |
|---|---|---|
| `component`, such as an agent | none: its variables are for registries | rejected |
| `command` | `proxy-url`; for other clusters than DeCube's, tries the variables | as in kubectl |
| `executor` | `proxy-url`, the variables, or `ALL_PROXY` | as in kubectl, without a terminal |

DeCube's own plugin for failover is never run: its servers and credentials are used directly.
"""

from __future__ import annotations

import os
import ssl
from contextlib import suppress
from itertools import chain
from typing import TYPE_CHECKING, Literal, NamedTuple
from urllib.parse import urlsplit

import msgspec

from decube.client.destination import Destination, FailoverList, ServerAddress
from decube.client.kubernetes.credentials import BasicCredentials, TokenFile, validate_token
from decube.client.kubernetes.impersonation import impersonation_headers
from decube.client.kubernetes.kubeconfig_entries import Context, Entry, open_context
from decube.client.servers import share_a_ca
from decube.kit.crypto.pem import load_pem_pair
from decube.kit.crypto.trust import client_context
from decube.kit.errors import Invalid
from decube.kit.net.addresses import Address, parse_address
from decube.kit.net.proxies import parse_proxy, proxy_url_for, proxy_variable

if TYPE_CHECKING:
    from pathlib import Path

    from decube.client.kubernetes.credentials import CredentialSource

Purpose = Literal["component", "command", "executor"]


class ClientConfig(NamedTuple):
    """The server, bearer token and default namespace of a client, like `rest.Config`."""

    destination: Destination
    token: str
    namespace: str
    credentials: CredentialSource | None = None
    """Replaces `token`, which then is at most the one of the start."""
    headers: tuple[tuple[str, str], ...] = ()
    """For impersonation."""


class ClusterLocation(NamedTuple):
    """The URLs of a cluster's servers, and their CA in PEM."""

    urls: tuple[str, ...]
    ca: bytes


def load_client_config(
    files: Path | str, context: str = "", *, purpose: Purpose = "component"
) -> ClientConfig:
    """Load a context of a kubeconfig, by default the current one. Raises `Invalid`.

    A string lists files like `KUBECONFIG`, and the empty one means the pod's service account.
    """
    with open_context(files, context, last_entry_wins=purpose == "executor") as written:
        found, failover = _without_relay(written)
        if purpose == "executor":
            found = found._replace(user=found.user._replace(tries_working_directory=True))
        if purpose == "component":
            _reject_plugins(found.user)
        destination = _destination(found, purpose)._replace(failover=failover)
        if purpose != "component":
            destination = _with_proxy(destination, found, purpose)
        token, source = "", None
        if _may_send_credentials(destination):
            token, source = _credentials(found, destination.context, purpose)
        return ClientConfig(destination, token, found.namespace, source, _impersonation(found.user))


def read_client_certificate(file: Path) -> tuple[bytes, bytes]:
    """Return the current user's certificate and key, empty if there are none. Raises `Invalid`."""
    with open_context(file) as found:
        return _client_certificate(found.user)


def read_cluster(file: Path) -> tuple[str, bytes]:
    """Return the URL of the current cluster, and its CA in PEM. Raises `Invalid`."""
    with open_context(file) as found:
        return found.cluster.text("server"), found.cluster.pem("certificate-authority")


def locate_cluster(files: Path | str) -> ClusterLocation:
    """Return where the current context leads, without loading credentials. Raises `Invalid`."""
    with open_context(files) as written:
        found, failover = _without_relay(written)
        others = [f"https://{Address(*server)}" for server in failover.all()] if failover else []
        url = _server_url(found.cluster.text("server").strip()).rstrip("/")
        return ClusterLocation((url, *others), found.cluster.pem("certificate-authority"))


def has_ca(file: Path, ca: str) -> bool:
    """Return whether the current cluster of a kubeconfig has this CA, given in PEM."""
    try:
        return share_a_ca(read_cluster(file)[1], ca.encode())
    except Invalid:
        return False


def _without_relay(found: Context) -> tuple[Context, FailoverList | None]:
    """Replace DeCube's own plugin with its servers and credentials."""
    if not found.user.fields.get("exec"):
        return found, None
    from decube.client.kubernetes.failover import find_relay_config  # noqa: PLC0415 - slow

    if (relay := find_relay_config(found.user.fields)) is None:
        return found, None
    servers = [
        ServerAddress(server.host, server.port) for server in map(parse_address, relay.servers)
    ]
    cluster = {**found.cluster.fields, "server": f"https://{relay.servers[0]}"}
    user = {**found.user.fields, "exec": None, **relay.user_fields}
    direct = found._replace(
        cluster=found.cluster._replace(fields=cluster), user=found.user._replace(fields=user)
    )
    return direct, FailoverList(servers)


def _reject_plugins(user: Entry) -> None:
    for field in ("exec", "auth-provider"):
        if user.fields.get(field):
            raise ValueError(f"its user has `{field}`, but needs a certificate or a token here")


def _destination(found: Context, purpose: Purpose) -> Destination:
    server = found.cluster.text("server").strip()
    if not server and purpose == "executor":
        server = "localhost:8080"  # kubectl's default
    address = _server_url(server)
    url = urlsplit(address)
    tls = _create_tls_context(found, purpose) if url.scheme == "https" else None
    name = found.cluster.text("tls-server-name") if tls else ""
    base = url.path.rstrip("/")
    return Destination(address, url.hostname or "", url.port, base, tls, None, name or None)


def _server_url(server: str) -> str:
    address = server if "://" in server else f"http://{server}"  # as in kubectl
    url = urlsplit(address)
    is_valid = url.scheme in ("http", "https") and url.hostname and url.port != 0
    if not is_valid or not server.isprintable():
        raise ValueError(f'its server "{server}" is not a URL')
    return address


def _with_proxy(destination: Destination, found: Context, purpose: Purpose) -> Destination:
    if own := found.cluster.text("proxy-url"):
        try:
            return destination._replace(proxy=parse_proxy(own))
        except ValueError as error:
            raise ValueError(f"`proxy-url`: {error}") from error
    if destination.failover is not None:
        return destination  # as the relay reaches its servers
    if purpose == "executor":
        fallback = proxy_variable(os.environ, "all_proxy")
        environment = {"HTTPS_PROXY": fallback, "HTTP_PROXY": fallback, **os.environ}
        proxy = parse_proxy(proxy_url_for(destination.address, environment))
        return destination._replace(proxy=proxy)
    # A shell's variables may be meant for the internet only, so they must not stop a command.
    if destination.context is not None and found.cluster_name.partition("-")[0] != "decube":
        with suppress(ValueError):
            proxy = parse_proxy(proxy_url_for(destination.address, os.environ, like_go=True))
            return destination._replace(proxy=proxy, may_bypass_proxy=True)
    return destination


def _create_tls_context(found: Context, purpose: Purpose) -> ssl.SSLContext:
    ca = found.cluster.pem("certificate-authority")
    context = client_context(ca.decode() if ca else None)
    # kubectl rejects both together. An executor sends secrets, so it takes the safe one.
    if found.cluster.flag("insecure-skip-tls-verify") and not (ca and purpose == "executor"):
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    certificate, key = _client_certificate(found.user)
    if certificate and key:
        load_pem_pair(context, certificate, key)
    return context


def _client_certificate(user: Entry) -> tuple[bytes, bytes]:
    return user.pem("client-certificate"), user.pem("client-key")


def _may_send_credentials(destination: Destination) -> bool:
    """Return whether a token would be encrypted, or stay on this machine.

    Otherwise it is omitted, as by kubectl: `kubectl proxy` needs none.
    """
    is_local = Address(destination.host, 0).is_loopback and not destination.proxy
    return destination.context is not None or is_local


def _credentials(
    found: Context, tls: ssl.SSLContext | None, purpose: Purpose
) -> tuple[str, CredentialSource | None]:
    """Return the token and its source. As in client-go, a plugin runs only without other ones.

    An executor prefers its plugin to a password, and runs it if a certificate is rejected.
    """
    user = found.user
    token = validate_token(user.text("token"))
    if user.text("tokenFile"):
        file = TokenFile(user.file("tokenFile"), token)
        return file.token, file
    if token:
        return token, None
    if user.fields.get("exec"):
        has_certificate = tls is not None and all(_client_certificate(user))
        if purpose == "executor" or not (has_certificate or user.text("username")):
            from decube.client.kubernetes.exec_plugin import ExecPlugin  # noqa: PLC0415 - rare

            plugin = ExecPlugin(user, found.cluster, tls, is_attended=purpose == "command")
            if has_certificate:
                plugin.defer_until_rejected()
            return "", plugin
    if user.text("username"):
        return "", BasicCredentials(user.text("username"), user.text("password"))
    if provider := user.fields.get("auth-provider"):
        return _oidc_token(Entry(provider)), None
    return "", None


def _oidc_token(provider: Entry) -> str:
    """Return the token of the only `auth-provider` that kubectl still has. Only it renews that."""
    if (name := provider.text("name")) != "oidc":
        raise ValueError(f'kubectl has dropped its auth-provider "{name}": use a plugin of `exec`')
    if not (token := Entry(provider.fields.get("config") or {}).text("id-token")):
        raise ValueError("its auth-provider has no id-token yet: run kubectl once")
    return validate_token(token)


def _impersonation(user: Entry) -> tuple[tuple[str, str], ...]:
    """Return the headers of `as` and its companions, like `impersonatingRoundTripper`."""
    groups = msgspec.convert(user.fields.get("as-groups") or [], list[str])
    extra = msgspec.convert(user.fields.get("as-user-extra") or {}, dict[str, list[str]])
    name, uid = user.text("as"), user.text("as-uid")
    values = [name, uid, *groups, *chain.from_iterable(extra.values())]
    if any(values) and not name:
        raise ValueError("its user has `as-uid`, `as-groups` or `as-user-extra` without `as`")
    if not all(value.isprintable() for value in values):
        raise ValueError("its user impersonates a name with a control character")
    return impersonation_headers(name, groups, extra.items(), uid) if name else ()
