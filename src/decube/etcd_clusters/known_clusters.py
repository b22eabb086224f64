"""Collects the status of etcd clusters for a DeCube server: its own, and the configured ones.

Managers are queried at most once a second, however many clients ask. Managers of the same cluster
yield one entry, even while some of them are unreachable.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, Protocol

import msgspec

from decube.etcd_clusters.types import ClusterStatus, KnownCluster
from decube.kit.errors import DecubeError, Unavailable, system_reason
from decube.kit.http.messages import is_success
from decube.kit.http.outgoing import send_request

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Sequence

    from decube.kit.clock import Clock

_TIMEOUT_S: Final = 5.0
FRESH_S: Final = 1.0
_POLL_S: Final = 2.0
_BYTES_MAX: Final = 1 << 20


class StatusSource(Protocol):
    """A manager in this process that can report its cluster's status."""

    async def status(self) -> ClusterStatus:
        """Return the status of the manager's cluster."""
        ...


class ClusterStatusCache:
    """Caches the status of the etcd clusters that this server manages or is configured to show."""

    def __init__(self, own: StatusSource | None, managers: Sequence[str], clock: Clock) -> None:
        self._own = own
        self._managers = managers
        self._clock = clock
        self._cluster_ids: dict[str, str] = {}
        self._lock = asyncio.Lock()
        self._clusters: list[KnownCluster] = []
        self._fetched_s = -FRESH_S

    async def statuses(self) -> list[KnownCluster]:
        """Return the status of each cluster, this server's first."""
        if self._own is None and not self._managers:
            return []
        async with self._lock:
            if self._clock.monotonic_s() - self._fetched_s >= FRESH_S:
                self._clusters = await self._fetch_all_statuses()
                self._fetched_s = self._clock.monotonic_s()
            return self._clusters

    async def changes(self) -> AsyncGenerator[None]:
        """Yield whenever a cluster's status changes. Ends at once if no cluster is configured."""
        previous: list[KnownCluster] | None = None
        while self._own is not None or self._managers:
            clusters = await self.statuses()
            if clusters != previous:
                previous = clusters
                yield
            await self._clock.sleep(_POLL_S)

    async def _fetch_all_statuses(self) -> list[KnownCluster]:
        results = await asyncio.gather(*(self._fetch_remote(address) for address in self._managers))
        if self._own is not None:
            results.insert(0, await self._fetch_local_status(self._own))
        for result in results:
            if result.status is not None and result.status.cluster_id:
                addresses = (
                    machine.api_address for machine in result.status.machines if machine.api_address
                )
                names = (result.manager, *addresses)
                self._cluster_ids |= dict.fromkeys(names, result.status.cluster_id)
        # Keep the first status of each cluster, or without any its first failure.
        clusters: dict[str, KnownCluster] = {}
        for result in results:
            cluster = self._cluster_ids.get(result.manager, result.manager)
            if cluster not in clusters or (clusters[cluster].status is None and result.status):
                clusters[cluster] = result
        return list(clusters.values())

    async def _fetch_local_status(self, own: StatusSource) -> KnownCluster:
        try:
            return KnownCluster(status=await own.status())
        except DecubeError as error:
            return KnownCluster(problem=error.message)

    async def _fetch_remote(self, address: str) -> KnownCluster:
        try:
            async with asyncio.timeout(2 * _TIMEOUT_S):
                status = await _request_cluster_status(address)
        except TimeoutError:
            return KnownCluster(manager=address, problem="its manager responds too slowly")
        except DecubeError as error:
            return KnownCluster(manager=address, problem=error.message)
        return KnownCluster(manager=address, status=status)


async def _request_cluster_status(address: str) -> ClusterStatus:
    """Fetch the cluster status from a manager's `apiAddr`, without TLS. Raises `Unavailable`."""
    url = f"http://{address}/cluster"
    try:
        response = await send_request("GET", url, timeout_s=_TIMEOUT_S, bytes_max=_BYTES_MAX)
        if not is_success(response.status):
            raise Unavailable(f"its manager responds with status {response.status}")
        return msgspec.json.decode(response.body, type=ClusterStatus)
    except (OSError, ValueError) as error:
        reason = system_reason(error) if isinstance(error, OSError) else str(error)
        raise Unavailable(f"its manager does not respond: {reason}") from error
