"""The servers that an agent can use: any one for requests, and all for the streams of clients."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.client.destination import FailoverList, ServerAddress
from decube.kit.durable_files import replace_file
from decube.kit.errors import system_reason

if TYPE_CHECKING:
    from pathlib import Path

    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.node_state.services import ServiceInformers

_SLICE: Final = ("default", "kubernetes")
_PORT: Final = 443
_log = structlog.get_logger("decube.agent")


class Servers:
    """Follows the endpoints of the Service `kubernetes`.

    The file keeps them for the next start, when the server that the agent joined may be gone.
    """

    def __init__(self, access: ClientConfig, file: Path) -> None:
        to = access.destination
        self._joined = ServerAddress(to.host, to.port or _PORT)
        self._file = file
        self._changed = asyncio.Event()
        self.places = FailoverList((self._joined, *_read(file)))
        self.access = access._replace(destination=to._replace(failover=self.places))

    async def follow(self, objects: ServiceInformers) -> None:
        """Take over changes until cancelled."""
        async for changes in objects.slices.changes():
            for key, item in changes:
                if key != _SLICE or item is None or not (found := _places_in(item)):
                    continue
                # The agent may have joined through an address of all servers.
                self.places.replace((*found, self._joined))
                self._changed.set()
                text = "".join(f"{place.host} {place.port}\n" for place in found)
                try:
                    await asyncio.to_thread(replace_file, self._file, text.encode())
                except OSError as error:
                    reason = system_reason(error)
                    _log.warning("the addresses of the servers are not kept", reason=reason)

    async def wait(self, known: frozenset[ServerAddress]) -> frozenset[ServerAddress]:
        """Return the servers as soon as they are others than the known ones."""
        while (now := frozenset(self.places.all())) == known:
            self._changed.clear()
            await self._changed.wait()
        return now


def _places_in(item: Object) -> list[ServerAddress]:
    """Return the addresses in a slice. A server that only listens on loopback is not there."""
    port = next((one["port"] for one in item.get("ports") or ()), _PORT)
    endpoints = item.get("endpoints") or ()
    return [ServerAddress(host, port) for endpoint in endpoints for host in endpoint["addresses"]]


def _read(file: Path) -> list[ServerAddress]:
    found = []
    with suppress(OSError, ValueError):
        for line in file.read_text().splitlines():
            host, port = line.split()
            found.append(ServerAddress(host, int(port)))
    return found
