"""The DNS server of a node: its listeners, and the task that keeps its zone up to date."""

from __future__ import annotations

import asyncio
import struct
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.dns.compose_names import compose_records_by_name
from decube.agent.dns.forwarder import Forwarder
from decube.agent.dns.journal import DnsRecordsFile
from decube.agent.dns.listeners import (
    SocketBinder,
    TcpListener,
    UdpListener,
    bind_socket,
    bind_udp_and_tcp_sockets,
)
from decube.agent.dns.resolver import Resolver
from decube.agent.dns.zone import ClusterDnsZone, RecordsByName, service_dns_records_by_name
from decube.agent.node_state.problems import DNS_DEGRADED, NodeProblemTracker, NodeProblemType
from decube.agent.node_state.services import EndpointSliceIndex, ServiceAndEndpointInformers
from decube.kit.errors import Invalid, system_reason
from decube.kit.net.addresses import Address
from decube.kit.tasks import cooperative_batches, wait_at_most
from decube.kube.docker.compose_networks import has_names
from decube.model.cluster_networks import DEFAULT_NETWORKS

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterable, Sequence
    from pathlib import Path

    from decube.agent.dns.resolv_conf import NameServer
    from decube.client.kubernetes.informer import SharedInformer
    from decube.kit.clock import Clock
    from decube.kube.metadata import KubernetesObject, ObjectKey

_BIND_RETRY_S: Final = 2.0
_SAVE_RETRY_S: Final = 10.0
_BATCH_SIZE: Final = 50
"""The number of changes to process before yielding to queries."""
_NOT_LISTENING: Final = NodeProblemType(DNS_DEGRADED, "DNSNotListening")
_INVALID_SERVICE: Final = NodeProblemType(DNS_DEGRADED, "ServiceWithoutNames")
_ZONE_NOT_SAVED: Final = NodeProblemType(DNS_DEGRADED, "ZoneNotSaved")
_log = structlog.get_logger("decube.dns")


class ClusterDnsServer:
    """Serves cluster DNS on an IP, which need not be assigned to the host yet.

    `upstreams` returns the servers to forward to, like `ResolvConfReloader.name_servers`. With
    port 0 the kernel chooses a port, which is in `port` once the server is ready. With a
    `zone_file`, it answers from the last saved records until the informers have synced.
    `has_all_ports` is whether this node's proxy can forward all ports of a cluster IP.
    """

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        informers: ServiceAndEndpointInformers,
        address: str,
        port: int,
        upstreams: Callable[[], Sequence[NameServer]],
        clock: Clock,
        *,
        problems: NodeProblemTracker,
        domain: str = DEFAULT_NETWORKS.cluster_domain,
        zone_file: Path | None = None,
        bind: SocketBinder = bind_socket,
        has_all_ports: bool = False,
    ) -> None:
        self._bind = bind
        self.port = port
        self._address = str(ip_address(address))
        self._is_listening = asyncio.Event()
        self._upstreams = upstreams
        self._clock = clock
        self._problems = problems
        zone = ClusterDnsZone(domain, address)
        journal = None if zone_file is None else DnsRecordsFile(zone_file, zone)
        if journal is not None:
            journal.load()
        self._updater = _ZoneUpdater(
            informers, zone, problems, journal, has_all_ports=has_all_ports
        )
        self._resolver = Resolver(zone, Forwarder(self._upstreams_without_self, clock))

    async def run(self) -> None:
        """Serve DNS queries until cancelled. Raises `Unauthenticated`."""
        udp, tcp = await self._bind_sockets_with_retry()
        with udp, tcp:
            self.port = udp.getsockname()[1]
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._updater.run(), name="dns-zone")
                tasks.create_task(UdpListener(udp, self._resolver).run(), name="dns-udp")
                tasks.create_task(TcpListener(tcp, self._resolver).run(), name="dns-tcp")
                _log.info("DNS is listening", address=self._address, port=self.port)
                self._is_listening.set()

    async def wait_until_ready(self) -> None:
        """Wait until the server listens and its informers have synced."""
        await self._is_listening.wait()
        await self._updater.has_synced.wait()

    async def _bind_sockets_with_retry(self) -> tuple[socket.socket, socket.socket]:
        """Bind the sockets. While the port is in use, report a node problem and retry."""
        while True:
            try:
                sockets = bind_udp_and_tcp_sockets(self._address, self.port, self._bind)
            except OSError as error:
                address = Address(self._address, self.port)
                message = f"DNS cannot listen at {address}: {system_reason(error)}"
                self._problems.report(_NOT_LISTENING, message)
                await self._clock.sleep(_BIND_RETRY_S)
            else:
                self._problems.clear(_NOT_LISTENING)
                return sockets

    def _upstreams_without_self(self) -> list[NameServer]:
        """Return the upstream name servers without this server, to avoid a forwarding loop."""
        own = self._address, self.port
        return [server for server in self._upstreams() if server != own]


