"""Keeps the Node of this machine: it registers, renews its lease, and reports its status."""

from __future__ import annotations

import asyncio
import os
import platform
import socket
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import structlog

from decube.containers.image_import import ARCHITECTURES
from decube.kit.errors import AlreadyExists, DecubeError
from decube.kit.own_address import default_route_host
from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.agent.eviction import DISK, MEMORY, PIDS, shortages
from decube.parts.orchestrator.agent.host_stats import read_memory
from decube.parts.orchestrator.model.conditions import find_condition
from decube.parts.orchestrator.model.kinds import NODES
from decube.parts.orchestrator.model.version import GIT_VERSION
from decube.parts.orchestrator.model.volumes import SUPPORTS_LOCAL_VOLUMES
from decube.parts.orchestrator.node_state.lease import (
    RENEW_INTERVAL_S,
    ensure_lease,
    new_lease,
    renew_lease,
)

if TYPE_CHECKING:
    from collections.abc import Callable
    from datetime import datetime

    from decube.client.destination import Destination
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.informer import SharedInformer
    from decube.containers.client import ContainerRuntime
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.agent.events import Events
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.node_state.problems import NodeProblems, Problem

_LOOK_S: Final = 0.5
"""The time between looks while the container runtime has a problem, such as no network yet."""
_STATUS_S: Final = 300.0
"""An unchanged status is written again after this time."""
_RESERVED: Final = 100 * 2**20
"""The memory that pods cannot have."""
_KI: Final = 1024
PODS_MAX: Final = 110
_log = structlog.get_logger("decube.agent")


class Registration:
    """The node in the API."""

    def __init__(  # noqa: PLR0913 - what the agent decides
        self,
        api: KubernetesClient,
        runtime: ContainerRuntime,
        machine: Machine,
        nodes: SharedInformer,
        clock: Clock,
        *,
        problems: NodeProblems,
        events: Events,
    ) -> None:
        """`nodes` has the node as others see it."""
        self._api = api
        self._nodes = nodes
        self._runtime = runtime
        self._machine = machine
        self._clock = clock
        self._problems = problems
        self._events = events
        self._logged: dict[Problem, str] = {}
        self._announced: dict[Problem, str] = {}
        self._said: Any = None
        self._said_s = 0.0
        self._lease: Object | None = None
        self._is_well = self._was_well = False
        self._is_known = False

    async def register(self) -> Object:
        """Create the node, or take over the one with this name. Raises `DecubeError`."""
        machine = self._machine
        annotations = {SUPPORTS_LOCAL_VOLUMES: "local"}
        metadata = {"name": machine.name, "labels": machine.labels(), "annotations": annotations}
        status = self._status(await self._runtime_problems())
        node = {"metadata": metadata, "spec": {}, "status": status}
        try:
            found: Object = await self._api.call("POST", NODES.path(), node)
        except AlreadyExists:
            found = await self._write_status(status)
        self._is_known = True
        return found

    def allocatable(self) -> dict[str, str]:
        """Return what pods can have, with the resources that others have added to the Node."""
        seen = self._nodes.objects.get(("", self._machine.name), {})
        return {**seen.get("status", {}).get("allocatable", {}), **self._machine.allocatable()}

    async def run(self, ready: Callable[[], None]) -> None:
        """Renew the lease and report changes until cancelled. Says when pods can come."""
        is_lost = False
        while True:
            try:
                if not self._is_known:
                    await self.register()
                await self._renew()
                await self._report()
                is_lost = False
                if self._is_well and not self._was_well:
                    self._was_well = True
                    ready()
            except DecubeError as error:
                if not is_lost:
                    _log.warning("the server does not hear this node", error=error.message)
                is_lost, self._lease = True, None
            await self._pause()

    async def _pause(self) -> None:
        """Wait for the next renewal, or for a change of the problems."""
        await self._clock.sleep(_LOOK_S)
        if self._is_well:
            with suppress(TimeoutError):
                async with asyncio.timeout(RENEW_INTERVAL_S - _LOOK_S):
                    await self._problems.changed.wait()
        self._problems.changed.clear()
        for problem, message in self._problems.messages.items():
            if self._logged.get(problem) != message:
                _log.warning("this node has a problem", reason=problem.reason, error=message)
        self._logged = dict(self._problems.messages)

    async def _renew(self) -> None:
        name, now = self._machine.name, self._clock.now()
        lease = self._lease or await ensure_lease(self._api, new_lease(name, now))
        self._lease = await renew_lease(self._api, lease, now)

    async def _report(self) -> None:
        """Write the status if something but its times has changed, or after five minutes.

        The server can have another one: it marks silent nodes, and it can have been restored.
        """
        problems = await self._runtime_problems()
        self._is_well = not problems
        status = self._status(problems)
        said = [_without_times(condition) for condition in status["conditions"]]
        now_s, seen = self._clock.monotonic_s(), self._seen_conditions()
        is_current = said == self._said and all(
            not seen or _without_times(find_condition(seen, condition["type"])) == condition
            for condition in said
        )
        if not is_current or now_s - self._said_s >= _STATUS_S:
            await self._write_status(status)
            self._said, self._said_s = said, now_s
        self._announce()

    def _seen_conditions(self) -> list[Object]:
        seen = self._nodes.objects.get(("", self._machine.name), {})
        return seen.get("status", {}).get("conditions") or []

    def _status(self, runtime_problems: dict[str, str]) -> Object:
        """Return the status. A condition keeps the time of its last transition."""
        now, seen = self._clock.now(), self._seen_conditions()
        status = self._machine.status(runtime_problems, now)
        times = dict.fromkeys(("lastHeartbeatTime", "lastTransitionTime"), rfc3339(now))
        # Scripts take the last condition for `Ready`, as it is with kubelet.
        status["conditions"][:0] = ({**found, **times} for found in self._problems.conditions())
        for condition in status["conditions"]:
            before = find_condition(seen, condition["type"])
            if before.get("status") == condition["status"] and before.get("lastTransitionTime"):
                condition["lastTransitionTime"] = before["lastTransitionTime"]
        return status

    def _announce(self) -> None:
        """Record an event for each problem that is new, has changed or is gone."""
        current = dict(self._problems.messages)
        for problem, message in current.items():
            if self._announced.get(problem) != message:
                self._events.record_for_node(problem.reason, message, is_warning=True)
        for problem in self._announced.keys() - current.keys():
            self._events.record_for_node("ProblemResolved", f"{problem.reason} is resolved")
        self._announced = current

    async def _runtime_problems(self) -> dict[str, str]:
        """Return why no pod can start now."""
        try:
            return await self._runtime.failed_conditions()
        except DecubeError as error:
            return {"RuntimeReady": f"the container runtime does not answer: {error.message}"}

    async def _write_status(self, status: Object) -> Object:
        path = NODES.path(name=self._machine.name, subresource="status")
        found: Object = await self._api.call(
            "PATCH",
            path,
            {"status": status},
            media_type="application/strategic-merge-patch+json",
        )
        return found


