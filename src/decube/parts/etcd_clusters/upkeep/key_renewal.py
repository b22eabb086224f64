"""Uses changed keys of the gossip without a restart."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kit.clock import Clock
    from decube.parts.etcd_clusters.gossip import Gossip
    from decube.parts.etcd_clusters.gossip_keys import GossipKeySource

_POLL_S: Final = 5.0
_log = structlog.get_logger("decube.cluster")


class GossipKeyReloader:
    """Reloads the gossip keys when their files change. An unusable file changes nothing."""

    def __init__(
        self, gossip: Gossip, source: GossipKeySource | None, keys: Sequence[bytes], clock: Clock
    ) -> None:
        self._gossip = gossip
        self._source = source
        self._keys = tuple(keys)
        self._clock = clock
        self._problem = ""

    async def run(self) -> None:
        """Poll the key files every few seconds, until cancelled."""
        while self._source is not None:
            await self._clock.sleep(_POLL_S)
            try:
                keys = self._source.read()
                if keys != self._keys:
                    self._gossip.set_keys(keys)
                    self._keys = keys
                    _log.info("gossip uses changed keys", keys=len(keys))
                self._problem = ""
            except DecubeError as error:
                if error.message != self._problem:
                    _log.error("gossip keeps its keys", error=error.message)
                self._problem = error.message
