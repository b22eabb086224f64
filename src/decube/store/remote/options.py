"""The endpoints, credentials and timeouts of a remote store."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from decube.kit.backoff import BackoffPolicy
from decube.kit.errors import Invalid

Metadata = tuple[tuple[str, str], ...]
"""gRPC metadata, sent with each call."""


class TlsOptions(msgspec.Struct, frozen=True, kw_only=True):
    """PEM files, read for each new connection. `cert_file` and `key_file` are the client's pair.

    `server_name` replaces the endpoint's host name when the server's certificate is checked.
    """

    ca_file: Path | None = None
    cert_file: Path | None = None
    key_file: Path | None = None
    server_name: str | None = None

    def __post_init__(self) -> None:
        """Reject a certificate without its key, and a key without its certificate."""
        if (self.cert_file is None) != (self.key_file is None):
            missing = "key_file" if self.key_file is None else "cert_file"
            raise Invalid("a client certificate needs cert_file and key_file", field=missing)


class Credentials(msgspec.Struct, frozen=True, kw_only=True):
    """A user of an etcd with authentication. The password is never printed."""

    username: str
    password: str

    def __repr__(self) -> str:
        return f"Credentials(username={self.username!r})"


class Endpoint(msgspec.Struct, frozen=True):
    """The address of one etcd member."""

    target: str
    tls: bool

    @classmethod
    def parse(cls, text: str) -> Endpoint:
        """Read `host:port`, `http://host:port` or `https://host:port`."""
        if text.startswith(("postgres://", "postgresql://")):
            raise Invalid(
                "an endpoint is the host:port of an etcd port, not a URL of PostgreSQL",
                field="endpoints",
                hint="use the etcd port of a server with that store.url, or restore a snapshot "
                "with --config: see `decube manual postgresql#snapshots-and-migration`",
            )
        if "@" in text:  # It is not quoted, because it can contain a password.
            raise Invalid("an endpoint contains a user: write only host:port", field="endpoints")
        parts = urlsplit(text if "://" in text else f"http://{text}")
        try:
            port = parts.port
        except ValueError:
            port = None
        extra = parts.path.strip("/") or parts.query or parts.fragment
        if parts.scheme not in {"http", "https"} or not parts.hostname or port is None or extra:
            raise Invalid(
                f"endpoint {text!r} is not [http://|https://]host:port", field="endpoints"
            )
        host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname
        return cls(f"{host}:{port}", parts.scheme == "https")

    @property
    def address(self) -> tuple[str, int]:
        """The host, without brackets, and the port."""
        host, _, port = self.target.rpartition(":")
        return host.strip("[]"), int(port)


class RemoteOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Endpoints of one etcd v3 cluster. One is used at a time, the next one when it fails.

    An endpoint uses TLS when its scheme is `https` or `tls` is set. Within `request_timeout_s`,
    reads are repeated on other endpoints; writes only if they were certainly not executed. Without
    `patient`, each endpoint is tried once, for a user who waits at a terminal. A watch that finds
    no endpoint for `watch_resume_timeout_s` ends with `Unavailable`, unless it is a cache's.
    `identify` returns metadata for the next call, in place of `credentials`, and `extra_metadata`
    more for one endpoint. With `needs_all_keys`, a guarded DeCube rejects a range or watch instead
    of leaving out protected keys. `backend` is the value of `StoreStatus.backend`.
    """

    endpoints: tuple[str, ...]
    tls: TlsOptions | None = None
    credentials: Credentials | None = None
    identify: Callable[[], Awaitable[Metadata]] | None = None
    extra_metadata: Callable[[Endpoint], Metadata] | None = None
    needs_all_keys: bool = False
    request_timeout_s: float = 10.0
    patient: bool = True
    connect_timeout_s: float = 2.0
    watch_resume_timeout_s: float = 60.0
    watch_progress_interval_s: float = 10.0
    watch_queue_batches_max: int = 16
    keep_alive_interval_s: float = 30.0
    keep_alive_timeout_s: float = 10.0
    backoff: BackoffPolicy = BackoffPolicy(initial_s=0.05, max_s=2.0)
    backend: str = "etcd"

    def __post_init__(self) -> None:
        """Reject endpoints that can never be connected."""
        if not self.endpoints:
            raise Invalid("a remote store needs at least one endpoint", field="endpoints")
        for text in self.endpoints:
            Endpoint.parse(text)
