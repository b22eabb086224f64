"""Waits until the pods of a scratch copy are ready and stay so, and says why they are not."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.backups.server.restoring.plan import reference_of
from decube.client.http_client import Request
from decube.kit.errors import DecubeError
from decube.kit.http.messages import is_success
from decube.kube.kinds import EVENTS, PODS
from decube.kube.metadata import name_of, namespace_of, uid_of
from decube.kube.pods import is_ready
from decube.object_transfer.items import Item, nested
from decube.object_transfer.reading import get_item

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import ContainerStatus, Pod

_POLL_S: Final = 1.0
_STABLE_S: Final = 10.0
"""A container without a probe is ready at once, also if it then fails to open its files."""
_LOG_QUERY: Final = "tailLines=3&limitBytes=600"
_CAUSES_MAX: Final = 5


async def wait_until_ready(
    api: KubernetesClient, clock: Clock, workloads: Sequence[Item], timeout_s: float
) -> list[str]:
    """Return the errors; none once all pods have been ready for a while. Raises `DecubeError`."""
    if not workloads:
        return []
    namespace, deadline_s = workloads[0].namespace, clock.monotonic_s() + timeout_s
    stable, since_s = None, 0.0
    while True:
        unready = [item for item in workloads if not _is_ready(await get_item(api, item))]
        pods, _ = await api.list(PODS, {}, namespace)
        restarts = {uid_of(pod): [s["restartCount"] for s in _statuses(pod)] for pod in pods}
        is_failing, now_s = unready or not all(map(is_ready, pods)), clock.monotonic_s()
        if is_failing or restarts != stable:
            if now_s > deadline_s:
                summary = ", ".join(map(reference_of, unready or workloads))
                causes = await _find_causes(api, namespace, pods)
                return [f"not ready after {timeout_s:.0f} s: {summary}", *causes]
            stable, since_s = None if is_failing else restarts, now_s
        elif now_s - since_s >= _STABLE_S:
            return []
        await clock.sleep(_POLL_S)


def _is_ready(workload: Item | None) -> bool:
    if workload is None:
        return False
    if workload.type == "Pod":
        return True  # It is among the pods.
    status = workload.get("status") or {}
    if not status.get("observedGeneration"):
        return False
    if workload.kind.name == "DaemonSet":
        return bool(status.get("numberReady", 0) >= status.get("desiredNumberScheduled", 0))
    return bool(status.get("readyReplicas", 0) >= workload.get("spec", "replicas"))


def _statuses(pod: Pod) -> Iterator[ContainerStatus]:
    yield from pod.get("status", {}).get("initContainerStatuses") or ()
    yield from pod.get("status", {}).get("containerStatuses") or ()


async def _find_causes(api: KubernetesClient, namespace: str, pods: Sequence[Pod]) -> list[str]:
    """Return the last output of failed containers and the last warnings: both go with the copy."""
    causes = []
    failed = [
        (pod, status, fault)
        for pod in pods
        for status in _statuses(pod)
        if (fault := _fault_of(status))
    ]
    for pod, status, fault in failed[:_CAUSES_MAX]:
        output = await _last_output(api, pod, status)
        causes.append(
            f"pod {name_of(pod)}: {status['name']} {fault}" + f": {output}" * bool(output)
        )
    events, _ = await api.list(EVENTS, {"fieldSelector": "type=Warning"}, namespace)
    ready = {uid_of(pod) for pod in pods if is_ready(pod)}
    warnings = {
        f"{subject['kind'].lower()} {subject['name']}": event.get("message", "")
        for event in sorted(events, key=lambda event: event["metadata"]["creationTimestamp"])
        if (subject := event["involvedObject"]).get("uid") not in ready
    }
    return causes + [f"{name}: {message}" for name, message in warnings.items()][:_CAUSES_MAX]


def _fault_of(status: ContainerStatus) -> str:
    ended = nested(status, "state", "terminated") or nested(status, "lastState", "terminated")
    if ended and (ended["exitCode"] or status["restartCount"]):
        return f"has exited with {ended['exitCode']}"
    return "is not ready" if nested(status, "state", "running") and not status["ready"] else ""


async def _last_output(api: KubernetesClient, pod: Pod, status: ContainerStatus) -> str:
    """Try both logs of a container, which can have started again since its status."""
    path = PODS.path(namespace_of(pod), name_of(pod), "log")
    is_running = nested(status, "state", "running")
    for previous in ("true", "false") if is_running else ("false", "true"):
        query = f"container={status['name']}&previous={previous}&{_LOG_QUERY}"
        with suppress(DecubeError):
            log = await api.send(Request("GET", f"{path}?{query}"))
            if is_success(log.status) and (words := log.body.decode(errors="replace").split()):
                return " ".join(words)
    return ""
