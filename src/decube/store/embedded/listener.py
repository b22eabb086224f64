"""An etcd port that the Rust core serves."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.store.embedded.options import ListenerTlsStatus

if TYPE_CHECKING:
    from decube import _native

STOP_GRACE_S = 5.0


class EtcdListener:
    """The etcd port of an embedded store. Stop it before the store is closed."""

    def __init__(self, native: _native.EtcdListener | _native.FrontEnd) -> None:
        self._native = native
        self.address = native.address

    def tls_status(self) -> ListenerTlsStatus | None:
        """Return the state of the listener's certificate; None without TLS."""
        status = self._native.tls_status()
        if status is None:
            return None
        not_after_s, reload_error, handshake_failures = status
        return ListenerTlsStatus(
            not_after_s=not_after_s,
            reload_error=reload_error,
            handshake_failures=handshake_failures,
        )

    def revoke_certificates(self, revoked_before_s: dict[str, int]) -> None:
        """Close all connections, also later ones, with a user's certificate from before a time.

        This replaces the earlier call. Certificates that name a host are servers', and stay valid.
        """
        self._native.revoke_certificates(revoked_before_s)

    async def stop(self, grace_s: float = STOP_GRACE_S) -> None:
        """Stop accepting connections, and close open ones after `grace_s`. Idempotent."""
        await asyncio.to_thread(self._native.stop, grace_s)
