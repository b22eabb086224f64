"""Tells a Service's owner, by events, where it meets the programs of a machine."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

from decube.agent.service_proxy.reserved_rules import format_frontend_address
from decube.kube.protocols import PROTOCOLS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from decube.agent.service_proxy.desired_state import DesiredProxyState
    from decube.agent.service_proxy.machine import MachineAddresses
    from decube.kube.api import Service
    from decube.kube.metadata import ObjectKey

    RecordWarning = Callable[[Service, str, str], None]
    """Records a warning about a Service, with a reason and a message."""


class ServiceEventReporter:
    """Records an event when a Service loses a reserved address, or takes a program's port."""

    def __init__(
        self, desired: DesiredProxyState, machine: MachineAddresses, record: RecordWarning
    ) -> None:
        self._desired = desired
        self._machine = machine
        self._record = record
        self._recorded: set[tuple[str, str, str]] = set()

    def record_new_events(self, *, takes_ports: bool) -> None:
        """Record what has begun since the last call. Only nftables `takes_ports` from sockets."""
        desired, current = self._desired, set()
        warnings = [
            (key, "ReservedAddress", f"the node {desired.node.name} skips an address: {message}")
            for key, message in desired.reserved_errors.items()
        ]
        for key, reason, message in (*warnings, *(self._taken_ports() if takes_ports else ())):
            if service := desired.service(key):
                current.add(identity := (service["metadata"].get("uid", ""), reason, message))
                if identity not in self._recorded:
                    self._record(service, reason, message)
        self._recorded = current

    def _taken_ports(self) -> Iterator[tuple[ObjectKey, str, str]]:
        desired = self._desired
        taken: defaultdict[tuple[ObjectKey, str], set[str]] = defaultdict(set)
        for listener, program in self._machine.listeners.items():
            for ip in self._machine.ips:
                address = f"{ip} . {PROTOCOLS[listener.protocol]} . {listener.port}"
                if address in desired.frontends and listener.accepts(ip):
                    taken[desired.service_owning_address(address), program].add(address)
        for (key, program), addresses in taken.items():
            message = (
                f"the Service {'/'.join(key)} takes "
                f"{', '.join(map(format_frontend_address, sorted(addresses)))} from "
                f"{program or 'another program'} on the node {desired.node.name}: use another "
                "port, or add this one to orchestrator.reserved_addresses"
            )
            yield key, "PortTaken", message
