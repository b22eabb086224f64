"""Plays the kubelets and volume provisioners, with the state machine of simulated nodes.

Only pods that start or stop cost anything. A copied pod keeps its status, so a broken one stays
broken, and so does its replacement, unless it only waits for a ConfigMap or Secret. New containers
whose references resolve are assumed to become ready.
"""

from __future__ import annotations

import asyncio
import itertools
import re
from contextlib import suppress
from datetime import datetime
from ipaddress import IPv4Address
from typing import TYPE_CHECKING, Final

from decube.agent.node_state.admission import check_kubelet_admission
from decube.agent.simulation.pod_lifecycle import simulate_pod_sync
from decube.agent.simulation.pod_references import (
    UnresolvedReference,
    find_unresolved_reference,
    waits_for_reference,
)
from decube.agent.simulation.pod_status import PodAddresses, SimulatedPodState, pod_status
from decube.apiserver.diagnosis.view import STARTUP_S
from decube.kit.errors import Denied, NotFound
from decube.kit.net.ip_families import IPV4
from decube.kube import kinds, local_volumes
from decube.kube.devices.claims import resource_claim_names_of_pod, why_pod_cannot_use_claim
from decube.kube.errors import StatusError, not_found
from decube.kube.fencing.marks import singleton_of
from decube.kube.metadata import (
    annotations_of,
    key_of,
    name_of,
    namespace_of,
    uid_of,
    with_annotations,
)
from decube.kube.nodes import is_node_ready
from decube.kube.pods import DEVICES_UNAVAILABLE, is_scheduled
from decube.kube.volumes import (
    LOCAL_PROVISIONER,
    PROVISIONED_BY,
    STORAGE_PROVISIONER,
    new_provisioned_volume,
    should_provisioner_delete_pv,
    storage_class_of,
)
from decube.plans.sandbox.subjects import subject_of
from decube.plans.sandbox.tracking import POD_PREFIX
from decube.registry.options import DeleteOptions, WriteOptions

if TYPE_CHECKING:
    from decube.kube.api import Pod, PodStatus
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.plans.sandbox.control_plane import ControlPlane
    from decube.plans.sandbox.tracking import ClusterTracker, PodState
    from decube.plans.types import Subject
    from decube.store.types import Event

START_S: Final = 2.0
"""Longer than the controllers' delays, so that they see the gap between two pods."""
_RESTARTS_MAX: Final = 2
"""A simulated crash loop stops here, or the cluster would never come to rest."""
_FIRST_POD_IP: Final = IPv4Address("240.0.0.1")
"""Reserved and not routed, so that the call of a webhook cannot reach a stranger."""
_CLAIM_PREFIX: Final = kinds.PERSISTENT_VOLUME_CLAIMS.key_prefix.encode()
_VOLUME_PREFIX: Final = kinds.PERSISTENT_VOLUMES.key_prefix.encode()
_CONFIG_PREFIXES: Final = (kinds.CONFIG_MAPS.key_prefix.encode(), kinds.SECRETS.key_prefix.encode())
_MISSING_CONFIG: Final = re.compile(r'(configmap|secret)s? "\S+" not found|(find|has no) key ')
_STARTING: Final = (None, "ContainerCreating", "PodInitializing")


