"""Loads a kubeconfig: the server, its CA, and the user's credentials.

`exec` and `auth-provider` credential plugins are not supported, apart from DeCube's own for
failover, whose servers and credentials are used directly. Nor are impersonation and `proxy-url`.
"""

from __future__ import annotations

import os
import ssl
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from urllib.parse import urlsplit

import msgspec

from decube.client.destination import Destination, FailoverList, ServerAddress
from decube.kit.crypto.pem import load_pem_pair
from decube.kit.crypto.trust import client_context
from decube.kit.documents.go_base64 import decode_base64
from decube.kit.errors import Invalid, system_reason
from decube.kit.net.addresses import Address, parse_address
from decube.kit.text import expand_home, read_text

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence

    from decube.client.kubernetes.failover import RelayConfig

_CREDENTIAL_PLUGINS: Final = ("exec", "auth-provider")


class ClientConfig(NamedTuple):
    """The server, bearer token and default namespace of a client, like `rest.Config`."""

    destination: Destination
    token: str
    namespace: str
    authorization: Callable[[], Awaitable[str]] | None = None
    """Fetches an `Authorization` header instead of `token`: at first, and after each 401."""


def load_client_config(file: Path, context: str = "") -> ClientConfig:
    """Load a context of a kubeconfig, by default the current one. Raises `Invalid`."""
    return _MergedKubeconfig(str(file), [(file, _read_kubeconfig(file))]).client_config(context)


def read_client_certificate(file: Path) -> tuple[bytes, bytes]:
    """Return the current user's certificate and key, empty if there are none. Raises `Invalid`."""
    return _MergedKubeconfig(str(file), [(file, _read_kubeconfig(file))]).client_certificate()


def read_cluster(file: Path) -> tuple[str, bytes]:
    """Return the URL of the current cluster, and its CA in PEM. Raises `Invalid`."""
    return _MergedKubeconfig(str(file), [(file, _read_kubeconfig(file))]).cluster()


def load_merged_client_config(paths: str) -> ClientConfig:
    """Load the current context from the files listed in `KUBECONFIG`. Raises `Invalid`.

    As in kubectl, missing files are skipped, and the first file to define a name wins.
    """
    files = [expand_home(Path(name)) for name in paths.split(os.pathsep) if name]
    contents = [(file, _read_kubeconfig(file)) for file in files if os.access(file, os.F_OK)]
    if not contents:
        raise Invalid(
            f"KUBECONFIG names no file that this user can read: {paths}",
            field="kubeconfig",
            hint="unset it to use the DeCube server, or run `decube kubeconfig`",
        )
    return _MergedKubeconfig(f"KUBECONFIG={paths}", contents).client_config("")


def may_send_credentials(destination: Destination) -> bool:
    """Return whether a kubeconfig's token would be encrypted, or stay on this machine.

    Otherwise it is omitted, as by kubectl: `kubectl proxy` needs none.
    """
    is_local = Address(destination.host, 0).is_loopback and not destination.proxy
    return destination.context is not None or is_local


def has_ca(file: Path, ca: str) -> bool:
    """Return whether the current cluster of a kubeconfig has this CA, given in PEM."""
    try:
        return read_cluster(file)[1] == ca.encode()
    except Invalid:
        return False


def _read_kubeconfig(file: Path) -> Mapping[str, Any]:
    try:
        document = _parse_json_or_yaml(read_text(file))
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}", field="kubeconfig") from error
    except ValueError as error:
        raise Invalid(f"{file} is not YAML: {error}", field="kubeconfig") from error
    if document is not None and not isinstance(document, dict):
        raise Invalid(f"{file} is not a kubeconfig", field="kubeconfig")
    return document or {}


def _parse_json_or_yaml(text: str) -> object:
    """DeCube's own files are JSON, which saves a command the import of the YAML parser."""
    try:
        return msgspec.json.decode(text)
    except (msgspec.DecodeError, RecursionError):
        from decube.kit.documents.yaml_reader import parse_document  # noqa: PLC0415

        return parse_document(text, repeated=[])


class _Entry(NamedTuple):
    """A cluster, user or context, and the directory to which its file names are relative."""

    fields: Mapping[str, Any]
    directory: Path

    def file(self, field: str) -> Path:
        return self.directory / expand_home(Path(self.fields[field]))


