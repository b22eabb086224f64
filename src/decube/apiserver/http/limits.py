"""Limits on concurrent requests, in total and for each tenant (`access.users.tenant_of`)."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import asynccontextmanager, contextmanager
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.process.open_files import open_file_limit
from decube.kube.errors import StatusError
from decube.kube.kinds import CONFIG_MAPS, SECRETS
from decube.kube.node_users import NODE_USER_PREFIX
from decube.serving.rest.transport.listener import ConnectionLimits

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from decube.apiserver.http.request_info import ResourceRequest

_RETRY_S: Final = 1
_CONNECTIONS_MAX: Final = 40_000
"""5,000 agents have three or four each, and twice as many while the server is slow."""


class InFlightLimits(NamedTuple):
    """The maximum numbers of concurrent lists and watches."""

    lists: int = 200
    lists_per_user: int = 100
    watches: int = 16_000
    watches_per_user: int = 12_000


DEFAULT_LIMITS: Final = InFlightLimits()


class InFlightLimiter:
    """Limits concurrent lists or watches, in total and for each tenant.

    A tenant's share shrinks with the free slots, so that a few tenants cannot take them all.
    `label` names the type of request in the message of the 429 error.
    """

    def __init__(self, label: str, running_max: int, per_user_max: int) -> None:
        self._label = label
        self._running_max = running_max
        self._per_user_max = per_user_max
        self._running: Counter[str] = Counter()
        self._total = 0

    @contextmanager
    def hold_in_flight_slot(self, tenant: str, *, is_optional: bool = False) -> Iterator[None]:
        """Count a tenant's request as in flight during a `with` block. Raises 429 at the limit.

        An optional request is rejected earlier: when all users together have the limit of one.
        """
        total_max = self._per_user_max if is_optional else self._running_max
        if self._total >= total_max:
            raise self._too_many_requests_error(f"the server runs {total_max} {self._label}")
        held, reserved = self._running[tenant], self._running_max - self._per_user_max
        free = self._running_max - self._total
        if held >= self._per_user_max or held * reserved >= free * self._per_user_max:
            raise self._too_many_requests_error(f"{tenant} runs {held} {self._label}")
        self._running[tenant] += 1
        self._total += 1
        try:
            yield
        finally:
            self._running[tenant] -= 1
            self._total -= 1
            if not self._running[tenant]:
                del self._running[tenant]

    @staticmethod
    def _too_many_requests_error(state: str) -> StatusError:
        message = f"too many requests: {state}, which is the limit; try again later"
        return StatusError("TooManyRequests", message, retryAfterSeconds=_RETRY_S)


class SharedTurns:
    """A semaphore of which one tenant can neither hold nor wait for more than a share."""

    def __init__(self, running_max: int, per_tenant_max: int) -> None:
        self.unfinished: Counter[str] = Counter()
        """The number of requests that run or wait, by tenant."""
        self._running = asyncio.Semaphore(running_max)
        self._per_tenant_max = per_tenant_max
        self._shares: dict[str, asyncio.Semaphore] = {}

    @asynccontextmanager
    async def turn(self, tenant: str) -> AsyncIterator[None]:
        """Wait until a tenant's request may run."""
        self.unfinished[tenant] += 1
        share = self._shares.setdefault(tenant, asyncio.Semaphore(self._per_tenant_max))
        try:
            async with share, self._running:
                yield
        finally:
            self.unfinished[tenant] -= 1
            if not self.unfinished[tenant]:
                del self.unfinished[tenant], self._shares[tenant]


def is_optional_watch(user: str, target: ResourceRequest) -> bool:
    """Return whether a watch must leave room for others.

    Agents watch each mounted ConfigMap and Secret, but can poll instead. They need all their other
    watches, including the pod network's in `kube-system`.
    """
    is_volume_source = target.kind in (CONFIG_MAPS, SECRETS) and target.namespace != "kube-system"
    return is_volume_source and user.startswith(NODE_USER_PREFIX)


def connection_limits() -> ConnectionLimits:
    """Return the limits of the port. Its connections leave descriptors for the store's files."""
    return ConnectionLimits(
        timeout_s=60.0,
        header_bytes_max=64 * 1024,
        connections_max=min(_CONNECTIONS_MAX, open_file_limit() * 19 // 20),
        streamed_suffixes=(),
    )
