"""The etcd port of a store whose data is in PostgreSQL or in a TiKV cluster.

The port is Rust (`crates/front-end`). Programs use it like any etcd, and this server through
`decube.store.remote`. Only clients with the server secret can access DeCube's own keys.
"""

from __future__ import annotations

import asyncio
import secrets
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from decube import _native
from decube.model.reserved_keys import SECRET_HEADER
from decube.store.embedded import EtcdListener
from decube.store.embedded.errors import translate
from decube.store.postgres_hints import hint_for_postgres_error

if TYPE_CHECKING:
    from decube.store.embedded import EtcdListenerOptions
    from decube.store.remote.options import Metadata


_SECRET_BYTES: Final = 32


def _new_secret() -> bytes:
    return secrets.token_hex(_SECRET_BYTES).encode()


class FrontEndOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Where the data is. Without `postgres_url` and `endpoints` it is in memory, for tests.

    `endpoints` are the placement drivers of TiKV, and the PEM files are for all its
    servers. `secret` and `first_revision` are used if the store is new; later servers adopt the
    stored ones. A server takes over when the current writer has sent no heartbeat for
    `takeover_s`. A database that is older than `postgres_position` is marked as rolled back.
    """

    postgres_url: str | None = None
    postgres_position: tuple[int, ...] = ()
    endpoints: tuple[str, ...] = ()
    ca_file: Path | None = None
    cert_file: Path | None = None
    key_file: Path | None = None
    timeout_s: float = 5.0
    takeover_s: float = 4.0
    txn_operations_max: int = 128
    secret: bytes = msgspec.field(default_factory=_new_secret)
    first_revision: int = 1


class FrontEndPort(EtcdListener):
    """The etcd listener of a shared store. When it stops, another server can take over at once."""

    def __init__(self, native: _native.FrontEnd) -> None:
        super().__init__(native)
        self._front_end = native
        self._secret = native.secret().decode()

    @classmethod
    async def open(cls, options: FrontEndOptions, listener: EtcdListenerOptions) -> FrontEndPort:
        """Connect to the cluster and serve the port.

        Raises `Unavailable` (`reason` `unreachable`: the cluster; `rolled_back`; `address_in_use`),
        `Denied` if the address cannot be used, and `Invalid` for unusable certificates, a cluster
        with another API version, or a database that rejects the user.
        """
        try:
            native = await asyncio.to_thread(_native.FrontEnd.open, options, listener)
        except _native.StoreError as error:
            failure = translate(error)
            if options.postgres_url and (hint := hint_for_postgres_error(failure.message)):
                failure.details = {"hint": hint, **failure.details}
            raise failure from None
        return cls(native)

    async def postgres_position(self) -> tuple[int, ...] | None:
        """Return the value for the option of the next start, or None if it cannot be read."""
        position = await asyncio.to_thread(self._front_end.postgres_position)
        return None if position is None else tuple(position)

    async def identify(self) -> Metadata:
        """Return the gRPC metadata with the server secret; see `RemoteOptions.identify`."""
        return ((SECRET_HEADER, self._secret),)
