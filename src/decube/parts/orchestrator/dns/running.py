"""The DNS server of a node."""

from __future__ import annotations

import asyncio
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import system_reason
from decube.parts.orchestrator.dns.answering import Answers
from decube.parts.orchestrator.dns.following import ClusterNames
from decube.parts.orchestrator.dns.forwarding import Forwarder
from decube.parts.orchestrator.dns.serving import DatagramServer, StreamServer, listening_sockets
from decube.parts.orchestrator.dns.zone import Zone
from decube.parts.orchestrator.node_state.problems import DNS_DEGRADED, Problem

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Sequence

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.dns.name_servers import NameServer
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
        self._answers = Answers(self._zone, Forwarder(self._others, clock))

    async def run(self) -> None:
        """Answer until cancelled. Raises `Unauthenticated`."""
        datagrams, stream = await self._listen()
        with datagrams, stream:
            self.port = datagrams.getsockname()[1]
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._names.run(), name="dns-names")
                tasks.create_task(DatagramServer(datagrams, self._answers).run(), name="dns-udp")
                tasks.create_task(StreamServer(stream, self._answers).run(), name="dns-tcp")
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
