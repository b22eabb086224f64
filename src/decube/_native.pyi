"""The engine, its etcd listener and the client of a remote etcd; HTTP, protobuf and gossip.

Every call releases the GIL while the engine works. Writes are queued with a ticket. Their results
arrive through `Engine.take`, and `Engine.fileno` is readable when there are any.

Every call raises only `StoreError`, with kind `forked` in a process that did not open the engine
and `closed` after `close`. A `TypeError` means a defect in the caller.
"""

# ruff: noqa: PYI021 - this stub is the module's documentation; stubtest compares both

from collections.abc import Sequence
from os import PathLike
from typing import Literal, Protocol, final

from decube._native_front_end import FrontEnd as FrontEnd
from decube._native_gossip import Gossip as Gossip
from decube._native_grpc import GrpcChannel as GrpcChannel
from decube._native_grpc import GrpcClient as GrpcClient
from decube._native_grpc import GrpcError as GrpcError
from decube._native_grpc import GrpcStream as GrpcStream
from decube._native_grpc import GrpcTask as GrpcTask
from decube._native_grpc import TlsConnector as TlsConnector
from decube._native_http import HttpExchange as HttpExchange
from decube._native_http import HttpServer as HttpServer
from decube._native_http import HttpTls as HttpTls
from decube._native_kubernetes import KubernetesCodec as KubernetesCodec
from decube._native_kubernetes import Normalizer as Normalizer
from decube._native_kubernetes import deep_copy as deep_copy
from decube._native_kubernetes import diff_fields as diff_fields
from decube._native_kubernetes import is_same_json as is_same_json
from decube._native_kubernetes import join_list_items as join_list_items
from decube._native_kubernetes import with_sorted_keys as with_sorted_keys
from decube._native_listener import EtcdListenerOptions
from decube._native_node_arrays import NodeMask as NodeMask
from decube._native_node_arrays import NodeValues as NodeValues
from decube._native_offline import OfflineRestore as OfflineRestore
from decube._native_offline import import_etcd_file as import_etcd_file
from decube._native_offline import read_log as read_log
from decube.store.types import (
    Event,
    KeyValue,
    LeaseId,
    RangeRequest,
    RangeResult,
    Revision,
    Txn,
    TxnResult,
)

__all__ = [
    "Dump",
    "DumpDecoder",
    "DumpEncoder",
    "DumpInstaller",
    "Engine",
    "EtcdListener",
    "FrontEnd",
    "Gossip",
    "GrpcChannel",
    "GrpcClient",
    "GrpcError",
    "GrpcStream",
    "GrpcTask",
    "HttpExchange",
    "HttpServer",
    "HttpTls",
    "KubernetesCodec",
    "LogQueue",
    "NodeMask",
    "NodeValues",
    "Normalizer",
    "OfflineRestore",
    "PartsDigest",
    "RangePages",
    "Replication",
    "StoreError",
    "TlsConnector",
    "Watch",
    "decode_range_response",
    "decode_txn_response",
    "decode_watch_response",
    "deep_copy",
    "diff_fields",
    "encode_range_request",
    "encode_txn_request",
    "import_etcd_file",
    "is_same_json",
    "join_list_items",
    "lz4_compress",
    "lz4_decompress",
    "purge_free_memory",
    "read_log",
    "with_sorted_keys",
]

class StoreError(Exception):
    """An error of the engine: `args` is kind, message, attributes.

    The kind is the engine's name of the error in snake case. The message is for people, and the
    attributes are for programs.
    """

    args: tuple[str, str, dict[str, int | str]]

# key, value, create revision, mod revision, version, lease
type _KeyValue = tuple[bytes, bytes, Revision, Revision, int, LeaseId]
# A transaction's result; the revision for a compaction or a revocation; the lease and its TTL for
# a grant; the TTL for a keep-alive, 0 without such a lease.
type _Response = TxnResult | int | tuple[int, int] | StoreError
type _WatchItem = (
    # whole revisions, oldest first
    tuple[Literal["events"], tuple[Event, ...]]
    # all events up to and including this revision were returned
    | tuple[Literal["progress"], int]
    # the compact revision; the last item
    | tuple[Literal["compacted"], int]
    # the store closed; the last item
    | tuple[Literal["closed"]]
    # why the store ended the watch; the last item, and events may be missing
    | tuple[Literal["failed"], StoreError]
)
# revision, events, fragment, created, and if it was cancelled the reason and the compact revision
type _WatchResponse = tuple[int, tuple[Event, ...], bool, bool, tuple[str, int] | None]

