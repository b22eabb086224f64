"""Reports programs that listen only on the loopback address of a port that a Service targets.

No object shows that, so an Event tells `decube why`. A pod is examined at growing intervals:
programs open their ports at the start, and the kernel walks all its sockets for each read.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.monitoring.listening_ports import read_listeners_of_process
from decube.agent.runtime.cri_config import POD_UID_LABEL
from decube.kit.errors import DecubeError
from decube.kube.metadata import labels_of, namespace_of, uid_of
from decube.kube.pods import LOOPBACK_REASON, describe_loopback_port, find_named_port, phase_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from decube.agent.events import NodeEventRecorder
    from decube.cri.client import ContainerRuntime
    from decube.kit.clock import Clock
    from decube.kube.api import Pod, Service

_INTERVAL_S_MIN: Final = 10.0
_INTERVAL_S_MAX: Final = 1200.0
"""Shorter than the life of an Event."""


class _Target(NamedTuple):
    """A pod is examined anew when one of these changes."""

    uid: str
    restarts: int
    ports: frozenset[tuple[int, str]]


async def report_loopback_listeners(
    runtime: ContainerRuntime,
    list_pods: Callable[[], list[Pod]],
    list_services: Callable[[], Iterable[Service]],
    events: NodeEventRecorder,
    clock: Clock,
) -> None:
    """Examine the running pods until cancelled."""
    schedule: dict[_Target, tuple[float, float]] = {}
    while True:
        await clock.sleep(_INTERVAL_S_MIN)
        now_s, targets = clock.monotonic_s(), dict(_targets(list_pods(), list_services))
        schedule = {target: schedule.get(target, (now_s, _INTERVAL_S_MIN)) for target in targets}
        for target, (due_s, interval_s) in list(schedule.items()):
            if due_s <= now_s:
                schedule[target] = now_s + interval_s, min(2 * interval_s, _INTERVAL_S_MAX)
                for port in await _find_loopback_ports(runtime, target):
                    message = describe_loopback_port(*port)
                    pod = targets[target]
                    events.record_pod_event(pod, LOOPBACK_REASON, message, is_warning=True)


def _targets(
    pods: list[Pod], list_services: Callable[[], Iterable[Service]]
) -> Iterator[tuple[_Target, Pod]]:
    running = [p for p in pods if phase_of(p) == "Running" and not p["spec"].get("hostNetwork")]
    by_namespace = defaultdict(list)
    for service in list_services() if running else ():
        by_namespace[namespace_of(service)].append(service)
    for pod in running:
        if ports := frozenset(_targeted_ports(pod, by_namespace[namespace_of(pod)])):
            statuses = pod["status"].get("containerStatuses", ())
            restarts = sum(status.get("restartCount", 0) for status in statuses)
            yield _Target(uid_of(pod), restarts, ports), pod


def _targeted_ports(pod: Pod, services: list[Service]) -> Iterator[tuple[int, str]]:
    labels = labels_of(pod).items()
    for service in services:
        selector = service["spec"].get("selector")
        for port in (
            service["spec"].get("ports", ()) if selector and selector.items() <= labels else ()
        ):
            target, protocol = port.get("targetPort", port["port"]), port.get("protocol", "TCP")
            number = find_named_port(pod, target, protocol) if isinstance(target, str) else target
            if number:
                yield number, protocol


async def _find_loopback_ports(runtime: ContainerRuntime, target: _Target) -> list[tuple[int, str]]:
    """Return nothing for a pod that has just ended. A failing runtime is reported elsewhere."""
    with suppress(DecubeError, OSError):
        for sandbox in await runtime.list_sandboxes({POD_UID_LABEL: target.uid}):
            if sandbox.is_ready and (pid := await runtime.sandbox_pid(sandbox.id)):
                local, reachable = set[tuple[int, str]](), set[tuple[int, str]]()
                listeners = await asyncio.to_thread(read_listeners_of_process, pid)
                for address, number, protocol in listeners:
                    is_local = address and ip_address(address).is_loopback
                    (local if is_local else reachable).add((number, protocol))
                return sorted(target.ports & (local - reachable))
    return []
