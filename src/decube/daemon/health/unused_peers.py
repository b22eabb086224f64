"""Makes a server unhealthy that lists other servers as its peers, but shares no data with them.

An earlier example file listed `node-1` to `node-3`, and many single servers still have it. So peers
count once one of them is known to exist: it has an IP address, or a name that resolves.
"""

from __future__ import annotations

import socket
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.config.replication import describe_unused_peers, unused_peers
from decube.kit.clock import SystemClock
from decube.kit.tasks import run_in_network_thread

if TYPE_CHECKING:
    from decube.config.settings import Settings

_INTERVAL_S: Final = 30.0


class UnusedPeers:
    """The standing problem of a server with peers and without a role."""

    def __init__(self, settings: Settings) -> None:
        self._peers = unused_peers(settings)
        self._description = "; ".join(describe_unused_peers(self._peers))
        self._exist = any(peer.is_ip for peer in self._peers)

    def problem(self) -> str:
        """Return the problem with its remedy, or ""."""
        return self._description if self._exist else ""

    async def run(self) -> None:
        """Look the names of the peers up until one exists. They may start later."""
        while True:
            for peer in () if self._exist else self._peers:
                with suppress(OSError, UnicodeError):
                    await run_in_network_thread(partial(socket.getaddrinfo, peer.host, None))
                    self._exist = True
            await SystemClock().sleep(_INTERVAL_S)
