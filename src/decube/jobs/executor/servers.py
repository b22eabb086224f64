"""Tracks the servers of an executor, for failover.

The executor starts with the servers of `--server`, and learns the others from them. It saves them
in its data directory for the next start, when the configured ones may be gone. The saved servers
count only while `--server` is the same, so that the token never goes to another cluster.

It follows a rotation of the cluster's CA in the same way. The saved CAs count only while `--cacert`
or `--ca-fingerprint` is the same.
"""

from __future__ import annotations

import asyncio
import copy
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from decube.client import servers
from decube.client.hints import NO_TLS_HINT, NO_TLS_WARNING
from decube.client.http_client import HttpClient, Request
from decube.client.responses import decode_response
from decube.client.rest import RestClient
from decube.client.routes import KUBERNETES
from decube.client.tokens import validate_token, with_token
from decube.jobs.executor.identity import ServerAccess
from decube.kit.clock import SystemClock
from decube.kit.crypto.pem import load_key_pair
from decube.kit.crypto.trust import ReplaceableContext, client_context
from decube.kit.errors import DecubeError, Unimplemented, system_reason
from decube.kit.files import replace_file
from decube.kit.text import read_text

if TYPE_CHECKING:
    import ssl
    from collections.abc import Awaitable, Callable, Mapping
    from pathlib import Path

    from decube.jobs.executor.options import ClusterOptions, ExecutorOptions

_FILE: Final = "servers.json"
_INSTALLED_CA: Final = "decube-executor/ca.crt"
_REFRESH_S: Final = 10.0
_log = structlog.get_logger("decube.executor")


class _SavedServers(msgspec.Struct, frozen=True):
    """The value of `--server`, the servers learned from it, and the CAs to trust.

    `configured_ca` is the fingerprint or the file's content from which a rotation has led to them.
    """

    configured: str = ""
    urls: tuple[str, ...] = ()
    ca_pem: str = ""
    configured_ca: str = ""


def _ca_of(cluster: ClusterOptions) -> str:
    """Return the CA of the cluster in which jobs run. The supervisor reports a bad kubeconfig."""
    from decube.client.kubernetes.kubeconfig_entries import open_context  # noqa: PLC0415 - rare

    try:
        with open_context(cluster.kubeconfig, cluster.context, last_entry_wins=True) as found:
            return found.cluster.pem("certificate-authority").decode()
    except DecubeError:
        return ""


def _read_ca_file(file: Path | None) -> str:
    """Return the content of `--cacert`, or "". The client reports an unusable file."""
    try:
        return "" if file is None else read_text(file)
    except OSError, ValueError:
        return ""


