"""Options of the embedded store and its etcd port, with the limits of all queues."""

from __future__ import annotations

from pathlib import Path

import msgspec

from decube.kit.errors import Invalid
from decube.kit.net.port_budget import DEFAULT_BUDGET, PortBudget
from decube.kit.version import product_version
from decube.model.reserved_keys import OwnerToken
from decube.store.types import REQUEST_BYTES_MAX

MIB = 1 << 20
DAY_S = 24 * 60 * 60

_POSITIVE_OPTIONS = (
    "segment_bytes",
    "checkpoints_kept",
    "queue_length_max",
    "txn_operations_max",
    "lease_ttl_s_min",
)


class EmbeddedOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of the engine. Without `log_dir` the store exists only in memory.

    Without `checkpoint_dir` checkpoints are in `log_dir`. With `values_on_disk` values of at least
    `value_bytes_min` bytes are in files next to them instead of in memory. `quota_bytes` limits the
    keys and their uncompacted history; None disables it.

    A checkpoint is written when the log since the last one is longer than `checkpoint_bytes_min`
    and than the last checkpoint, or the state if that is smaller. Fewer entries than
    `checkpoint_entries_min` delay it, up to four times that length. `checkpoints_kept` of them are
    kept, and older segments of the log within `log_retention_s`, `log_retention_bytes` and
    `covered_segments_max`.

    With `leases_wait` no lease ends before `EmbeddedStore.start_leases`: for a store that is open
    before its clients can reach it.
    """

    log_dir: Path | None = None
    checkpoint_dir: Path | None = None
    values_on_disk: bool = False
    value_bytes_min: int = 64
    quota_bytes: int | None = None
    segment_bytes: int = 64 * MIB
    checkpoint_bytes_min: int = 64 * MIB
    checkpoint_entries_min: int = 0
    checkpoints_kept: int = 2
    covered_segments_max: int | None = None
    log_retention_s: float = DAY_S
    log_retention_bytes: int = 1024 * MIB
    queue_length_max: int = 50_000
    txn_operations_max: int = 128
    request_bytes_max: int = REQUEST_BYTES_MAX
    leases_wait: bool = False
    lease_ttl_s_min: int = 2
    watch_queue_bytes_max: int = 4 * MIB
    watch_progress_interval_s: float = 10.0

    def __post_init__(self) -> None:
        """Reject values that the engine does not support."""
        if self.log_dir is None and self.checkpoint_dir is not None:
            raise Invalid("checkpoint_dir needs log_dir", field="checkpoint_dir")
        if self.log_dir is None and self.values_on_disk:
            raise Invalid("values_on_disk needs log_dir", field="values_on_disk")
        for field in _POSITIVE_OPTIONS:
            if getattr(self, field) < 1:
                raise Invalid(f"{field} must be at least 1", field=field)

    @property
    def backend(self) -> str:
        """The value of `StoreStatus.backend`."""
        if self.log_dir is None:
            return "embedded-memory"
        return "embedded-disk" if self.values_on_disk else "embedded-log"


class ListenerTls(msgspec.Struct, frozen=True, kw_only=True):
    """The TLS settings of a listener of the Rust core, whose PEM files are reloaded regularly.

    `client_auth` is `none`, `request` (checks the certificate of a client that has one) or
    `require`. The latter two need `ca_file`.
    """

    cert_file: Path
    key_file: Path
    ca_file: Path | None = None
    client_auth: str = "none"
    reload_interval_s: float = 3.0
    handshake_timeout_s: float = 10.0


class ListenerTlsStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The expiry (Unix time) of a listener's certificate, and why a reload failed, if it did."""

    not_after_s: int
    reload_error: str | None
    handshake_failures: int


class JwtOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The PEM files that sign and verify JSON Web Tokens of etcd's users."""

    sign_method: str
    public_key_file: Path | None = None
    private_key_file: Path | None = None


class EtcdListenerOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of the etcd port. Port 0 selects a free port.

    `MemberList` returns `advertise_client_urls`, or the listening address if they are empty.
    `is_guarded` denies anonymous clients access to the data that guarded APIs trust. With None, it
    applies while the store has jobs or Kubernetes objects.
    """

    address: str = "127.0.0.1:2379"
    advertise_client_urls: tuple[str, ...] = ()
    advertise_peer_urls: tuple[str, ...] = ()
    member_name: str = "default"
    product_version: str = msgspec.field(default_factory=product_version)
    request_bytes_max: int = REQUEST_BYTES_MAX
    connections_max: int = 20_000
    budget: PortBudget = DEFAULT_BUDGET
    watch_progress_notify_interval_s: float = 600.0
    auth_token_ttl_s: float = 300.0
    jwt: JwtOptions | None = None
    bcrypt_cost: int = 10
    tls: ListenerTls | None = None
    is_guarded: bool | None = None
    owner: OwnerToken | None = None
