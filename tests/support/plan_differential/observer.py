"""Watches what really happens in a cluster, through its API and without code of the sandbox."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from dataclasses import dataclass
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from decube.client.kubernetes.informer import Informer
from decube.kube import kinds

if TYPE_CHECKING:
    from collections.abc import Coroutine, Iterator

    from tests.support.plan_clusters import Object

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.kinds import ResourceKind

_WORKLOADS: Final = (kinds.DEPLOYMENTS, kinds.REPLICA_SETS, kinds.STATEFUL_SETS, kinds.DAEMON_SETS)
_WATCHED: Final[tuple[ResourceKind[Any], ...]] = (
    *_WORKLOADS,
    kinds.PODS,
    kinds.NODES,
    kinds.SERVICES,
    kinds.ENDPOINT_SLICES,
    kinds.PERSISTENT_VOLUMES,
    kinds.PERSISTENT_VOLUME_CLAIMS,
    kinds.POD_DISRUPTION_BUDGETS,
    kinds.RESOURCE_QUOTAS,
)
_REST_S_MAX: Final = 240
_POLL_S: Final = 0.25


@dataclass(frozen=True)
class Effects:
    """What a plan and the cluster must agree on.

    `pending` counts the pods without a node by workload, `outages` names Services, and
    `deleted_volumes` the claims whose data is gone.
    """

    pending: dict[str, int]
    outages: set[str]
    deleted_volumes: set[str]


class Observer:
    """Follows the objects of a cluster, of which one case uses one namespace."""

    def __init__(self, api: KubernetesClient) -> None:
        self.namespace = ""
        self.lost: set[str] = set()
        self.bindings: dict[str, tuple[str, str]] = {}
        """The workload and node of each pod that has got a node since `begin`, by uid."""
        self.preempted: set[str] = set()
        self._api = api
        self._informers = {kind: Informer(api, kind) for kind in _WATCHED}
        self._slices: dict[tuple[str, str], Object] = {}
        self._served: set[str] = set()
        self._outages: set[str] = set()
        self._volumes: dict[str, str] = {}
        self._old_pods: set[str] = set()
        self._quiet_s = 0.0

    def watches(self) -> Iterator[Coroutine[Any, Any, None]]:
        """Return the work that must run while the observer is used."""
        return map(self._watch, _WATCHED)

    async def _watch(self, kind: ResourceKind[Any]) -> None:
        async for changes in self._informers[kind].changes():
            self._quiet_s = 0.0
            for key, obj in changes:  # one by one, or a short outage would be missed
                if kind is kinds.ENDPOINT_SLICES:
                    self._slices.pop(key, None)
                    self._slices |= {key: obj} if obj else {}
                    self._outages |= self._served - self._services_with_endpoints()
                elif kind is kinds.PODS and obj and key[0] == self.namespace:
                    self._note_pod(obj)

    def _note_pod(self, pod: Object) -> None:
        uid, node = pod["metadata"]["uid"], pod["spec"].get("nodeName")
        if node and uid not in self._old_pods:
            self.bindings[uid] = workload_of(pod), node
        if _condition(pod, "DisruptionTarget").get("reason") == "PreemptionByScheduler":
            self.preempted.add(workload_of(pod))

    def objects(self, kind: ResourceKind[Any]) -> list[Object]:
        """Return the objects of the case, and those without a namespace."""
        cached = self._informers[kind].objects
        return [obj for key, obj in cached.items() if key[0] in ("", self.namespace)]

    def begin(self) -> None:
        """Take the present as the state before the changes."""
        self._served, self._outages = self._services_with_endpoints(), set()
        self.bindings, self.preempted = {}, set()
        pods = self.objects(kinds.PODS)
        self._old_pods = {pod["metadata"]["uid"] for pod in pods if pod["spec"].get("nodeName")}
        self._volumes = {
            volume["metadata"]["name"]: volume["spec"]["claimRef"]["name"]
            for volume in self.objects(kinds.PERSISTENT_VOLUMES)
        }

    def lose(self, node: str) -> None:
        """Note that a machine is dead: its endpoints answer no more, whatever the API says."""
        self.lost.add(node)
        self._outages |= self._served - self._services_with_endpoints()

    def effects(self) -> Effects:
        """Return what has happened since `begin`. A Service that is deleted has no outage."""
        pods = (pod for pod in self.objects(kinds.PODS) if not pod["spec"].get("nodeName"))
        volumes = self._names(kinds.PERSISTENT_VOLUMES)
        return Effects(
            pending=dict(Counter(map(workload_of, pods))),
            outages=self._outages & self._names(kinds.SERVICES),
            deleted_volumes={claim for name, claim in self._volumes.items() if name not in volumes},
        )

    def _names(self, kind: ResourceKind[Any]) -> set[str]:
        return {obj["metadata"]["name"] for obj in self.objects(kind)}

    def _services_with_endpoints(self) -> set[str]:
        return {
            part["metadata"]["labels"]["kubernetes.io/service-name"]
            for (namespace, _), part in self._slices.items()
            if namespace == self.namespace
            for endpoint in part.get("endpoints") or ()
            if endpoint["conditions"].get("ready") and endpoint["nodeName"] not in self.lost
        }

    async def wait_until_rest(self, quiet_s: float) -> None:
        """Wait until nothing is known to be in progress, and nothing was written for a while."""
        end_s, self._quiet_s, busy = time.monotonic() + _REST_S_MAX, 0.0, "writes"
        while self._quiet_s < quiet_s or (busy := next(self._work_in_progress(), "")):
            assert time.monotonic() < end_s, f"{self.namespace} does not come to rest: {busy}"
            await asyncio.sleep(_POLL_S)
            # Time in which the server or this process got no CPU does not count.
            await self._api.call("GET", "/version")
            self._quiet_s += _POLL_S

    def _work_in_progress(self) -> Iterator[str]:
        return chain(self._work_on_nodes(), self._work_on_pods())

    def _work_on_nodes(self) -> Iterator[str]:
        nodes = {node["metadata"]["name"]: node for node in self.objects(kinds.NODES)}
        is_any_left = bool(nodes.keys() - self.lost)
        for name, node in nodes.items():
            taints = [t for t in node["spec"].get("taints", ()) if t["key"].endswith("unreachable")]
            is_ready = _condition(node, "Ready").get("status") == "True"
            if name not in self.lost and (taints or not is_ready):
                yield f"{name} becomes ready"
            if name in self.lost and is_any_left and "NoExecute" not in str(taints):
                yield f"the loss of {name} is noticed"

    def _work_on_pods(self) -> Iterator[str]:
        for pod in self.objects(kinds.PODS):
            name, node = pod["metadata"]["name"], pod["spec"].get("nodeName")
            if node in self.lost:
                continue
            if "deletionTimestamp" in pod["metadata"]:
                yield f"{name} stops"
            elif node and _condition(pod, "Ready").get("status") != "True":
                yield f"{name} starts"
            elif not node and not _condition(pod, "PodScheduled"):
                yield f"{name} is scheduled"
        for kind in (*_WORKLOADS, kinds.POD_DISRUPTION_BUDGETS):
            for obj in self.objects(kind):
                metadata, status = obj["metadata"], obj.get("status", {})
                # A controller whose pods a quota rejects may not write its status.
                is_new = status.get("observedGeneration") != metadata["generation"]
                if is_new and not self.objects(kinds.RESOURCE_QUOTAS):
                    yield f"{metadata['name']} is reconciled"


def workload_of(pod: Object) -> str:
    """Return the name of a pod's workload."""
    return str(pod["metadata"]["labels"]["app"])


def _condition(obj: Object, name: str) -> Object:
    conditions = obj.get("status", {}).get("conditions", ())
    return next((condition for condition in conditions if condition["type"] == name), {})
