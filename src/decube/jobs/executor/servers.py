"""Tracks the servers of an executor, for failover.

The executor starts with the servers of `--server`, and learns the others from them. It saves them
in its data directory for the next start, when the configured ones may be gone. The saved servers
count only while `--server` is the same, so that the token never goes to another cluster.
"""

from __future__ import annotations

import asyncio
import copy
from typing import TYPE_CHECKING, Final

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
from decube.kit.crypto.trust import client_context
from decube.kit.errors import DecubeError, Unimplemented, system_reason
from decube.kit.files import replace_file
from decube.kit.text import read_text

if TYPE_CHECKING:
    from pathlib import Path

    from decube.jobs.executor.options import ClusterOptions, ExecutorOptions

_FILE: Final = "servers.json"
_REFRESH_S: Final = 10.0
_log = structlog.get_logger("decube.executor")


class _SavedServers(msgspec.Struct, frozen=True):
    """The value of `--server`, the servers learned from it, and the CA of `--ca-fingerprint`."""

    configured: str = ""
    urls: tuple[str, ...] = ()
    ca_pem: str = ""


def _ca_of(cluster: ClusterOptions) -> str:
    """Return the CA of the cluster in which jobs run. The supervisor reports a bad kubeconfig."""
    from decube.client.kubernetes.kubeconfig_entries import open_context  # noqa: PLC0415 - rare

    try:
        with open_context(cluster.kubeconfig, cluster.context, last_entry_wins=True) as found:
            return found.cluster.pem("certificate-authority").decode()
    except DecubeError:
        return ""


class ServerTracker:
    """The servers of an executor. All its clients share one order of them, and switch together."""

    def __init__(self, options: ExecutorOptions, directory: Path | None) -> None:
        """Read the saved servers, and download a pinned CA. Blocks. Raises `DecubeError`."""
        self._options = options
        self._file = None if directory is None else directory / _FILE
        self._saved = self._read_saved_servers()
        self._ca_pem = self._find_pinned_ca()
        self._has_warned = False
        self._client = self._new_client()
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
        return ServerAccess(
            urls=lambda: tuple(url + client.destination.base for url in client.urls),
            ca_pem=self._ca_pem or (read_text(cacert) if cacert else ""),
            needs_certificate=options.tls.cert is not None,
            runs_images=options.runtime == "container",
            is_isolated=is_in_container or options.runtime == "kubernetes",
            pods_ca_pem=_ca_of(options.cluster) if options.runtime == "kubernetes" else "",
        )

    async def run(self) -> None:
        """Learn and save the servers until cancelled. Returns if the server cannot list them."""
        clock = SystemClock()
        while self._client.failover is not None:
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
                servers.add_listed_servers(self._client, details)
                await self._save_servers()
            await clock.sleep(_REFRESH_S)

    def _warn_about_unencrypted_token(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            _log.warning(NO_TLS_WARNING, hint=NO_TLS_HINT)

    def _new_client(self) -> RestClient:
        options = self._options
        pinned = client_context(self._ca_pem) if self._ca_pem else None
        return RestClient(options.server, options.timeout_s, pinned or options.tls)

    def _find_pinned_ca(self) -> str:
        options = self._options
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
        except (OSError, ValueError):
            return _SavedServers()
        return saved if saved.configured == self._options.server else _SavedServers()

    async def _save_servers(self) -> None:
        urls = self._client.urls
        current = _SavedServers(self._options.server, urls, self._ca_pem)
        if self._file is None or current == self._saved:
            return
        try:
            await asyncio.to_thread(replace_file, self._file, msgspec.json.encode(current))
        except OSError as error:
            _log.warning("cannot save the addresses of the servers", reason=system_reason(error))
        else:
            self._saved = current
            _log.info("knows the servers", servers=urls)
