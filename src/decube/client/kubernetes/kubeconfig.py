"""Reads where a kubeconfig leads: the server, its authority, and the user's credentials.

Programs that fetch credentials are not run: only kubectl does that.
"""

from __future__ import annotations

import ssl
from contextlib import ExitStack
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast
from urllib.parse import urlsplit

from decube.client.rest import Destination
from decube.kit.errors import Invalid, system_reason
from decube.kit.go_base64 import decode_base64
from decube.kit.text_files import read_text
from decube.kit.yaml_documents import parse_document

if TYPE_CHECKING:
    from collections.abc import Mapping

_PROGRAMS: Final = ("exec", "auth-provider")


class Access(NamedTuple):
    """Where requests go, with which token, and the namespace that is meant without one."""

    destination: Destination
    token: str
    namespace: str


def read_access(file: Path, context: str = "") -> Access:
    """Return the access of a context, by default the current one. Raises `Invalid`."""
    try:
        found = parse_document(read_text(file), repeated=[])
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}", field="kubeconfig") from error
    except ValueError as error:
        raise Invalid(f"{file} is not YAML: {error}", field="kubeconfig") from error
    if not isinstance(found, dict):
        raise Invalid(f"{file} is not a kubeconfig", field="kubeconfig")
    try:
        return _File(file, found).access(context or str(found.get("current-context") or ""))
    except (ValueError, TypeError, AttributeError) as error:
        raise Invalid(f"{file} cannot be used: {error}", field="kubeconfig") from error


class _File:
    def __init__(self, path: Path, content: Mapping[str, Any]) -> None:
        self._path = path
        self._content = content

    def access(self, name: str) -> Access:
        if not name:
            raise self._invalid("it has no current context: choose one")
        context = self._part("context", name)
        cluster = self._part("cluster", context.get("cluster", ""))
        user = self._part("user", context["user"]) if context.get("user") else {}
        for program in _PROGRAMS:
            if program in user:
                raise self._invalid(f"its user needs the program of `{program}`: use kubectl")
        address = str(cluster.get("server", ""))
        parts = urlsplit(address)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise self._invalid(f'its server "{address}" is not a URL')
        tls = self._context(cluster, user) if parts.scheme == "https" else None
        base = parts.path.rstrip("/")
        to = Destination(address, parts.hostname, parts.port, base, tls, None)
        token = str(user.get("token") or "")
        if not token and user.get("tokenFile"):
            token = self._beside(user["tokenFile"]).read_text().strip()
        return Access(to, token, str(context.get("namespace") or "default"))

    def _part(self, kind: str, name: str) -> dict[str, Any]:
        for one in self._content.get(f"{kind}s") or ():
            if one.get("name") == name:
                return cast("dict[str, Any]", one.get(kind) or {})
        raise self._invalid(f'it has no {kind} "{name}"')

    def _context(self, cluster: Mapping[str, Any], user: Mapping[str, Any]) -> ssl.SSLContext:
        authority = self._pem(cluster, "certificate-authority")
        context = ssl.create_default_context(cadata=authority.decode() if authority else None)
        if cluster.get("insecure-skip-tls-verify"):
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        certificate, key = self._pem(user, "client-certificate"), self._pem(user, "client-key")
        if certificate and key:
            present(context, certificate, key)
        return context

    def _pem(self, part: Mapping[str, Any], name: str) -> bytes:
        if data := part.get(f"{name}-data"):
            return decode_base64(data)
        return self._beside(part[name]).read_bytes() if part.get(name) else b""

    def _beside(self, name: str) -> Path:
        """Return a file, whose name is relative to the kubeconfig."""
        return self._path.parent / Path(name).expanduser()

    def _invalid(self, reason: str) -> Invalid:
        return Invalid(f"{self._path} cannot be used: {reason}", field="kubeconfig")


def present(context: ssl.SSLContext, certificate: bytes, key: bytes) -> None:
    """Let new connections present a certificate."""
    # OpenSSL's interface in Python reads them only from files.
    with ExitStack() as files:
        names = []
        for content in (certificate, key):
            file = files.enter_context(NamedTemporaryFile())
            file.write(content)
            file.flush()
            names.append(file.name)
        context.load_cert_chain(*names)