def encode_range_request(request: RangeRequest) -> bytes:
    """Encode etcd's `RangeRequest`."""

def encode_txn_request(request: Txn) -> bytes:
    """Encode etcd's `TxnRequest`. Kind: `bad_argument` (field)."""

def decode_range_response(message: bytes) -> RangeResult:
    """Decode etcd's `RangeResponse`. Raises `ValueError`."""

def decode_txn_response(message: bytes) -> TxnResult:
    """Decode etcd's `TxnResponse`. Raises `ValueError`."""

def decode_watch_response(message: bytes) -> _WatchResponse:
    """Decode etcd's `WatchResponse`. Raises `ValueError`."""

class _EngineOptions(Protocol):
    """See `decube.store.embedded.EmbeddedOptions`."""

    @property
    def log_dir(self) -> PathLike[str] | None: ...
    @property
    def checkpoint_dir(self) -> PathLike[str] | None: ...
    @property
    def quota_bytes(self) -> int | None: ...
    @property
    def segment_bytes(self) -> int: ...
    @property
    def checkpoint_bytes_min(self) -> int: ...
    @property
    def checkpoint_entries_min(self) -> int: ...
    @property
    def checkpoints_kept(self) -> int: ...
    @property
    def covered_segments_max(self) -> int | None: ...
    @property
    def log_retention_s(self) -> float: ...
    @property
    def log_retention_bytes(self) -> int: ...
    @property
    def queue_length_max(self) -> int: ...
    @property
    def txn_operations_max(self) -> int: ...
    @property
    def request_bytes_max(self) -> int: ...
    @property
    def leases_wait(self) -> bool: ...
    @property
    def lease_ttl_s_min(self) -> int: ...
    @property
    def watch_queue_bytes_max(self) -> int: ...

