"""Sends the renewals of an agent's virtual addresses and fences to the servers, with hedging.

A request to a dead server, or one during an election of the store, gets no response. Waiting for a
timeout would use up the lease, so the request is repeated at the next server while the earlier
ones continue. A duplicate must therefore do no harm.

The connections are not the agent's others: giving up on them must not end its watches.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec

from decube.client.destination import FailoverList
from decube.client.kubernetes.client import KubernetesClient
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.client.destination import ServerAddress
    from decube.client.kubernetes.kubeconfig import ClientConfig

_HEDGE_AFTER_S: Final = 0.5
_ATTEMPTS_MAX: Final = 5


class HedgedClient[ResponseT: msgspec.Struct]:
    """Posts to one path. Starts with the server that has responded last."""

    def __init__(
        self,
        config: ClientConfig,
        path: str,
        response_type: type[ResponseT],
        servers: Callable[[], Sequence[ServerAddress]],
    ) -> None:
        self._config, self._servers = config, servers
        self._path, self._response_type = path, response_type
        self._clients: dict[ServerAddress, KubernetesClient] = {}
        self._first = 0

    async def send(self, request: msgspec.Struct) -> ResponseT:
        """Return the first response of any server. Raises `Unavailable`."""
        servers, cause = self._servers(), "timeout"
        for gone in self._clients.keys() - servers:
            self._clients.pop(gone).close()
        pending: dict[asyncio.Task[ResponseT | str], int] = {}
        try:
            for index in range(self._first, self._first + _ATTEMPTS_MAX):
                server = servers[index % len(servers)]
                pending[asyncio.create_task(self._attempt(server, request))] = index
                done, _ = await asyncio.wait(
                    pending, timeout=_HEDGE_AFTER_S, return_when=asyncio.FIRST_COMPLETED
                )
                for task in done:
                    position, result = pending.pop(task), task.result()
                    if not isinstance(result, str):
                        self._first = position % len(servers)
                        return result
                    cause = result
        finally:
            await cancel_and_wait(*pending)
        self._first += _ATTEMPTS_MAX
        raise Unavailable(cause)

    def close(self) -> None:
        """Close the idle connections."""
        for client in self._clients.values():
            client.close()

    async def _attempt(self, server: ServerAddress, request: msgspec.Struct) -> ResponseT | str:
        """Return the response, or why there is none."""
        if server not in self._clients:
            destination = self._config.destination._replace(failover=FailoverList((server,)))
            self._clients[server] = KubernetesClient(self._config._replace(destination=destination))
        try:
            response = await self._clients[server].call("POST", self._path, request)
            return msgspec.convert(response, self._response_type)
        except (DecubeError, msgspec.ValidationError) as error:
            return str(error)
