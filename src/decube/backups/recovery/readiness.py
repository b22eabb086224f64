"""Waits until the workloads are ready, and their sites respond through the ingress.

It judges by the pods, since the status of a workload may still be that of the snapshot. There is
no limit for the whole wait: it ends when nothing has improved for a while, and no image is pulled.
"""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.backups.recovery.sites import check_sites
from decube.backups.recovery.types import REPEAT, Gap
from decube.images.references import is_cluster_image
from decube.kit.errors import Conflict, NotFound
from decube.kit.text import join_abbreviated
from decube.kube.conditions import find_condition
from decube.kube.kinds import DAEMON_SETS, DEPLOYMENTS, EVENTS, PODS, STATEFUL_SETS
from decube.kube.metadata import (
    controller_of,
    is_terminating,
    key_of,
    labels_of,
    name_of,
    namespace_of,
    uid_of,
)
from decube.kube.namespaces import is_scratch_namespace
from decube.kube.pods import is_active, is_ready, pvc_name_of_pod_volume
from decube.model.selector import read_selector

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.backups.recovery.attempt import Attempt
    from decube.kube.api import ContainerStatus, Pod

_POLL_S: Final = 2.0
_STARTING_S_MAX: Final = 600.0
"""Without any improvement, while a container runs and is not ready, as a database that recovers."""
_FAILING_S_MAX: Final = 120.0
"""Without any improvement, while all that is left has failed or waits for something else."""
_ROUTING_S_MAX: Final = 20.0
"""Until Traefik has a route to a pod that has become ready."""
_PULL_FAILURES: Final = ("ErrImagePull", "ImagePullBackOff")
_NAMES_MAX: Final = 3


class _Workload(NamedTuple):
    kind: str
    namespace: str
    name: str
    desired: int
    pods: list[Pod]

    @property
    def subject(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}"

    @property
    def ready(self) -> int:
        return sum(map(is_ready, self.pods))

    @property
    def lacks_only_nodes(self) -> bool:
        """Whether it serves, and its other replicas wait for further machines."""
        waiting = [pod for pod in self.pods if not is_ready(pod)]
        return bool(self.ready and waiting) and all(map(_is_unschedulable, waiting))


async def restart_delayed_pods(attempt: Attempt) -> None:
    """Replace the pods that have failed for lack of an image or a database, and now back off."""
    for pod in (await attempt.api.list(PODS, {}))[0]:
        owner = controller_of(pod)
        is_delayed = any(
            (reason := _waiting_reason(status)) == "CrashLoopBackOff"
            or (reason in _PULL_FAILURES and is_cluster_image(status["image"]))
            for status in _statuses(pod)
        )
        if is_delayed and owner and owner["kind"] in ("ReplicaSet", "StatefulSet", "DaemonSet"):
            with suppress(NotFound, Conflict):
                options = {"preconditions": {"uid": uid_of(pod)}}
                await attempt.api.delete(PODS, *key_of(pod), options)


async def wait_until_applications_respond(attempt: Attempt) -> None:
    """Note the sites that respond, and as gaps what does not get ready. Raises `DecubeError`."""
    clock, reached = attempt.context.clock, set[tuple[str, int]]()
    improved_at_s = clock.monotonic_s()
    while True:
        workloads = await _read_workloads(attempt)
        unready = [w for w in workloads if w.ready < w.desired and not w.lacks_only_nodes]
        awaited = [w for w in unready if not any(_is_blocked(attempt, pod) for pod in w.pods)]
        sites = await check_sites(attempt)
        down = {workload.namespace for workload in unready if workload not in awaited}
        subjects = [workload.subject for workload in awaited]
        subjects += [gap.subject for namespace, gap in sites.gaps if namespace not in down]
        if not (names := join_abbreviated(subjects or sites.unrouted, _NAMES_MAX)):
            break
        await attempt.save(step=f"waiting for {names}")
        pods = [pod for workload in awaited for pod in workload.pods if not is_ready(pod)]
        progress = {(w.subject, w.ready) for w in workloads} | {(u, 1) for u in sites.responding}
        if not progress <= reached or await _is_pulling(attempt, pods):
            reached, improved_at_s = reached | progress, clock.monotonic_s()
        limit_s = _STARTING_S_MAX if any(map(_is_starting, pods)) else _FAILING_S_MAX
        if clock.monotonic_s() - improved_at_s > (limit_s if subjects else _ROUTING_S_MAX):
            break
        await clock.sleep(_POLL_S)
    attempt.gaps += [*map(_describe, unready), *(gap for _, gap in sites.gaps)]
    attempt.notes += (f"{url} responds with 404, as without a route" for url in sites.unrouted)
    attempt.notes += (
        f"{w.subject} has {w.ready} of {w.desired} replicas: the others need more machines, and "
        "`decube volumes move` if they have volumes"
        for w in workloads
        if w.lacks_only_nodes
    )
    await attempt.save(urls=tuple(sites.responding))


