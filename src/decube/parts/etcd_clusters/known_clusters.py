"""The etcd clusters that a server of DeCube shows: its own, and those of the named managers.

Managers are asked at most once a second, however many pages show the answer. Several of one cluster
count once, also while some of them do not answer.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, Protocol

import msgspec

from decube.kit.errors import DecubeError, Unavailable, system_reason
from decube.kit.http.messages import is_success
from decube.kit.http.urls import open_url
from decube.kit.network_threads import in_network_thread
from decube.parts.etcd_clusters.types import ClusterStatus, KnownCluster

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Sequence

    from decube.kit.clock import Clock

ANSWER_S_MAX: Final = 5.0
FRESH_S: Final = 1.0
_LOOK_S: Final = 2.0
_BYTES_MAX: Final = 1 << 20


class StatusSource(Protocol):
    """The service of a manager in this process."""

    async def status(self) -> ClusterStatus:
        """Describe its cluster."""
        ...


class KnownClusters:
    """Asks the managers. `own` is that of this server, `managers` are addresses of others."""

    def __init__(self, own: StatusSource | None, managers: Sequence[str], clock: Clock) -> None:
        self._own = own
        self._managers = managers
        self._clock = clock
        self._ids: dict[str, str] = {}
        self._asking = asyncio.Lock()
        self._found: list[KnownCluster] = []
        self._asked_s = -FRESH_S

    async def look(self) -> list[KnownCluster]:
        """Return the clusters, this server's first."""
        if self._own is None and not self._managers:
            return []
        async with self._asking:
            if self._clock.monotonic_s() - self._asked_s >= FRESH_S:
                self._found = await self._ask()
                self._asked_s = self._clock.monotonic_s()
            return self._found

    async def changes(self) -> AsyncGenerator[None]:
        """Yield whenever the answer changed, until it is closed. Ends without any cluster."""
        before: list[KnownCluster] | None = None
        while self._own is not None or self._managers:
            found = await self.look()
            if found != before:
                before = found
                yield
            await self._clock.sleep(_LOOK_S)

    async def _ask(self) -> list[KnownCluster]:
        answers = await asyncio.gather(*(self._ask_manager(one) for one in self._managers))
        if self._own is not None:
            answers.insert(0, await self._ask_own(self._own))
        for answer in answers:
            if answer.status is not None and answer.status.cluster_id:
                known = (one.api_address for one in answer.status.machines if one.api_address)
                names = (answer.manager, *known)
                self._ids |= dict.fromkeys(names, answer.status.cluster_id)
        # The first answer about each cluster counts, or the first failure without any.
        found: dict[str, KnownCluster] = {}
        for answer in answers:
            cluster = self._ids.get(answer.manager, answer.manager)
            if cluster not in found or (found[cluster].status is None and answer.status):
                found[cluster] = answer
        return list(found.values())

    async def _ask_own(self, own: StatusSource) -> KnownCluster:
        try:
            return KnownCluster(status=await own.status())
        except DecubeError as error:
            return KnownCluster(problem=error.message)

    async def _ask_manager(self, address: str) -> KnownCluster:
        try:
            async with asyncio.timeout(2 * ANSWER_S_MAX):
                status = await in_network_thread(lambda: _read(address))
        except TimeoutError:
            return KnownCluster(manager=address, problem="its manager answers too slowly")
        except DecubeError as error:
            return KnownCluster(manager=address, problem=error.message)
        return KnownCluster(manager=address, status=status)


def _read(address: str) -> ClusterStatus:
    """Ask a manager at its `apiAddr`, which has no TLS. Raises `Unavailable`."""
    try:
        with open_url(f"http://{address}/cluster", timeout_s=ANSWER_S_MAX) as response:
            if not is_success(response.status):
                raise Unavailable(f"its manager does not answer: {response.reason}")
            return msgspec.json.decode(response.read(_BYTES_MAX), type=ClusterStatus)
    except (OSError, ValueError) as error:
        text = system_reason(error) if isinstance(error, OSError) else str(error)
        raise Unavailable(f"its manager does not answer: {text}") from error
