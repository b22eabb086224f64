"""Runs a case in a real cluster: builds it, asks for the plan, makes the changes, and cleans up."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

import msgspec
from tests.support.plan_clusters import Object, manifest
from tests.support.plan_differential.cases import PRIORITIES, RECLAIM_POLICIES
from tests.support.plan_differential.observer import Effects, Observer, workload_of

from decube.client.http_client import Request
from decube.kit.errors import Conflict, NotFound
from decube.kube import kinds
from decube.plans.types import AddMachines, Apply, Delete, Drain, LoseMachine, Report, Scale

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from tests.support.plan_differential.cases import Case
    from tests.support.plan_differential.machines import Machines

    from decube.client.kubernetes.client import KubernetesClient
    from decube.plans.types import Change

_KINDS: Final = {
    name: kind
    for kind in vars(kinds).values()
    if isinstance(kind, kinds.ResourceKind)
    for name in (kind.kind, kind.resource)
}
_PATIENCE_S: Final = 12
"""Longer than the scheduler's backoff. Only a cluster that differs from its plan gets this time."""


@dataclass(frozen=True)
class Trial:
    """A case, its plan, and what has really happened."""

    case: Case
    report: Report
    planned: Effects
    real: Effects
    pending_before: dict[str, int]
    placement_before: list[tuple[str, str]]
    """The workload and node of each pod; "" is no node."""
    placement: list[tuple[str, str]]
    bindings: list[tuple[str, str]]
    preempted: set[str]


@dataclass(frozen=True)
class Lab:
    """A cluster for one case after the other. `quiet_s` without a write counts as rest."""

    api: KubernetesClient
    machines: Machines
    plan: Callable[[Case], Awaitable[Report]]
    provisioner: str = "decube.io/local"
    quiet_s: float = 1.5


@asynccontextmanager
async def trials_in(lab: Lab) -> AsyncIterator[TrialRunner]:
    """Prepare a cluster, and watch it."""
    runner = TrialRunner(lab)
    watches = [asyncio.create_task(watch) for watch in runner.observer.watches()]
    try:
        await runner.create_classes()
        yield runner
    finally:
        await lab.machines.reset()
        for task in watches:
            task.cancel()
        await asyncio.gather(*watches, return_exceptions=True)
        lab.api.close()