@final
class Engine:
    """An open store. Dropping the last reference closes it."""

    @staticmethod
    def open(options: _EngineOptions) -> Engine:
        """Open a store and recover its log. Blocks.

        Kinds: `locked` (path, pid), `corrupt` (path, offset), `newer_format` (path, found,
        supported), `io` (operation, path, errno).
        """

    def fileno(self) -> int:
        """Return a descriptor that is readable while `take` has data. Never read it."""

    def take(self) -> tuple[list[tuple[int, _Response]], list[int]]:
        """Drain the results of finished writes, by ticket, and the ids of watches with events."""

    def server_proof(self) -> str | None:
        """Return the token that authenticates this server to its peers while etcd auth is on."""

    def range(self, request: RangeRequest) -> RangeResult:
        """Read at one revision in the caller's thread, which waits for values on disk.

        Kinds: `key_empty`, `compacted` (compact_revision), `future_revision` (current).
        """

    def range_in_pages(self, request: RangeRequest) -> RangePages:
        """Read like `range`, for a result that may be too large to convert at once."""

    def flush(self) -> None:
        """Pass the submitted commands to the writer, together."""

    def submit_txn(self, ticket: int, request: Txn, beyond_quota: bool) -> None:
        """Queue a transaction. Most errors are in its result.

        Kinds here: `request_too_large` (limit_bytes), `bad_argument` (field).
        """

    def submit_compact(self, ticket: int, revision: int) -> None:
        """Queue a compaction."""

    def notify_when_freed(self, ticket: int, revision: int) -> None:
        """Request a result for when the history before a compacted revision has been removed."""

    def submit_disarm(self, ticket: int, member_id: int) -> None:
        """Queue the end of a member's alarm NOSPACE."""

    def submit_users(
        self,
        ticket: int,
        settings: tuple[bool, int],
        users: Sequence[tuple[str, bytes, bool, Sequence[str]]],
        roles: Sequence[tuple[str, Sequence[tuple[str, bytes, bytes]]]],
    ) -> None:
        """Queue the replacement of etcd's users and roles, in the form of a dump's items."""

    def submit_lease_grant(self, ticket: int, lease_id: int, ttl_s: int) -> None:
        """Queue a grant; with `lease_id` 0 the engine chooses."""

    def submit_lease_revoke(self, ticket: int, lease_id: int) -> None:
        """Queue a revocation."""

    def submit_lease_keep_alive(self, ticket: int, lease_id: int) -> None:
        """Queue a keep-alive."""

    def lease_status(self, lease_id: int, with_keys: bool) -> tuple[int, int, list[bytes]]:
        """Return remaining and granted TTL in seconds, and the keys if requested.

        Kind: `lease_not_found`.
        """

    def leases(self) -> list[int]:
        """Return all live leases in order."""

    def no_space_alarms(self) -> list[int]:
        """Return the ids of the members that have the alarm NOSPACE, in order."""

    def start_leases(self) -> None:
        """Start the expiry timers of leases, if the store was opened with `leases_wait`."""

    def status(self) -> dict[str, int]:
        """Return the engine's statistics (`decube_engine::Status`); booleans are 0 or 1."""

    def is_primary(self) -> bool:
        """Return whether the store has the role of a primary, which it keeps across restarts."""

    def troubles(self) -> tuple[str | None, str | None]:
        """Return why writes are rejected, and the last checkpoint or log cleanup error."""

    def hash_kv(self, revision: int) -> tuple[int, int, int, int]:
        """Return hash, hash revision, compact revision and revision, as etcd's HashKV.

        Reads the whole history. Blocks.
        """

    def watch(self, key: bytes, end: bytes, start_revision: int, prev_kv: bool) -> Watch:
        """Open a watch. Kinds: `watch_range_empty`, `compacted`, `too_many_watchers`."""

    def serve_etcd(self, options: EtcdListenerOptions) -> EtcdListener:
        """Open the etcd port, which has its own threads.

        Kinds: `address_in_use` (address), `io` (address, errno), `bad_argument` (field).
        """

    def start_replication(self, options: _ReplicationOptions) -> Replication:
        """Start replication; `role` applies to the first start. Blocks briefly.

        Kinds: `address_in_use` (address), `io` (errno), `bad_argument` (field), `no_log`.
        """

    def open_dump(self, history: bool) -> Dump:
        """Open a dump of the current state. Writes continue.

        `history` includes all that `hash_kv` covers. Kind: `too_many_requests`: too many are open.
        """

    def open_installer(self, mode: str) -> DumpInstaller:
        """Prepare the installation of a dump; `mode` is `restore` or `reseed`."""

    def close(self) -> None:
        """Finish queued writes, end watches and release the lock. Blocks. Idempotent."""

@final
class EtcdListener:
    """A port that serves etcd's API. Dropping it stops it."""

    @property
    def address(self) -> str:
        """The address as host:port, with the selected port."""

    def tls_status(self) -> tuple[int, str | None, int] | None:
        """Return the certificate's expiry (Unix time), any reload error, and failed handshakes."""

    def revoke_certificates(self, revoked_before_s: dict[str, int]) -> None:
        """See `decube.store.embedded.EtcdListener.revoke_certificates`."""

    def stop(self, grace_s: float) -> None:
        """Stop accepting connections, and close open ones after `grace_s`. Blocks. Idempotent."""

class _PeerTls(Protocol):
    """See `decube.store.embedded.replication.PeerTls`."""

    @property
    def cert_file(self) -> PathLike[str]: ...
    @property
    def key_file(self) -> PathLike[str]: ...
    @property
    def ca_file(self) -> PathLike[str] | None: ...
    @property
    def client_auth(self) -> str: ...
    @property
    def reload_interval_s(self) -> float: ...

class _ReplicationOptions(Protocol):
    """See `decube.store.embedded.replication.ReplicationOptions`."""

    @property
    def role(self) -> str: ...
    @property
    def node_id(self) -> str: ...
    @property
    def listen_address(self) -> str: ...
    @property
    def peer_addresses(self) -> tuple[str, ...]: ...
    @property
    def etcd_scheme(self) -> str: ...
    @property
    def token(self) -> str: ...
    @property
    def tls(self) -> _PeerTls | None: ...
    @property
    def peer_timeout_s(self) -> float: ...
    @property
    def retry_interval_s(self) -> float: ...
    @property
    def retries_max(self) -> int: ...

