"""The port of a store in a storage cluster, which only `decube.store.front_end` uses."""

# ruff: noqa: PYI021 - this stub is the module's documentation; stubtest compares both

from os import PathLike
from typing import Protocol, final

from decube._native_listener import EtcdListenerOptions

class _FrontEndOptions(Protocol):
    """`decube.store.front_end.FrontEndOptions`."""

    @property
    def postgres_url(self) -> str | None: ...
    @property
    def postgres_position(self) -> tuple[int, ...]: ...
    @property
    def endpoints(self) -> tuple[str, ...]: ...
    @property
    def ca_file(self) -> PathLike[str] | None: ...
    @property
    def cert_file(self) -> PathLike[str] | None: ...
    @property
    def key_file(self) -> PathLike[str] | None: ...
    @property
    def timeout_s(self) -> float: ...
    @property
    def takeover_s(self) -> float: ...
    @property
    def txn_operations_max(self) -> int: ...
    @property
    def secret(self) -> bytes: ...
    @property
    def first_revision(self) -> int: ...

@final
class FrontEnd:
    """A port that serves etcd's API on a store in a storage cluster. Dropping it stops it."""

    @staticmethod
    def open(options: _FrontEndOptions, listener: EtcdListenerOptions) -> FrontEnd:
        """Connect to the cluster and serve the port. Blocks until the cluster responds.

        Kinds: `unreachable`, `rolled_back`, `address_in_use` (address), `io` (errno),
        `bad_argument` (field).
        """

    @property
    def address(self) -> str:
        """The address as host:port, with the selected port."""

    def secret(self) -> bytes:
        """Return what clients show to reach DeCube's objects."""

    def postgres_position(self) -> list[int] | None:
        """Read the position of the database; None if that fails, or on another engine. Blocks."""

    def tls_status(self) -> tuple[int, str | None, int] | None:
        """See `EtcdListener.tls_status`."""

    def revoke_certificates(self, revoked_before_s: dict[str, int]) -> None:
        """See `EtcdListener.revoke_certificates`."""

    def stop(self, grace_s: float) -> bool:
        """Stop like `EtcdListener.stop`, then let another server write."""