class TrialRunner:
    """Makes changes with plain requests, as kubectl would."""

    def __init__(self, lab: Lab) -> None:
        self.observer = Observer(lab.api)
        self._lab, self._api = lab, lab.api

    async def create_classes(self) -> None:
        """Create the classes of priority and storage that cases use."""
        for name, value in PRIORITIES.items():
            await self._apply(manifest("scheduling.k8s.io/v1", "PriorityClass", name, value=value))
        for name, policy in RECLAIM_POLICIES.items():
            fields = {"provisioner": self._lab.provisioner, "reclaimPolicy": policy}
            fields["volumeBindingMode"] = "WaitForFirstConsumer"
            await self._apply(manifest("storage.k8s.io/v1", "StorageClass", name, **fields))

    async def run(self, case: Case) -> Trial:
        """Return the plan and the real effects of a case."""
        observer = self.observer
        await self._build(case)
        while True:
            placement_before = self._placement()
            report = await self._lab.plan(case)
            if self._placement() == placement_before:
                break
            await self._wait_until_rest()  # A busy machine had only paused.
        observer.begin()
        pending_before = observer.effects().pending
        planned = _effects_of(report, pending_before)
        for change in case.changes:
            await self._make(change)
        await self._wait_until_rest()
        if observer.effects() != planned:
            await asyncio.sleep(_PATIENCE_S)
            await self._wait_until_rest()
        trial = Trial(
            case=case,
            report=report,
            planned=planned,
            real=observer.effects(),
            pending_before=pending_before,
            placement_before=placement_before,
            placement=self._placement(),
            bindings=list(observer.bindings.values()),
            preempted=observer.preempted,
        )
        await self._clean_up(case)
        return trial

    def _placement(self) -> list[tuple[str, str]]:
        pods = self.observer.objects(kinds.PODS)
        return sorted((workload_of(pod), pod["spec"].get("nodeName", "")) for pod in pods)

    async def _wait_until_rest(self) -> None:
        await self.observer.wait_until_rest(self._lab.quiet_s)

    async def _build(self, case: Case) -> None:
        self.observer.namespace, self.observer.lost = case.namespace, set()
        for machine in case.machines:
            await self._lab.machines.provide(machine)
        await self._apply(manifest("v1", "Namespace", case.namespace))
        await self.observer.wait_until_rest(self._lab.quiet_s / 4)
        for obj in case.manifests:
            assert await self._apply(obj), obj
        await self._wait_until_rest()

    async def _apply(self, obj: Object) -> bool:
        metadata = obj["metadata"]
        path = _KINDS[obj["kind"]].path(metadata.get("namespace", ""), metadata["name"])
        return await self._send("PATCH", f"{path}?fieldManager=decube", obj, "apply-patch+yaml")

    async def _send(self, method: str, path: str, body: Object, media_type: str = "json") -> bool:
        """Return whether a request was accepted. A plan, too, goes on after a rejection."""
        request = Request(method, path, msgspec.json.encode(body), f"application/{media_type}")
        return (await self._api.send(request)).status < HTTPStatus.BAD_REQUEST

    async def _make(self, change: Change) -> None:
        match change:
            case Apply():
                await self._apply(change.manifest)
            case Scale():
                path = _KINDS[change.resource].path(change.namespace, change.name) + "/scale"
                patch = {"spec": {"replicas": change.replicas}}
                await self._send("PATCH", path, patch, "merge-patch+json")
            case Delete():
                path = _KINDS[change.resource].path(change.namespace, change.name)
                await self._send("DELETE", path, {"propagationPolicy": change.propagation})
            case Drain():
                await self._wait_until_rest()
                await self._drain(change.node)
            case LoseMachine():
                await self._wait_until_rest()
                self._lab.machines.lose(change.node)
                self.observer.lose(change.node)
            case AddMachines():
                await self._lab.machines.add_like(change.like)
                await self._wait_until_rest()

    async def _drain(self, node: str) -> None:
        """Evict the pods of a node, and try the blocked ones again whenever the cluster rests."""
        await self._api.patch(kinds.NODES, "", node, {"spec": {"unschedulable": True}})
        on_node, _ = await self._api.list(kinds.PODS, {"fieldSelector": f"spec.nodeName={node}"})
        waiting: list[Any] = [pod for pod in on_node if "'DaemonSet'" not in str(pod["metadata"])]
        is_first = True
        while waiting:
            blocked = [pod for pod in waiting if not await self._evict(pod["metadata"])]
            if not is_first and len(blocked) == len(waiting):
                return
            await self._wait_until_rest()
            waiting, is_first = blocked, False

    async def _evict(self, metadata: Object) -> bool:
        eviction = manifest("policy/v1", "Eviction", metadata["name"])
        eviction["deleteOptions"] = {"preconditions": {"uid": metadata["uid"]}}
        path = kinds.PODS.path(metadata["namespace"], metadata["name"], "eviction")
        response = await self._api.send(
            Request("POST", path, msgspec.json.encode(eviction), "application/json")
        )
        return response.status != HTTPStatus.TOO_MANY_REQUESTS

    async def _clean_up(self, case: Case) -> None:
        observer, api = self.observer, self._api
        with suppress(NotFound, Conflict):
            await api.delete(kinds.NAMESPACES, "", case.namespace)
        await self._lab.machines.reset()
        observer.lost = set()
        async with asyncio.timeout(120):
            while any(map(observer.objects, (kinds.PODS, kinds.PERSISTENT_VOLUMES))):
                await api.call("DELETE", kinds.PODS.path(case.namespace), {"gracePeriodSeconds": 0})
                await api.call("DELETE", kinds.PERSISTENT_VOLUMES.path(""))
                await asyncio.sleep(0.3)


def _effects_of(report: Report, pending_before: dict[str, int]) -> Effects:
    """Read a report. It is silent about a workload whose Pending pods stay as they are."""
    pending = pending_before | {
        entry.subject.name: entry.pod_counts.get("pending", 0)
        for entry in report.entries
        if entry.category == "workload"
    }
    return Effects(
        pending={name: count for name, count in pending.items() if count},
        outages={entry.subject.name for entry in report.entries if entry.reason == "EndpointsLost"},
        deleted_volumes={e.subject.name for e in report.entries if e.reason == "VolumeDeleted"},
    )