class ServerTracker:
    """The servers of an executor. All its clients share one order of them, and switch together."""

    def __init__(self, options: ExecutorOptions, directory: Path | None) -> None:
        """Read the saved servers, and download a pinned CA. Blocks. Raises `DecubeError`."""
        self._options = options
        self._file = None if directory is None else directory / _FILE
        self._saved = self._read_saved_servers()
        self.confirmations: list[Callable[[int], Awaitable[None]]] = []
        """Each tells the server that an executor trusts the CAs of a generation."""
        self._configured_ca = options.ca_fingerprint or _read_ca_file(options.tls.cacert)
        self._ca_pem = self._find_pinned_ca()
        self._has_warned = False
        self._access: ServerAccess | None = None
        context = self._new_client().destination.context
        self._tls = None if context is None else ReplaceableContext(context)
        self._client = RestClient(options.server, options.timeout_s, self._tls)
        if self._client.destination.socket is None:
            # The last working server comes first: kept jobs have no time to wait for a dead one.
            configured, self._client.failover = self._client.urls, None
            self._client.use_servers((*self._saved.urls, *configured))
        self.http = HttpClient(self._client.destination)

    def connect(self) -> RestClient:
        """Return a client with the long-lived credential, read anew. Raises `Invalid`."""
        client, options = self._new_client(), self._options
        client.failover = self._client.failover
        client.on_unencrypted_token = self._warn_about_unencrypted_token
        if options.token:
            client.token = validate_token(options.token, "--token")
            return client
        return with_token(client, options.token_file)

    def copy_client(self) -> RestClient:
        """Return a client without a token. All share the TLS context and idle connections."""
        return copy.copy(self._client)

    def access_for_jobs(self) -> ServerAccess:
        """Return how jobs with a ServiceAccount reach the servers. Raises `OSError`."""
        options, client = self._options, self._client
        cacert = options.tls.cacert
        is_in_container = options.runtime == "container" and options.network == "pod"
        self._access = ServerAccess(
            urls=lambda: tuple(url + client.destination.base for url in client.urls),
            ca_pem=self._ca_pem or (read_text(cacert) if cacert else ""),
            needs_certificate=options.tls.cert is not None,
            runs_images=options.runtime == "container",
            is_isolated=is_in_container or options.runtime == "kubernetes",
            pods_ca_pem=_ca_of(options.cluster) if options.runtime == "kubernetes" else "",
        )
        return self._access

    async def run(self) -> None:
        """Learn and save the servers until cancelled. Returns if the server cannot list them."""
        clock = SystemClock()
        while True:
            try:
                response = await self.http.send(
                    Request("GET", KUBERNETES), token="", timeout_s=self._options.timeout_s
                )
                details = decode_response(response.body, response.status)
            except Unimplemented:
                return
            except DecubeError as error:
                _log.debug("cannot ask for the other servers", error=error.message)
            else:
                if self._client.failover is not None:
                    servers.add_listed_servers(self._client, details)
                    self._follow_cas(details)
                    await self._save_servers()
                await self._confirm_cas(details.get("rotation_generation", 0))
            await clock.sleep(_REFRESH_S)

    def _follow_cas(self, details: Mapping[str, Any]) -> None:
        known = self._ca_pem or _read_ca_file(self._options.tls.cacert)
        if self._tls is None or (followed := servers.follow_rotation(known, details)) == known:
            return
        self._ca_pem = followed
        self._tls.replace(self._pinned_context())
        if self._access is not None:
            self._access.ca_pem = followed
        _log.info("trusts the CAs of the cluster", fingerprints=list(servers.split_cas(followed)))

    async def _confirm_cas(self, generation: int) -> None:
        """Confirm once the CAs are saved, so that a restart cannot lose them.

        It does so in each round, because a restore of the store loses the confirmation.
        """
        is_saved = self._file is None or self._saved.ca_pem == self._ca_pem
        if generation and is_saved:
            with suppress(DecubeError):  # The next round tries again.
                for confirm in self.confirmations:
                    await confirm(generation)

    def _warn_about_unencrypted_token(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            _log.warning(NO_TLS_WARNING, hint=NO_TLS_HINT)

    def _new_client(self) -> RestClient:
        options = self._options
        tls = self._pinned_context() if self._ca_pem else options.tls
        return RestClient(options.server, options.timeout_s, tls)

    def _pinned_context(self) -> ssl.SSLContext:
        context, tls = client_context(self._ca_pem), self._options.tls
        if tls.cert and tls.key_file:
            load_key_pair(context, tls.cert, tls.key_file)
        return context

    def _find_pinned_ca(self) -> str:
        options = self._options
        if self._saved.configured_ca and self._saved.configured_ca == self._configured_ca:
            return self._saved.ca_pem
        if not options.ca_fingerprint:
            return ""
        fingerprint = servers.parse_fingerprint(options.ca_fingerprint)
        if servers.ca_fingerprint(self._saved.ca_pem) == fingerprint:
            return self._saved.ca_pem
        return servers.fetch_pinned_ca(options.server, fingerprint, options.timeout_s)

    def _read_saved_servers(self) -> _SavedServers:
        try:
            content = b"{}" if self._file is None else self._file.read_bytes()
            saved = msgspec.json.decode(content, type=_SavedServers)
        except OSError, ValueError:
            return _SavedServers()
        return saved if saved.configured == self._options.server else _SavedServers()

    def _write_files(self, file: Path, current: _SavedServers) -> None:
        replace_file(file, msgspec.json.encode(current))
        # `decube join` has written this one, and its checks read it.
        cacert = self._options.tls.cacert
        if current.ca_pem and cacert and cacert.match(_INSTALLED_CA):
            replace_file(cacert, current.ca_pem.encode(), mode=0o644)

    async def _save_servers(self) -> None:
        urls = self._client.urls
        current = _SavedServers(
            self._options.server, urls, self._ca_pem, self._configured_ca if self._ca_pem else ""
        )
        if self._file is None or current == self._saved:
            return
        try:
            await asyncio.to_thread(self._write_files, self._file, current)
        except OSError as error:
            _log.warning("cannot save the addresses of the servers", reason=system_reason(error))
        else:
            self._saved = current
            _log.info("knows the servers", servers=urls)
