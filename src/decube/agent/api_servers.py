"""Tracks the addresses of all API servers, for failover and for `kubectl logs` and `exec`.

The endpoints are only the running servers. One that has left them may be the first to come back,
so it stays a server to try until the cluster no longer lists its host.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.client.destination import FailoverList, ServerAddress
from decube.kit.errors import system_reason
from decube.kit.files import replace_file
from decube.kube.metadata import annotations_of
from decube.kube.networks import SERVERS_ANNOTATION

if TYPE_CHECKING:
    from pathlib import Path

    from decube.agent.node_state.services import ServiceAndEndpointInformers
    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.kube.api import EndpointSlice

_SLICE_KEY: Final = ("default", "kubernetes")
_DEFAULT_PORT: Final = 443
_ABSENT_MAX: Final = 6
"""Without a list of servers, as on an external etcd, nothing says which ones are gone."""
_log = structlog.get_logger("decube.agent")


class ApiServerAddressTracker:
    """Tracks the EndpointSlice of the Service `kubernetes`, for failover between API servers.

    The addresses are saved to a file for the next start, when the configured server may be gone.
    """

    def __init__(self, config: ClientConfig, file: Path) -> None:
        destination = config.destination
        self._configured = ServerAddress(destination.host, destination.port or _DEFAULT_PORT)
        self._file = file
        self._changed = asyncio.Event()
        self._known = _read_saved_server_addresses(file)
        self.addresses = FailoverList((self._configured, *self._known))
        self.running = frozenset(self.addresses.all())
        """The endpoints and the configured address. At first, all saved ones count as running."""
        self.client_config = config._replace(
            destination=destination._replace(failover=self.addresses)
        )

    async def run(self, informers: ServiceAndEndpointInformers) -> None:
        """Copy API server addresses from their EndpointSlice to memory and disk until cancelled."""
        async for changes in informers.slices.changes():
            for key, endpoint_slice in changes:
                if key == _SLICE_KEY and endpoint_slice is not None:
                    await self.update(endpoint_slice)

    async def update(self, endpoint_slice: EndpointSlice) -> None:
        """Use and save the servers of the EndpointSlice, and the known ones that may return."""
        if not (addresses := _api_server_addresses_in_slice(endpoint_slice)):
            return
        listed = annotations_of(endpoint_slice).get(SERVERS_ANNOTATION)
        absent = [server for server in self._known if server not in addresses]
        if listed is not None:
            awaited = set(listed.split(",")) - {address.host for address in addresses}
            absent = [server for server in absent if server.host in awaited]
        self._known = [*addresses, *absent[:_ABSENT_MAX]]
        # Keep the configured address: it may be a load balancer.
        previous, self.running = self.running, frozenset((*addresses, self._configured))
        self.addresses.replace((*self._known, self._configured))
        for server in previous - self.running:
            self.addresses.put_last(server)
        self._changed.set()
        content = "".join(f"{address.host} {address.port}\n" for address in self._known)
        try:
            await asyncio.to_thread(replace_file, self._file, content.encode())
        except OSError as error:
            reason = system_reason(error)
            _log.warning("cannot save the addresses of the API servers", reason=reason)

    async def wait_for_change(self, previous: frozenset[ServerAddress]) -> frozenset[ServerAddress]:
        """Wait until the running API servers differ from `previous`, and return them."""
        while self.running == previous:
            self._changed.clear()
            await self._changed.wait()
        return self.running


def _api_server_addresses_in_slice(endpoint_slice: EndpointSlice) -> list[ServerAddress]:
    """Return the addresses in the `kubernetes` EndpointSlice, which never has loopback IPs."""
    port = next((entry["port"] for entry in endpoint_slice.get("ports") or ()), _DEFAULT_PORT)
    endpoints = endpoint_slice.get("endpoints") or ()
    return [ServerAddress(host, port) for endpoint in endpoints for host in endpoint["addresses"]]


def _read_saved_server_addresses(file: Path) -> list[ServerAddress]:
    addresses = []
    with suppress(OSError, ValueError):
        for line in file.read_text().splitlines():
            host, port = line.split()
            addresses.append(ServerAddress(host, int(port)))
    return addresses