def _without_times(condition: Object) -> Object:
    return {name: value for name, value in condition.items() if not name.endswith("Time")}


class Machine(NamedTuple):
    """A node. `directory` has its pods, and decides about the free disk."""

    name: str
    address: str
    runtime: str
    directory: Path

    @property
    def memory_bytes(self) -> int:
        """The memory of the machine."""
        return read_memory().total_bytes

    def labels(self) -> dict[str, str]:
        """Return the labels that each node has."""
        architecture = _architecture()
        return {
            "kubernetes.io/arch": architecture,
            "kubernetes.io/hostname": self.name,
            "kubernetes.io/os": "linux",
            "beta.kubernetes.io/arch": architecture,
            "beta.kubernetes.io/os": "linux",
        }

    def capacity(self) -> dict[str, str]:
        """Return what the machine has."""
        disk = os.statvfs(self.directory)
        return {
            "cpu": str(os.cpu_count() or 1),
            "ephemeral-storage": f"{disk.f_blocks * disk.f_frsize // _KI}Ki",
            "memory": f"{self.memory_bytes // _KI}Ki",
            "pods": str(PODS_MAX),
        }

    def allocatable(self) -> dict[str, str]:
        """Return what pods can have."""
        return {**self.capacity(), "memory": f"{(self.memory_bytes - _RESERVED) // _KI}Ki"}

    def status(self, problems: dict[str, str], now: datetime) -> dict[str, Any]:
        """Return the status. `problems` are those of the container runtime."""
        return {
            "capacity": self.capacity(),
            "allocatable": self.allocatable(),
            "conditions": list(self._conditions(problems, rfc3339(now))),
            "addresses": [
                {"type": "InternalIP", "address": self.address},
                {"type": "Hostname", "address": self.name},
            ],
            "nodeInfo": self._about(),
        }

    def _conditions(self, problems: dict[str, str], now: str) -> list[dict[str, str]]:
        reason, text = "KubeletReady", "the agent and the container runtime are ready"
        if problems:
            reason, text = "KubeletNotReady", "; ".join(problems.values())
        times = {"lastHeartbeatTime": now, "lastTransitionTime": now}
        short = shortages(self.directory)
        found = [
            {
                "type": kind,
                "status": "True" if kind in short else "False",
                **times,
                "reason": f"KubeletHas{'Insufficient' if kind in short else 'Sufficient'}{what}",
                "message": f"there is {'not ' if kind in short else ''}enough of it",
            }
            for kind, what in ((MEMORY, "Memory"), (DISK, "Disk"), (PIDS, "PID"))
        ]
        status = "False" if problems else "True"
        return [
            *found,
            {"type": "Ready", "status": status, **times, "reason": reason, "message": text},
        ]

    def _about(self) -> dict[str, str]:
        system = platform.freedesktop_os_release() if Path("/etc/os-release").exists() else {}
        return {
            "machineID": _text("/etc/machine-id"),
            "systemUUID": _text("/sys/class/dmi/id/product_uuid") or _text("/etc/machine-id"),
            "bootID": _text("/proc/sys/kernel/random/boot_id"),
            "kernelVersion": platform.release(),
            "osImage": system.get("PRETTY_NAME", "Linux"),
            "containerRuntimeVersion": self.runtime,
            "kubeletVersion": GIT_VERSION,
            "kubeProxyVersion": GIT_VERSION,
            "operatingSystem": "linux",
            "architecture": _architecture(),
        }


def own_name() -> str:
    """Return the name of this machine as a node can have it."""
    return socket.gethostname().lower().replace("_", "-")


def own_address(server: Destination) -> str:
    """Return the address from which this machine reaches a server. Sends nothing."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe, suppress(OSError):
        probe.connect((server.host, server.port or 443))
        address = str(probe.getsockname()[0])
        if not address.startswith("127."):
            return address
    return default_route_host()


def _architecture() -> str:
    return ARCHITECTURES.get(platform.machine(), platform.machine())


def _text(file: str) -> str:
    try:
        return Path(file).read_text().strip()
    except OSError:
        return ""
