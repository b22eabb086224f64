"""Cordons and drains this machine's node, with the node's own certificate.

The annotation `decube.io/cordoned-for-reboot` is written with the cordon, in one patch. So it is
certain, also after a crash, that no cordon of an operator is removed.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import msgspec

from decube.client.http_client import Request
from decube.client.kubernetes.errors import TRANSIENT_ERRORS, error_from_response
from decube.kit.errors import Conflict, Invalid, NotFound
from decube.kit.text import join_abbreviated
from decube.kube.kinds import NODES, PODS
from decube.kube.metadata import (
    annotations_of,
    controller_of,
    is_terminating,
    name_of,
    namespace_of,
    uid_of,
)
from decube.kube.pods import MIRROR_ANNOTATION, has_no_containers, is_ready, is_terminal
from decube.model.recovery import decode_object

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import Pod
    from decube.machine_plans.types import Work

CORDON_ANNOTATION: Final = "decube.io/cordoned-for-reboot"
_NAMES_MAX: Final = 5


def plan_evictions(pods: Iterable[Pod], work: Work) -> tuple[list[Pod], list[Pod]]:
    """Return the pods to evict, and those of Jobs that may finish first.

    Raises `Invalid` if a pod would lose data, or not return, and `work` does not allow that.
    """
    evicted, awaited, blocked = list["Pod"](), list["Pod"](), dict[str, list[str]]()
    for pod in pods:
        kind = controller["kind"] if (controller := controller_of(pod)) else ""
        is_bound = kind == "DaemonSet" or MIRROR_ANNOTATION in annotations_of(pod)
        if is_bound or is_terminal(pod) or has_no_containers(pod):
            continue
        if kind == "Job" and not work.force:
            awaited.append(pod)
            continue
        evicted.append(pod)
        if is_terminating(pod):
            continue
        if not (kind or work.force):
            blocked.setdefault("--force", []).append(_label(pod))
        has_data = any("emptyDir" in volume for volume in pod["spec"].get("volumes") or ())
        if has_data and not work.delete_emptydir_data:
            blocked.setdefault("--delete-emptydir-data", []).append(_label(pod))
    if blocked:
        needs = (f"{key} for {join_abbreviated(pods, _NAMES_MAX)}" for key, pods in blocked.items())
        raise Invalid(f"its drain needs {' and '.join(needs)}")
    return evicted, awaited


def _label(pod: Pod) -> str:
    return f"{namespace_of(pod)}/{name_of(pod)}"


class NodeDrain:
    """The steps of a drain. Each can be repeated, and returns what it waits for, or ""."""

    def __init__(self, api: KubernetesClient, name: str) -> None:
        self._api = api
        self._name = name

    async def list_pods(self) -> list[Pod]:
        """Return the pods of the node. Raises `DecubeError`."""
        return (await self._api.list(PODS, {"fieldSelector": f"spec.nodeName={self._name}"}))[0]

    async def set_cordon(self, *, is_cordoned: bool) -> str:
        """Cordon the node unless it is, or remove a cordon that this class has set."""
        try:
            node = await self._api.get(NODES, "", self._name)
            if is_cordoned and node["spec"].get("unschedulable"):
                return ""
            if not is_cordoned and CORDON_ANNOTATION not in annotations_of(node):
                return ""
            metadata = {
                "resourceVersion": node["metadata"]["resourceVersion"],
                "annotations": {CORDON_ANNOTATION: "true" if is_cordoned else None},
            }
            patch = {"metadata": metadata, "spec": {"unschedulable": is_cordoned or None}}
            await self._api.patch(NODES, "", self._name, patch)
        except (*TRANSIENT_ERRORS, Conflict) as error:
            return f"cannot {'cordon' if is_cordoned else 'uncordon'} the node: {error.message}"
        return ""

    async def evict(self, work: Work) -> str:
        """Evict the pods that their budgets allow. Raises `DecubeError` if waiting cannot help."""
        try:
            evicted, awaited = plan_evictions(await self.list_pods(), work)
            waits = [await self._evict_pod(pod) for pod in evicted]
        except TRANSIENT_ERRORS as error:
            return f"cannot drain the node: {error.message}"
        waits += [f"pod {_label(pod)} of a Job still runs (--force evicts it)" for pod in awaited]
        return join_abbreviated(sorted(waits, key=lambda wait: wait.endswith("stopping")), 3, "; ")

    async def _evict_pod(self, pod: Pod) -> str:
        stopping = f"pod {_label(pod)} is stopping"
        if is_terminating(pod):
            return stopping
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": name_of(pod), "namespace": namespace_of(pod)},
            "deleteOptions": {"preconditions": {"uid": uid_of(pod)}},
        }
        path = PODS.path(namespace_of(pod), name_of(pod), "eviction")
        response = await self._api.send(Request("POST", path, msgspec.json.encode(eviction)))
        if response.status < HTTPStatus.BAD_REQUEST:
            return stopping
        error = error_from_response(response.status, response.body)
        if isinstance(error, NotFound | Conflict):
            return stopping
        causes = (decode_object(response.body).get("details") or {}).get("causes") or [{}]
        return f"pod {_label(pod)} cannot be evicted: {causes[0].get('message', error.message)}"

    async def find_starting_pods(self) -> str:
        """Name the pods that are not ready yet, such as those that waited for a local volume."""
        try:
            pods = await self.list_pods()
        except TRANSIENT_ERRORS as error:
            return error.message
        names = [_label(pod) for pod in pods if not (is_terminal(pod) or is_ready(pod))]
        return f"pods are starting: {join_abbreviated(names, _NAMES_MAX)}" if names else ""
