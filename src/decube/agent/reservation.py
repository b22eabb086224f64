"""Keeps CPU, memory and PIDs for the system, like the kubelet's `--system-reserved`.

They are not allocatable, and the cgroup of all pods enforces that: memory and PIDs by limits, CPU
by its weight. A quota would waste idle CPU time, and cgroup v1 rejects pods with a larger one.

A new or larger reservation stops no pod. While the pods need more than what is left, their memory
limit stays above that need, and follows it downwards.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

from decube.agent.host_stats import (
    AVAILABLE_MEMORY_BYTES_MIN,
    Shortage,
    read_host_memory_usage,
    read_host_pid_usage,
    read_huge_page_capacity,
)
from decube.agent.node_state.admission import pod_requests_with_pod_count
from decube.agent.node_state.problems import RESERVATION_DEGRADED, NodeProblemType
from decube.agent.options import SystemReserved
from decube.cri.pods_cgroup import PodsCgroup, PodsLimits, PodsMemory
from decube.kit.errors import DecubeError, Invalid
from decube.kube.quantities import parse_quantity
from decube.kube.resource_lists import MEMORY

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.cri.cgroups import CgroupDriver
    from decube.cri.client import ContainerRuntime
    from decube.kit.clock import Clock
    from decube.kube.api import Pod

_MIB: Final = 1 << 20
_SERVER_MEMORY_BYTES_BASE, _SERVER_MEMORY_BYTES_MAX = 384 * _MIB, 2048 * _MIB
_SERVER_MILLI_CPUS_MIN, _SERVER_MILLI_CPUS_MAX = 250, 1000
_HEADROOM_BYTES: Final = 256 * _MIB
"""What pods that already use more than is left for them may still grow by."""
_DEFAULT_CPU_SHARES: Final = 1024
_CPU_SHARES_MIN: Final = 2
_SYNC_INTERVAL_S: Final = 10.0
_NOT_ENFORCED: Final = NodeProblemType(RESERVATION_DEGRADED, "ReservationNotEnforced")
_EXCEEDED: Final = NodeProblemType(RESERVATION_DEGRADED, "PodsUseReservedMemory")


def resolve_system_reserved(text: str, *, has_server: bool) -> SystemReserved:
    """Parse `--system-reserved`. What it leaves out has its default. Raises `Invalid`."""
    capacity = _read_capacity()
    reserved = default_server_reservation(capacity) if has_server else SystemReserved()
    fields = dict(zip(("cpu", "memory", "pid"), SystemReserved._fields, strict=True))
    for entry in filter(None, map(str.strip, text.split(","))):
        name, _, value = map(str.strip, entry.partition("="))
        if (field := fields.get(name.lower())) is None:
            raise _invalid(entry, f"names none of {', '.join(fields)}")
        try:
            quantity = parse_quantity(value)
        except ValueError:
            raise _invalid(entry, "is not a quantity") from None
        amount = quantity.milli_value if field == "milli_cpus" else quantity.value
        if amount < 0:
            raise _invalid(entry, "is negative")
        if field == "memory_bytes" and 0 < amount < _MIB:
            raise _invalid(entry, "is less than 1Mi")
        kept = AVAILABLE_MEMORY_BYTES_MIN if field == "memory_bytes" else 0
        if amount and amount + kept >= getattr(capacity, field):
            raise _invalid(entry, "leaves nothing of this machine for pods")
        reserved = reserved._replace(**{field: amount})
    return reserved


def default_server_reservation(capacity: SystemReserved) -> SystemReserved:
    """Return what a server keeps for itself, its agent and the operating system."""
    memory_bytes = _SERVER_MEMORY_BYTES_BASE + capacity.memory_bytes // 10
    memory_bytes = min(memory_bytes, capacity.memory_bytes // 2, _SERVER_MEMORY_BYTES_MAX)
    milli_cpus = min(max(capacity.milli_cpus // 10, _SERVER_MILLI_CPUS_MIN), _SERVER_MILLI_CPUS_MAX)
    # Fewer PIDs than the threshold of evictions, so that a pod that takes all is evicted.
    return SystemReserved(milli_cpus, memory_bytes // _MIB * _MIB, capacity.pids // 25)


def plan_pods_limits(capacity: SystemReserved, reserved: SystemReserved) -> PodsLimits:
    """Return the limits of all pods together.

    The system's cgroups have the default weight. With that for pods, too, a busy system gets half
    of the CPUs, so only a larger reservation changes it.
    """
    shares = _DEFAULT_CPU_SHARES
    if reserved.milli_cpus:
        shares = min(
            shares, shares * (capacity.milli_cpus - reserved.milli_cpus) // reserved.milli_cpus
        )
    return PodsLimits(
        max(shares, _CPU_SHARES_MIN),
        reserved.memory_bytes and max(capacity.memory_bytes - reserved.memory_bytes, _MIB),
        reserved.pids and capacity.pids - reserved.pids,
    )


def plan_memory_limit(target_bytes: int, current: PodsMemory, requested_bytes: int) -> int:
    """Return the lowest limit, down to the target, that stops no running pod."""
    if not target_bytes:
        return 0
    # On a small machine, the headroom alone would keep the limit above its target for ever.
    has_room = current.used_bytes <= max(0, target_bytes - AVAILABLE_MEMORY_BYTES_MIN) * 3 // 4
    needed = 0 if has_room else current.used_bytes + _HEADROOM_BYTES
    # Usage never raises a limit, or a pod could eat its way through the reservation.
    needed = min(needed, current.limit_bytes or needed)
    promised = requested_bytes and requested_bytes + AVAILABLE_MEMORY_BYTES_MIN
    return max(target_bytes, needed, promised)


class SystemReservationEnforcer:
    """Keeps the limits of the cgroup of all pods, and tells evictions when that is full."""

    def __init__(self, reserved: SystemReserved, problems: NodeProblemTracker) -> None:
        self._reserved = reserved
        self._problems = problems
        self._cgroups: dict[CgroupDriver, PodsCgroup] = {
            "cgroupfs": PodsCgroup("cgroupfs"),
            "systemd": PodsCgroup("systemd"),
        }

    def find_shortages(self) -> list[Shortage]:
        """Return the kubelet's signal `allocatableMemory.available`, if it is below its threshold.

        The kernel's OOM killer alone would not free the volumes that a pod has in memory.
        """
        if not self._reserved.memory_bytes:
            return []
        memories = (cgroup.read_memory() for cgroup in self._cgroups.values() if cgroup.exists())
        available = (pods.limit_bytes - pods.used_bytes for pods in memories if pods.limit_bytes)
        return [
            Shortage("memory", AVAILABLE_MEMORY_BYTES_MIN, max(0, amount))
            for amount in available
            if amount < AVAILABLE_MEMORY_BYTES_MIN
        ]

    async def run(
        self, runtime: ContainerRuntime, list_pods: Callable[[], Iterable[Pod]], clock: Clock
    ) -> None:
        """Enforce the reservation until cancelled. `list_pods` returns the admitted pods."""
        while True:
            try:
                driver = (await runtime.features()).cgroup_driver
            except DecubeError:
                pass  # The condition `Ready` reports it.
            else:
                await self._sync(driver, list_pods())
            await clock.sleep(_SYNC_INTERVAL_S)

    async def _sync(self, default_driver: CgroupDriver | None, pods: Iterable[Pod]) -> None:
        target = plan_pods_limits(_read_capacity(), self._reserved)
        requested_bytes = target.memory_bytes and sum(
            pod_requests_with_pod_count(pod).get(MEMORY, 0) for pod in pods
        )
        errors, excess_bytes = {}, 0
        if default_driver is None:
            errors["the runtime"] = "it names no cgroup driver"
        for driver, cgroup in self._cgroups.items():
            # Another runtime handler can have the other driver.
            if default_driver is None or (driver != default_driver and not cgroup.exists()):
                continue
            limit = plan_memory_limit(target.memory_bytes, cgroup.read_memory(), requested_bytes)
            excess_bytes = max(excess_bytes, limit - target.memory_bytes)
            try:
                await cgroup.ensure_limits(target._replace(memory_bytes=limit))
            except DecubeError as error:
                errors[f"the cgroup driver {driver}"] = error.message
        self._problems.report_or_clear_problem_with_details(
            _NOT_ENFORCED, errors if any(self._reserved) else {}, "pods can use what is reserved"
        )
        if excess_bytes >= _MIB:
            self._problems.report(
                _EXCEEDED,
                "the running pods need some of the memory that is reserved for the system: move "
                "pods to other nodes, or lower --system-reserved (DECUBE_SYSTEM_RESERVED)",
            )
        else:
            self._problems.clear(_EXCEEDED)


def _read_capacity() -> SystemReserved:
    """Return all that this machine has, without the memory that is set aside as huge pages."""
    memory_bytes = read_host_memory_usage().total_bytes - sum(read_huge_page_capacity().values())
    return SystemReserved((os.cpu_count() or 1) * 1000, memory_bytes, read_host_pid_usage()[1])


def _invalid(entry: str, problem: str) -> Invalid:
    return Invalid(
        f'--system-reserved: "{entry}" {problem}',
        field="system_reserved",
        hint="an example is cpu=500m,memory=1Gi,pid=1000; 0 reserves nothing",
    )