class SimulatedNodes:
    """Syncs each pod, claim and volume after it has changed."""

    def __init__(self, plane: ControlPlane, tracker: ClusterTracker) -> None:
        self._plane, self._tracker = plane, tracker
        self._due: asyncio.Queue[bytes] = asyncio.Queue()
        self._down = {
            name_of(node) for node in plane.objects(kinds.NODES) if not is_node_ready(node)
        }
        self._frozen = {pod.uid for pod in tracker.pods.values() if pod.node}
        """The uids of the pods whose status stays as it is."""
        self._broken: dict[tuple[Subject, str], PodStatus] = {}
        self._waiting: set[bytes] = set()
        """The keys of the pods that lack a ConfigMap, Secret or key."""
        self._start_times_s: dict[str, float] = {}
        self._addresses = itertools.count()
        self._find_unfinished_pods()
        plane.store.observers.append(self._observe)

    async def run(self) -> None:
        """Sync objects until cancelled."""
        while True:
            key = await self._due.get()
            with suppress(StatusError):  # It has changed or is gone, and its event follows.
                if key.startswith(POD_PREFIX):
                    await self._sync_pod(key)
                elif key.startswith(_CLAIM_PREFIX):
                    await self._provision(key)
                else:
                    await self._reclaim(key)

    def _observe(self, event: Event) -> None:
        if not event.deleted and event.kv.key.startswith(
            (POD_PREFIX, _CLAIM_PREFIX, _VOLUME_PREFIX)
        ):
            self._due.put_nowait(event.kv.key)
        elif event.kv.key.startswith(_CONFIG_PREFIXES):
            for key in sorted(self._waiting):
                self._due.put_nowait(key)
            self._waiting.clear()

    def _find_unfinished_pods(self) -> None:
        healthy = {
            (state.workload, state.template)
            for state in self._tracker.pods.values()
            if state.is_ready
        }
        for key, state in self._tracker.pods.items():
            if state.is_terminating:
                self._due.put_nowait(key)
            elif state.is_active and not state.is_ready and self._is_up(state.node):
                pod = self._read_pod(key)
                if self._is_starting(pod) or _lacks_config(pod):
                    self._frozen.remove(state.uid)
                    self._due.put_nowait(key)
                elif (state.workload, state.template) not in healthy and _is_failing(pod):
                    self._broken[state.workload, state.template] = pod["status"]

    def _is_starting(self, pod: Pod) -> bool:
        created = datetime.fromisoformat(pod["metadata"]["creationTimestamp"])
        is_young = (self._plane.clock.now() - created).total_seconds() < STARTUP_S
        return is_young and not _is_failing(pod)

    def _is_up(self, node: str) -> bool:
        is_down = node in self._down or node in self._plane.lost_nodes
        return not is_down and self._plane.store.get(kinds.NODES.key("", node)) is not None

    def _read_pod(self, key: bytes) -> Pod:
        return self._plane.get(kinds.PODS, *kinds.PODS.parse_key(key)) or {}

    def _sync_after(self, key: bytes, delay_s: float) -> None:
        asyncio.get_running_loop().call_later(delay_s, self._due.put_nowait, key)

    async def _sync_pod(self, key: bytes) -> None:
        state, clock = self._tracker.pods.get(key), self._plane.clock
        if state is None or not self._is_up(state.node):
            return
        if not state.is_terminating:
            if state.uid in self._frozen:
                return
            if state.uid not in self._start_times_s:
                delay_s = self._wait_for_fence_s(key) + START_S
                self._start_times_s[state.uid] = clock.monotonic_s() + delay_s
                self._sync_after(key, delay_s)
            if clock.monotonic_s() < self._start_times_s[state.uid]:
                return
        pod = self._read_pod(key)
        new = await self._next_version(key, state, pod)
        if new is None:
            return
        registry = self._plane.registry
        if new["metadata"].get("deletionGracePeriodSeconds") == 0:
            if state.phase in ("Pending", "Running") and pod["metadata"].get("finalizers"):
                await self._write_status({**pod, "status": {**pod["status"], "phase": "Failed"}})
            options = DeleteOptions(grace_period_seconds=0, preconditions={"uid": state.uid})
            await registry.delete(kinds.PODS, *key_of(pod), options, WriteOptions(is_cleanup=True))
        else:
            await self._write_status(new)

    def _wait_for_fence_s(self, key: bytes) -> float:
        """Return how long a singleton waits until its predecessor on a lost node is cut off."""
        if not (ends_s := self._plane.fence_ends_s):
            return 0.0
        pod = self._read_pod(key)
        end_s = ends_s.get((namespace_of(pod), singleton_of(pod)), 0.0)
        return max(0.0, end_s - self._plane.clock.monotonic_s())

    async def _write_status(self, pod: Pod) -> None:
        options = WriteOptions(subresource="status", is_validated=True)
        await self._plane.registry.update(kinds.PODS, key_of(pod), lambda _: pod, options)

    async def _next_version(self, key: bytes, state: PodState, pod: Pod) -> Pod | None:
        now, status = self._plane.clock.now(), pod.get("status", {})
        containers = status.get("containerStatuses", ())
        address = status.get("podIP") or str(_FIRST_POD_IP + next(self._addresses))
        families = self._plane.registry.networks.families
        is_simulated = address.startswith("240.") or families == (IPV4,)
        addresses = PodAddresses(str(_FIRST_POD_IP), address, families if is_simulated else (IPV4,))
        if state.is_active and not any(
            container.get("imageID", "").startswith("simulated:") for container in containers
        ):
            if failure := self._failure_to_start(state, pod, addresses):
                self._frozen.add(state.uid)
                return {**pod, "status": failure}
            if unresolved := await find_unresolved_reference(pod, self._get_config):
                self._waiting.add(key)
                waiting = unresolved.status(pod, addresses, now)
                return None if waiting == status else {**pod, "status": waiting}
            pod = {**pod, "status": {**status, "containerStatuses": []}}
        elif state.is_active and not state.is_ready and _restarts(pod) >= _RESTARTS_MAX:
            return None
        result = simulate_pod_sync(pod, addresses, now)
        if result.requeue_after_s is not None:
            self._sync_after(key, result.requeue_after_s)
        if result.pod is not None and result.pod["status"] == status and state.is_active:
            return None
        return result.pod

    def _failure_to_start(
        self, state: PodState, pod: Pod, addresses: PodAddresses
    ) -> PodStatus | None:
        if not is_scheduled(pod) and (rejection := self._admit(state, pod)):
            return rejection
        if not is_scheduled(pod) and (unusable := self._find_unusable_claim(pod)):
            return unusable.status(pod, addresses, self._plane.clock.now())
        if (broken := self._broken.get((state.workload, state.template))) is None:
            return None
        status = pod_status(pod, addresses, SimulatedPodState("Pending"), self._plane.clock.now())
        status["phase"] = broken["phase"]
        status["containerStatuses"] = broken.get("containerStatuses", [])
        status["initContainerStatuses"] = broken.get("initContainerStatuses", [])
        return status

    def _find_unusable_claim(self, pod: Pod) -> UnresolvedReference | None:
        for name in resource_claim_names_of_pod(pod):
            claim = self._plane.get(kinds.RESOURCE_CLAIMS, namespace_of(pod), name)
            if reason := why_pod_cannot_use_claim(
                claim or {"metadata": {"name": name}}, uid_of(pod)
            ):
                container = pod["spec"]["containers"][0]["name"]
                message = f"{DEVICES_UNAVAILABLE}: {reason}"
                return UnresolvedReference(container, "ContainerCreating", message)
        return None

    async def _get_config(self, kind: ResourceKind, namespace: str, name: str) -> Object:
        """Return a ConfigMap or Secret. Raises `NotFound`, or `Denied` if the copy cannot tell."""
        obj: Object | None = self._plane.get(kind, namespace, name)
        settings = self._plane.settings
        if obj is None and kind.group_resource not in settings.unread:
            raise NotFound(not_found(kind, name).message)
        if obj is None or (kind is kinds.SECRETS and not self._plane.knows_keys_of(obj)):
            raise Denied(f"the copy lacks the keys of {kind.singular} {name}")
        return obj

    def _admit(self, state: PodState, pod: Pod) -> PodStatus | None:
        """Run the kubelet's admission for a pod that has bypassed the scheduler."""
        others = [
            self._read_pod(key)
            for key, other in self._tracker.pods.items()
            if other.node == state.node and other.phase == "Running" and other is not state
        ]
        node = self._plane.get(kinds.NODES, "", state.node)
        rejection = check_kubelet_admission(pod, others, node)
        return rejection and rejection.status(pod)

    async def _provision(self, key: bytes) -> None:
        kind = kinds.PERSISTENT_VOLUME_CLAIMS
        claim = self._plane.get(kind, *kind.parse_key(key))
        if claim is None or claim["spec"].get("volumeName"):
            return
        provisioner = annotations_of(claim).get(STORAGE_PROVISIONER, LOCAL_PROVISIONER)
        storage_class = self._plane.get(kinds.STORAGE_CLASSES, "", storage_class_of(claim))
        if provisioner == LOCAL_PROVISIONER or storage_class is None:
            return
        message = f"is assumed to get a volume from {provisioner} that all nodes can use"
        self._plane.unknowns.add(subject_of(kind, claim), "ProvisionerNotCalled", message)
        volume = new_provisioned_volume(claim, storage_class, {"hostPath": {"path": "/simulated"}})
        await self._plane.registry.create(kinds.PERSISTENT_VOLUMES, volume, WriteOptions())

    async def _reclaim(self, key: bytes) -> None:
        kind, registry = kinds.PERSISTENT_VOLUMES, self._plane.registry
        if (volume := self._plane.get(kind, *kind.parse_key(key))) is None:
            return
        if local_volumes.is_local_path_volume(volume):
            node = local_volumes.node_name_of_local_volume(volume)
            if local_volumes.is_local_pv_data_deletion_requested(volume) and self._is_up(node):
                state = {local_volumes.STATE: str(local_volumes.VolumeDirectoryState.DELETED)}
                deleted = with_annotations(volume, state)
                await registry.update(kind, key_of(volume), lambda _: deleted, WriteOptions())
        elif should_provisioner_delete_pv(volume, annotations_of(volume).get(PROVISIONED_BY, "")):
            await registry.delete(kind, *key_of(volume), DeleteOptions())


def _restarts(pod: Pod) -> int:
    containers = pod["status"].get("containerStatuses", ())
    return max((container.get("restartCount", 0) for container in containers), default=0)


def _lacks_config(pod: Pod) -> bool:
    """Return whether a pod waits for a ConfigMap or Secret, not for a disk or another setting."""
    return waits_for_reference(pod) and bool(_MISSING_CONFIG.search(str(pod["status"])))


def _is_failing(pod: Pod) -> bool:
    """Return whether a container of an unready pod has crashed, or cannot be pulled or created."""
    status = pod.get("status", {})
    return any(
        container.get("restartCount")
        or container.get("state", {}).get("waiting", {}).get("reason") not in _STARTING
        for container in (
            *status.get("initContainerStatuses", ()),
            *status.get("containerStatuses", ()),
        )
    )