class _MergedKubeconfig:
    """One or more merged kubeconfig files. `title` names them in errors."""

    def __init__(self, title: str, contents: Sequence[tuple[Path, Mapping[str, Any]]]) -> None:
        self._title = title
        self._contents = contents

    def client_config(self, context: str) -> ClientConfig:
        with self._translate_errors():
            return self._build_client_config(self._find_context(context).fields)

    def client_certificate(self) -> tuple[bytes, bytes]:
        with self._translate_errors():
            return _client_certificate(self._current_user(self._find_context("").fields))

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except ssl.SSLError as error:
            raise self._invalid(f"a certificate or key is not valid: {error}") from error
        except OSError as error:
            raise self._invalid(f"cannot read {error.filename}: {system_reason(error)}") from error
        except (ValueError, TypeError, AttributeError) as error:
            raise self._invalid(str(error)) from error

    def cluster(self) -> tuple[str, bytes]:
        with self._translate_errors():
            cluster = self._entry("cluster", self._find_context("").fields.get("cluster", ""))
            return str(cluster.fields.get("server", "")), _pem(cluster, "certificate-authority")

    def _build_client_config(self, context: Mapping[str, Any]) -> ClientConfig:
        cluster = self._entry("cluster", context.get("cluster", ""))
        user = self._current_user(context)
        if user.fields.get("as"):  # Ignoring it would act with more permissions than intended.
            raise self._invalid("its user impersonates another one with `as`: use kubectl")
        failover = None
        if relay := _relay_of(user):
            servers = map(parse_address, relay.servers)
            failover = FailoverList(ServerAddress(server.host, server.port) for server in servers)
            cluster = cluster._replace(
                fields={**cluster.fields, "server": f"https://{relay.servers[0]}"}
            )
            user = user._replace(fields=relay.user_fields)
        for plugin in _CREDENTIAL_PLUGINS:
            if user.fields.get(plugin):
                raise self._invalid(f"its user needs the program of `{plugin}`: use kubectl")
        address = str(cluster.fields.get("server", ""))
        url = urlsplit(address)
        if url.scheme not in ("http", "https") or not url.hostname:
            raise self._invalid(f'its server "{address}" is not a URL')
        tls = _create_tls_context(cluster, user) if url.scheme == "https" else None
        name = cluster.fields.get("tls-server-name") if tls else None
        base = url.path.rstrip("/")
        destination = Destination(
            address, url.hostname, url.port, base, tls, None, name or None, failover
        )
        token = str(user.fields.get("token") or "")
        if not token and user.fields.get("tokenFile"):
            token = read_text(user.file("tokenFile")).strip()
        token = token if may_send_credentials(destination) else ""
        return ClientConfig(destination, token, str(context.get("namespace") or "default"))

    def _current_user(self, context: Mapping[str, Any]) -> _Entry:
        return self._entry("user", context["user"]) if context.get("user") else _Entry({}, Path())

    def _find_context(self, name: str) -> _Entry:
        current = (content.get("current-context") for _, content in self._contents)
        name = name or str(next(filter(None, current), ""))
        if not name:
            raise self._invalid("it has no current context: choose one")
        return self._entry("context", name)

    def _entry(self, kind: str, name: str) -> _Entry:
        for file, content in self._contents:
            for entry in content.get(f"{kind}s") or ():
                if entry.get("name") == name:
                    return _Entry(entry.get(kind) or {}, file.parent)
        raise self._invalid(f'it has no {kind} "{name}"')

    def _invalid(self, reason: str) -> Invalid:
        return Invalid(f"{self._title} cannot be used: {reason}", field="kubeconfig")


def _relay_of(user: _Entry) -> RelayConfig | None:
    if not user.fields.get("exec"):
        return None
    from decube.client.kubernetes.failover import find_relay_config  # noqa: PLC0415 - slow

    return find_relay_config(user.fields)


def _create_tls_context(cluster: _Entry, user: _Entry) -> ssl.SSLContext:
    ca = _pem(cluster, "certificate-authority")
    context = client_context(ca.decode() if ca else None)
    if cluster.fields.get("insecure-skip-tls-verify"):
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    certificate, key = _client_certificate(user)
    if certificate and key:
        load_pem_pair(context, certificate, key)
    return context


def _client_certificate(user: _Entry) -> tuple[bytes, bytes]:
    return _pem(user, "client-certificate"), _pem(user, "client-key")


def _pem(entry: _Entry, field: str) -> bytes:
    if data := entry.fields.get(f"{field}-data"):
        return decode_base64(data)
    return read_text(entry.file(field)).encode() if entry.fields.get(field) else b""
