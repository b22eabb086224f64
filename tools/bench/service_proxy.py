"""Changes of Services, from the objects to the kernel's rules, in a network of their own."""

from __future__ import annotations

import asyncio
import gc
import json
import resource
import statistics
import subprocess
import sys
import time
from typing import TYPE_CHECKING, Any, Final

from decube.agent.process import GC_THRESHOLDS
from decube.agent.service_proxy.desired_state import DesiredProxyState
from decube.agent.service_proxy.nft import delete_ipv4_and_ipv6_tables
from decube.agent.service_proxy.nftables import NftablesProxier
from decube.agent.service_proxy.table import TABLE_NAME
from decube.client.kubernetes.informer import Change
from decube.kube.metadata import key_of
from decube.kube.networks import SERVICE_NAME
from tools.bench.figures import MET, MISSED, Section

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tools.bench.figures import Bench

ABOUT: Final = """\
Services with two endpoints each, on 100 nodes. The time begins with the changed objects
in memory and ends when the kernel has the new rules. At first it has none."""
SERVICES: Final = 10_000
NODES: Final = 100
CHANGES: Final = 51
TARGETS_MS: Final = {"load all": 500, "add one": 10, "change one": 20}
Object = dict[str, Any]


def service(number: int) -> Object:
    """Return a Service."""
    address = f"10.96.{number >> 8}.{number & 255}"
    spec = {"clusterIP": address, "clusterIPs": [address], "type": "ClusterIP"}
    ports = [{"port": 80, "protocol": "TCP"}]
    name = {"namespace": "default", "name": f"service-{number}"}
    return {"metadata": name, "spec": {**spec, "ports": ports}}


def endpoints(number: int, last: int = 1) -> Object:
    """Return the EndpointSlice of a Service, whose second pod can have another address."""
    name = f"service-{number}"
    found = [
        {
            "addresses": [f"10.{244 + pod}.{number >> 8}.{number & 255}"],
            "conditions": {"ready": True, "serving": True, "terminating": False},
            "nodeName": f"node-{(number + pod) % NODES}",
        }
        for pod in (0, last)
    ]
    return {
        "metadata": {"namespace": "default", "name": name, "labels": {SERVICE_NAME: name}},
        "addressType": "IPv4",
        "ports": [{"name": "", "port": 8080, "protocol": "TCP"}],
        "endpoints": found,
    }


class Load:
    """The rules of one node, and how long they took."""

    def __init__(self) -> None:
        self.desired, self.rules = DesiredProxyState("node-1"), NftablesProxier()

    async def apply(self, services: Iterable[Object], slices: Iterable[Object]) -> list[float]:
        """Apply changes. Return the milliseconds that passed, and the CPU time."""
        changes = [[Change(key_of(item), item) for item in items] for items in (services, slices)]
        begun_s, cpu_s = time.monotonic(), used_s()
        self.desired.update_services(changes[0])
        self.desired.update_endpoint_slices(changes[1])
        await self.rules.sync(self.desired)
        return [1000 * (time.monotonic() - begun_s), 1000 * (used_s() - cpu_s)]


def used_s() -> float:
    """Return the CPU time of this process and of its child processes."""
    kinds = (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)
    return sum(use.ru_utime + use.ru_stime for use in map(resource.getrusage, kinds))


async def measure_here(number: int, rounds: int) -> dict[str, list[float]]:
    """Measure in this network."""
    found: dict[str, list[list[float]]] = {name: [] for name in TARGETS_MS}
    every = range(number)
    gc.set_threshold(*GC_THRESHOLDS)  # like an agent
    for _ in range(rounds):
        await delete_ipv4_and_ipv6_tables(TABLE_NAME)
        load = Load()
        items = list(map(service, every)), list(map(endpoints, every))
        found["load all"].append(await load.apply(*items))
        for index in range(CHANGES):
            new = [service(number + index)], [endpoints(number + index)]
            found["add one"].append(await load.apply(*new))
            found["change one"].append(await load.apply([], [endpoints(index, last=2)]))
    return {
        name: [statistics.median(values) for values in zip(*samples, strict=True)]
        for name, samples in found.items()
    }


def measure(bench: Bench) -> Section:
    """Measure in a new network, which needs root."""
    number = bench.sized(SERVICES)
    command = ["unshare", "--net", sys.executable, "-m", __name__, str(number), str(bench.rounds)]
    found = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
    lines = []
    for name, target_ms in TARGETS_MS.items():
        took_ms, cpu_ms = found[name]
        verdict = MET if took_ms <= target_ms else MISSED
        lines.append(
            f"- {number:,} services, {name}: {took_ms:,.1f} ms, with {cpu_ms:,.1f} ms of CPU "
            f"(target: {target_ms} ms: {verdict})"
        )
        print(f"  {lines[-1]}", flush=True)
    return Section("Services on a node", ABOUT, lines=lines)


if __name__ == "__main__":
    print(json.dumps(asyncio.run(measure_here(*map(int, sys.argv[1:])))))
