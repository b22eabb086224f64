"""The DNS server of a node."""

from __future__ import annotations

import asyncio
import struct
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import Invalid, system_reason
from decube.kit.portions import in_portions
from decube.parts.orchestrator.dns.forwarder import Forwarder
from decube.parts.orchestrator.dns.listeners import TcpListener, UdpListener, listening_sockets
from decube.parts.orchestrator.dns.resolver import Resolver
from decube.parts.orchestrator.dns.zone import Zone, service_records
from decube.parts.orchestrator.node_state.problems import DNS_DEGRADED, Problem
from decube.parts.orchestrator.node_state.services import EndpointSliceIndex

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Sequence

    from decube.client.kubernetes.informer import SharedInformer
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.dns.resolv_conf import NameServer
    from decube.parts.orchestrator.dns.zone import Names
    from decube.parts.orchestrator.model.metadata import ObjectKey
    from decube.parts.orchestrator.node_state.problems import NodeProblems
    from decube.parts.orchestrator.node_state.services import ServiceInformers

_RETRY_S: Final = 2.0
_NOT_LISTENING: Final = Problem(DNS_DEGRADED, "DNSNotListening")
_log = structlog.get_logger("decube.dns")


class ClusterDns:
    """Answers at an address, which the machine can also get later.

    `upstreams` returns the servers for other names, like `ResolverFile.servers`. With port 0 the
    system chooses one; `port` has it when the server is ready.
    """

    def __init__(  # noqa: PLR0913 - what the agent decides
        self,
        objects: ServiceInformers,
        address: str,
        port: int,
        upstreams: Callable[[], Sequence[NameServer]],
        clock: Clock,
        *,
        problems: NodeProblems,
        domain: str = "cluster.local",
    ) -> None:
        self.port = port
        self._address = str(ip_address(address))
        self._listening = asyncio.Event()
        self._upstreams = upstreams
        self._clock = clock
        self._problems = problems
        self._zone = Zone(domain, address)
        self._names = ClusterNames(objects, self._zone, problems)
        self._answers = Resolver(self._zone, Forwarder(self._others, clock))

    async def run(self) -> None:
        """Answer until cancelled. Raises `Unauthenticated`."""
        datagrams, stream = await self._listen()
        with datagrams, stream:
            self.port = datagrams.getsockname()[1]
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._names.run(), name="dns-names")
                tasks.create_task(UdpListener(datagrams, self._answers).run(), name="dns-udp")
                tasks.create_task(TcpListener(stream, self._answers).run(), name="dns-tcp")
                _log.info("DNS answers", address=self._address, port=self.port)
                self._listening.set()

    async def wait_until_ready(self) -> None:
        """Wait until all names of the cluster are known and questions are answered."""
        await self._listening.wait()
        await self._names.complete.wait()

    async def _listen(self) -> tuple[socket.socket, socket.socket]:
        """Wait until no other server has the port: the other tasks of an agent do not need it."""
        while True:
            try:
                sockets = listening_sockets(self._address, self.port)
            except OSError as error:
                text = f"DNS cannot listen at {self._address}:{self.port}: {system_reason(error)}"
                self._problems.report(_NOT_LISTENING, text)
                await self._clock.sleep(_RETRY_S)
            else:
                self._problems.clear(_NOT_LISTENING)
                return sockets

    def _others(self) -> list[NameServer]:
        """Return the servers without this one, which the machine itself can use."""
        own = self._address, self.port
        return [server for server in self._upstreams() if server != own]


# MERGED Keeps the zone as the Services and EndpointSlices are.
# MERGED
# MERGED While the server of the API is away, the zone stays as it is.

_AT_ONCE: Final = 50
"""Changes between which questions can wait."""
_NO_NAMES: Final = Problem(DNS_DEGRADED, "ServiceWithoutNames")


class ClusterNames:
    """Follows services and their endpoints."""

    def __init__(self, objects: ServiceInformers, zone: Zone, problems: NodeProblems) -> None:
        self._problems = problems
        self._invalid: dict[str, str] = {}
        self._zone = zone
        self._objects = objects
        self._slices = EndpointSliceIndex()
        self._unknown: set[SharedInformer] = {objects.services, objects.slices}
        self.complete = asyncio.Event()
        """Set when everything has been read once."""

    async def run(self) -> None:
        """Follow until cancelled. Raises `Unauthenticated`."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow(self._objects.services), name="dns-services")
            tasks.create_task(self._follow(self._objects.slices), name="dns-endpoints")

    async def _follow(self, follower: SharedInformer) -> None:
        async for changes in follower.changes():
            is_slice = follower is self._objects.slices
            async for portion in in_portions(changes, _AT_ONCE):
                for key, found in portion:
                    for service in self._slices.replace(key, found) if is_slice else (key,):
                        self._update(service)
            self._problems.report_each(_NO_NAMES, self._invalid)
            self._unknown.discard(follower)
            if not self._unknown:
                self._zone.is_complete = True
                self.complete.set()

    def _update(self, key: ObjectKey) -> None:
        service = self._objects.services.objects.get(key)
        names: Names = {}
        title = f"Service {key[0]}/{key[1]}"
        self._invalid.pop(title, None)
        if service is not None:
            try:
                names = service_records(service, self._slices.of(key), self._zone.domain)
            except (Invalid, ValueError, LookupError, TypeError, struct.error) as error:
                # One service must not end the names of all others.
                self._invalid[title] = f"it has no names: {error}"
        self._zone.replace(key, names)