async def _read_workloads(attempt: Attempt) -> list[_Workload]:
    api, pods, workloads = attempt.api, defaultdict[str, list["Pod"]](list), []
    for pod in filter(is_active, (await api.list(PODS, {}))[0]):
        pods[namespace_of(pod)].append(pod)
        if not controller_of(pod) and pod["spec"].get("restartPolicy") == "Always":
            workloads.append(_Workload("pod", *key_of(pod), 1, [pod]))
    kind: Any
    for kind in (DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS):
        for obj in (await api.list(kind, {}))[0]:
            selector = read_selector(obj["spec"]["selector"])
            own = [pod for pod in pods[namespace_of(obj)] if selector.matches(labels_of(pod))]
            scheduled = obj.get("status", {}).get("desiredNumberScheduled", 0)
            desired = 0 if is_terminating(obj) else obj["spec"].get("replicas", scheduled)
            workloads.append(_Workload(kind.kind.lower(), *key_of(obj), desired, own))
    return [workload for workload in workloads if not is_scratch_namespace(workload.namespace)]


async def _is_pulling(attempt: Attempt, pods: Sequence[Pod]) -> bool:
    """Return whether a container waits for its first pull, which takes long on a slow link."""
    for pod in pods:
        if any(
            _waiting_reason(s) in ("ContainerCreating", "PodInitializing") for s in _statuses(pod)
        ):
            query = {"fieldSelector": f"involvedObject.uid={uid_of(pod)}"}
            reasons = [e.get("reason") for e in (await attempt.api.list(EVENTS, query))[0]]
            if reasons.count("Pulling") > reasons.count("Pulled") and "Failed" not in reasons:
                return True
    return False


def _describe(workload: _Workload) -> Gap:
    problem = f"{workload.ready} of {workload.desired} pods are ready"
    for pod in workload.pods:
        reasons = filter(None, map(_waiting_reason, _statuses(pod)))
        if reason := "Unschedulable" if _is_unschedulable(pod) else next(reasons, ""):
            problem += f"; {name_of(pod)} is in the state {reason}"
            break
    why = f"`decube why {workload.kind}/{workload.name} -n {workload.namespace}`"
    return Gap(workload.subject, problem, f"see {why}, and {REPEAT}")


def _is_blocked(attempt: Attempt, pod: Pod) -> bool:
    claims = (pvc_name_of_pod_volume(pod, volume) for volume in pod["spec"].get("volumes", ()))
    lacks_files = any((namespace_of(pod), claim) in attempt.blocked_claims for claim in claims)
    return lacks_files or pod["spec"].get("nodeName") not in (None, *attempt.recovery.survivors)


def _is_unschedulable(pod: Pod) -> bool:
    scheduled = find_condition(pod.get("status", {}).get("conditions"), "PodScheduled")
    return scheduled.get("reason") == "Unschedulable"


def _is_starting(pod: Pod) -> bool:
    return any("running" in s.get("state", {}) and not s["restartCount"] for s in _statuses(pod))


def _statuses(pod: Pod) -> Iterator[ContainerStatus]:
    yield from pod.get("status", {}).get("initContainerStatuses", ())
    yield from pod.get("status", {}).get("containerStatuses", ())


def _waiting_reason(status: ContainerStatus) -> str:
    return status.get("state", {}).get("waiting", {}).get("reason", "")