@final
class Replication:
    """Replication of a store. Dropping it stops it. Stop it before the store is closed."""

    @property
    def address(self) -> str:
        """The peer port as host:port, with the selected port."""

    def state(self) -> dict[str, object]:
        """Return the fields of `decube.model.replication.ReplicationState` without `tails`."""

    def tails(self) -> tuple[str, ...]:
        """Return the files with frames that were never replicated. Lists a directory."""

    def ask_peers(self) -> None:
        """Ask the peers whether this primary was replaced. Blocks for at most two seconds."""

    def announce(self, rest: str, grpc: str, etcd: str) -> None:
        """Send the addresses of the ports to the peers, "" for none. Dials them from now on."""

    def promote(self, force: bool = False) -> None:
        """Become the primary of a new term. Blocks while the whole store is written.

        Kinds: `role_held`, `copy_missing` without `force`, and those of `DumpInstaller.commit`.
        """

    def demote(self) -> None:
        """Become a standby. Blocks briefly. Kinds: `role_held`."""

    def copy_revisions(
        self, revisions: list[tuple[int, list[tuple[bytes, bytes | None, int]]]]
    ) -> int:
        """Apply revisions of the primary, each with its writes: key, value (None: delete), lease.

        Returns the new revision of the store. Blocks for the disk. Kinds: `not_standby`,
        `revision_gap` (wanted), `fed`, `bad_argument` (entries), and those of `submit_txn`.
        """

    def stop(self) -> None:
        """Disconnect from the peers. Blocks briefly. Idempotent."""

@final
class RangePages:
    """The result of a range read. Its key-values become Python objects page by page."""

    @property
    def revision(self) -> int:
        """The revision of the store."""

    @property
    def count(self) -> int:
        """The number of keys in the range, regardless of the limit."""

    @property
    def more(self) -> bool:
        """Whether the limit truncated the result."""

    def take(self, records_max: int) -> tuple[KeyValue, ...]:
        """Take the next records; an empty list after the last."""

@final
class Watch:
    """A watch. Dropping it ends it."""

    @property
    def id(self) -> int:
        """The id that `Engine.take` returns."""

    @property
    def revision(self) -> int:
        """The revision of the store when the watch was created."""

    def take(self, bytes_max: int) -> list[_WatchItem]:
        """Drain about `bytes_max` of items. Once empty, `Engine.take` reports new ones."""

    def request_progress(self) -> None:
        """Request a progress notification, after all pending events. Unsynced watches get none."""

    def close(self) -> None:
        """Cancel the watch. Idempotent."""

@final
class Dump:
    """An open dump of the store: the bytes of a checkpoint file. Dropping it closes it.

    Compactions keep its data while it is open and read at least once a minute.
    """

    @property
    def revision(self) -> int:
        """The revision of the dump's contents."""

    def take(self, bytes_max: int) -> bytes:
        """Take about the next `bytes_max` bytes; none after the end. Blocks.

        Kind: `dump_lost`: it was closed or idle for too long, or the store was restored.
        """

    def write_file(self, path: PathLike[str], bytes_max: int) -> tuple[int, str, bool]:
        """Write the next bytes to a file. Return their size and SHA-256, and if the dump ended."""

    def sha256(self) -> str:
        """Return the digest of all bytes that were written to files."""

    def close(self) -> None:
        """Release the dump. Idempotent."""

type _DumpItem = (
    # sequence, term, revision, compact revision
    tuple[Literal["head"], int, int, int, int]
    # enabled, revision
    | tuple[Literal["auth"], bool, int]
    # name, bcrypt hash, if it has no password, roles
    | tuple[Literal["user"], str, bytes, bool, list[str]]
    # name, permissions: access, key, range end
    | tuple[Literal["role"], str, list[tuple[Literal["read", "write", "readwrite"], bytes, bytes]]]
    # member, kind
    | tuple[Literal["alarm"], int, Literal["no_space", "corrupt"]]
    # lease, TTL in seconds, wall time in seconds when it runs out
    | tuple[Literal["lease"], int, int, float]
    | tuple[Literal["put"], _KeyValue]
    # key, revision
    | tuple[Literal["tombstone"], bytes, int]
)