class _ZoneUpdater:
    """Updates the cluster's DNS records from the informers of Services and EndpointSlices."""

    def __init__(
        self,
        informers: ServiceAndEndpointInformers,
        zone: ClusterDnsZone,
        problems: NodeProblemTracker,
        journal: DnsRecordsFile | None,
        *,
        has_all_ports: bool,
    ) -> None:
        self._has_all_ports = has_all_ports
        self._informers = informers
        self._journal = journal
        self._zone = zone
        self._problems = problems
        self._slices = EndpointSliceIndex()
        self._errors: dict[str, str] = {}
        self._unsynced: set[object] = {informers.services, informers.slices}
        self._dirty = set(zone.records_by_service)
        """The Services to update; at first the saved ones, which may have been deleted since."""
        self._has_dirty = asyncio.Event()
        self.has_synced = asyncio.Event()

    async def run(self) -> None:
        """Update the cluster's DNS records until cancelled. Raises `Unauthenticated`."""
        services, slices = self._informers.services, self._informers.slices
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(
                self._watch_and_mark_services_dirty(services, lambda key, _: (key,)),
                name="dns-services",
            )
            tasks.create_task(
                self._watch_and_mark_services_dirty(slices, self._slices.update_or_delete_slice),
                name="dns-endpoints",
            )
            tasks.create_task(self._run_record_update_loop(), name="dns-records")

    async def _watch_and_mark_services_dirty[ObjectT: KubernetesObject](
        self,
        informer: SharedInformer[ObjectT],
        affected_services: Callable[[ObjectKey, ObjectT | None], Iterable[ObjectKey]],
    ) -> None:
        async for changes in informer.changes():
            async for batch in cooperative_batches(changes, _BATCH_SIZE):
                for change in batch:
                    self._dirty.update(affected_services(change.key, change.object))
            self._unsynced.discard(informer)
            if not self._unsynced:  # Before that, a headless Service would lose its records.
                self._has_dirty.set()

    async def _run_record_update_loop(self) -> None:
        is_saved = True
        while True:
            await wait_at_most(self._has_dirty.wait(), None if is_saved else _SAVE_RETRY_S)
            self._has_dirty.clear()
            dirty, self._dirty = self._dirty, set()
            changed: list[ObjectKey] = []
            async for batch in cooperative_batches(dirty, _BATCH_SIZE):
                changed += filter(self._update_service_records, batch)
            self._problems.report_or_clear_problem_with_details(_INVALID_SERVICE, self._errors)
            if changed or not (is_saved and self.has_synced.is_set()):
                self._zone.has_synced = True
                is_saved = await self._try_save_zone_to_file(changed)
            self.has_synced.set()

    async def _try_save_zone_to_file(self, changed: list[ObjectKey]) -> bool:
        try:
            if self._journal is not None:
                await self._journal.save(changed)
        except OSError as error:
            message = f"DNS will have old records while the agent restarts: {system_reason(error)}"
            self._problems.report(_ZONE_NOT_SAVED, message)
            return False
        self._problems.clear(_ZONE_NOT_SAVED)
        return True

    def _update_service_records(self, key: ObjectKey) -> bool:
        """Recompute a Service's DNS records, and return whether they have changed."""
        service = self._informers.services.objects.get(key)
        records: RecordsByName = {}
        subject = f"Service {key[0]}/{key[1]}"
        self._errors.pop(subject, None)
        if service is not None:
            slices, domain = self._slices.slices_of_service(key), self._zone.domain
            try:
                records = service_dns_records_by_name(service, slices, domain)
                if has_names(service):
                    records |= compose_records_by_name(
                        service, slices, domain, has_all_ports=self._has_all_ports
                    )
            except (Invalid, ValueError, LookupError, TypeError, struct.error) as error:
                # One invalid Service must not break DNS for all others.
                self._errors[subject] = f"it has no names: {error}"
        if records == self._zone.records_by_service.get(key, {}):
            return False
        self._zone.replace_service_records(key, records)
        return True
