"""Two machines with pods, whose Service rules a test syncs step by step."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import TYPE_CHECKING

from tests.support.nodes.pod_network import Pod, PodNetwork, ask
from tests.support.orchestrator.services import Object, changes, endpoint, node

from decube.agent.service_proxy.desired_state import DesiredProxyState
from decube.agent.service_proxy.nftables import NftablesProxier
from decube.kit.net.ip_families import ip_family_of

if TYPE_CHECKING:
    from tests.support.network.switch import MachineNetwork


class Proxy:
    """The rules of one machine."""

    def __init__(self, machine: MachineNetwork, number: int, pod_cidr: str) -> None:
        self.machine = machine
        self.desired = DesiredProxyState(f"node-{number}", ip_family_of(pod_cidr))
        self.rules = NftablesProxier()
        own = node(f"node-{number}", machine.address, pod_cidr)
        self.desired.update_node(changes(own))

    def apply(self, *services: Object, slices: tuple[Object, ...] = ()) -> None:
        self.desired.update_services(changes(*services))
        self.desired.update_endpoint_slices(changes(*slices))
        with self.machine.entered():
            asyncio.run(self.rules.sync(self.desired))

    def retry(self) -> None:
        """Do what an agent does every few seconds while a Service is not served."""
        with self.machine.entered():
            asyncio.run(self.rules.recheck_rejected_rules(self.desired))
        self.apply()

    def failures(self) -> dict[str, str]:
        """Return the start of the reason for each Service that does not work completely."""
        found = self.rules.errors_by_service_address(self.desired).items()
        return {
            self.desired.service_owning_address(address)[1]: text.split(":")[0]
            for address, text in found
        }


class Cluster:
    """Two machines with two pods each. All tests share them, and each has its own rules."""

    def __init__(self, *, is_ipv6: bool = False) -> None:
        self.network = PodNetwork(is_ipv6=is_ipv6)
        self.outside = self.network.outside
        self.pods = [self.network.add_pod(machine, pod) for machine in (1, 2) for pod in (2, 3)]
        self.proxies: list[Proxy] = []

    def restart_proxies(self) -> None:
        """Forget all Services. The kernel keeps its rules until the next `apply`."""
        self.proxies = [
            Proxy(machine, number, self.network.pod_cidr(number))
            for number, machine in enumerate(self.network.machines, 1)
        ]

    def endpoints(self, *chosen: int, **conditions: bool) -> list[Object]:
        return [
            endpoint(self.pods[index].address, f"node-{1 + index // 2}", **conditions)
            for index in chosen
        ]

    def apply(self, *services: Object, slices: tuple[Object, ...] = ()) -> None:
        for proxy in self.proxies:
            proxy.apply(*services, slices=slices)


def responses(
    source: Pod | MachineNetwork, address: str, port: int, times: int = 40
) -> Counter[str]:
    return Counter(ask(source, address, port)[0] for _ in range(times))