@final
class DumpEncoder:
    """Encodes a dump of any store: leases in order, then keys in order. Validates nothing."""

    def __new__(
        cls, revision: int, compact_revision: int, cluster_id: int, member_id: int
    ) -> DumpEncoder: ...
    def lease(self, lease_id: int, ttl_s: int, expires_at_s: float) -> None:
        """Add a lease. `expires_at_s` is wall time."""

    def put(
        self,
        key: bytes,
        value: bytes,
        create_revision: int,
        mod_revision: int,
        version: int,
        lease_id: int,
    ) -> None:
        """Add a key."""

    def ready_bytes(self) -> int:
        """Return how many bytes `take` would return."""

    def take(self) -> bytes:
        """Take the finished bytes."""

    def finish(self) -> bytes:
        """End the dump and take the rest."""

@final
class DumpInstaller:
    """Installs a dump into the store. Dropping it discards the dump. All calls block.

    Kinds: `corrupt` (offset) and `newer_format` for the dump, `io` (path, errno), `not_primary`
    and `not_standby` for a store with the wrong role.
    """

    def push(self, data: bytes) -> None:
        """Check the next bytes and write them to a temporary file."""

    def expect_file(self, path: PathLike[str], bytes_max: int, digested: bool) -> None:
        """Queue a file to be read ahead. Raises `OSError`."""

    def push_file(self) -> tuple[int, str | None]:
        """Add the next queued file. Returns its size and SHA-256. Raises `OSError`."""

    def commit(self) -> tuple[int, int, int]:
        """Install the dump, and return the store's new revision, sequence number and term.

        `restore` takes the keys at a revision above all earlier ones. `reseed` takes everything
        from the dump. Watches end as compacted.
        """

    def close(self) -> None:
        """Discard the dump, unless it was committed. Idempotent."""

@final
class DumpDecoder:
    """Reads and checks a dump in pieces.

    Kinds: `corrupt` (offset), `newer_format` (found, supported).
    """

    def __new__(cls) -> DumpDecoder: ...
    def feed(self, data: bytes) -> list[_DumpItem]:
        """Add the next bytes and return the complete items."""

    def finish(self) -> int:
        """Check that the dump is complete, and return its length in bytes."""

    def origin(self) -> tuple[int, int, float] | None:
        """Return cluster, member and wall time of creation; None before the header is read."""

@final
class PartsDigest:
    """SHA-256 of a stream and of its parts, about as fast as one digest."""

    def __new__(cls) -> PartsDigest: ...
    def update(self, data: bytes) -> None:
        """Hash the next bytes. Blocks for large inputs."""

    def cut(self) -> str:
        """End a part and return its digest in hex."""

    def hexdigest(self) -> str:
        """Return the digest of the stream in hex."""

def purge_free_memory() -> None:
    """Return the free pages of the core's allocator to the system."""

def lz4_compress(data: bytes, dictionary: bytes) -> bytes:
    """Compress data into a block, which begins with the data's length: 32 bits, little-endian."""

def lz4_decompress(block: bytes, dictionary: bytes) -> bytes:
    """Decompress a block of `lz4_compress`, with the same dictionary. Raises `ValueError`."""

# wall time in seconds since the epoch, level, target, message, fields
type _LogEvent = tuple[float, str, str, str, dict[str, str | int | float | bool]]

@final
class LogQueue:
    """The log events of the Rust core. A full queue drops new events.

    A process can have one; a second raises kind `bad_argument` (field `log`).
    """

    @staticmethod
    def open(level: str, events_max: int) -> LogQueue:
        """Collect events of `level` (error, warn, info, debug) and above."""

    def fileno(self) -> int:
        """Return a descriptor that is readable while `take` has data. Never read it."""

    def take(self) -> tuple[list[_LogEvent], int]:
        """Take new events, and the number of dropped ones."""
