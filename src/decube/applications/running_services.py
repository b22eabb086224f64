"""The workloads of a deployed application's services, and their restart and scale."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Self, cast

from decube.applications.names import (
    RESOURCES,
    SERVICE_LABEL,
    WORKLOAD_KINDS,
    reference_of,
    service_name,
)
from decube.applications.objects import PODS
from decube.applications.revisions import last_deployed, read_revisions, require_unlocked
from decube.applications.scaling import plan_scale
from decube.kit.errors import Conflict, Invalid, NotFound
from decube.kube.docker.pods import RESTART_CONTAINERS, restarts_in_place
from decube.kube.metadata import is_terminating, labels_of, name_of
from decube.kube.pods import is_ready, is_terminal
from decube.kube.unnamed_volumes import protocol

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence
    from datetime import datetime

    from decube.applications.objects import Application
    from decube.applications.revisions import Revision
    from decube.client.kubernetes.resource import Object
    from decube.kube.api import Pod

_RESTARTED_AT: Final = "kubectl.kubernetes.io/restartedAt"


@dataclass(frozen=True)
class RunningServices:
    """The services of a deployed application. All methods raise `DecubeError`."""

    application: Application
    history: list[Revision]
    declared: dict[str, Object]
    """The workloads of the running revision, by service."""
    stored: dict[str, Object]

    @classmethod
    async def of(cls, application: Application) -> Self:
        """Read those of an application."""
        history = await read_revisions(application.api, application.namespace, application.name)
        if not history:
            raise NotFound(
                f"there is no application {application.name} in the namespace "
                f"{application.namespace}",
                hint="`decube apps list` shows all; --name and --namespace select another one",
            )
        stored = (await application.read(WORKLOAD_KINDS)).values()
        oldest_first = sorted(stored, key=lambda obj: obj["metadata"]["creationTimestamp"])
        revision = last_deployed(history) or history[-1]
        return cls(application, history, _by_service(revision.objects), _by_service(oldest_first))

    def workload(self, service: str) -> Object:
        """Return a service's workload. After a rollback, only the revision has its Job."""
        workloads = self.declared | self.stored
        if (workload := workloads.get(service_name(service))) is None:
            hint = f"its services are {', '.join(sorted(workloads))}; --name selects an application"
            raise NotFound(f"{self.application.name} has no service {service}", hint=hint)
        return workload

    async def pods(self, service: str) -> list[Pod]:
        """Return the pods of a service that are not being deleted."""
        pods, name = cast("list[Pod]", await self.application.pods()), service_name(service)
        own = (pod for pod in pods if labels_of(pod).get(SERVICE_LABEL) == name)
        return [pod for pod in own if not is_terminating(pod)]

    async def restart(self, names: Sequence[str], now: datetime) -> list[str]:
        """Replace the pods of services, or of all. Returns the references of their workloads."""
        annotations = {_RESTARTED_AT: now.isoformat(timespec="seconds")}
        patch = {"spec": {"template": {"metadata": {"annotations": annotations}}}}
        workloads = self._lasting_workloads(names)
        for name in workloads:
            await self._require_no_unsaved_files(name)
        return await self._change([(workload, patch) for workload in workloads.values()])

    async def restart_next_replicas(
        self, names: Sequence[str], restarted: Collection[str]
    ) -> tuple[list[str], list[str]]:
        """Restart the containers of one pod of each service in place, while the others serve.

        It passes over the pods in `restarted`. Returns the references of the workloads that have
        containers, and the names of the chosen pods.
        """
        require_unlocked(self.history)
        workloads, chosen = [], []
        for name, workload in self._lasting_workloads(names).items():
            pods = [pod for pod in await self.pods(name) if _container_ids(pod)]
            if not all(map(restarts_in_place, pods)):
                raise Conflict(f"{name} cannot keep its files yet", hint="deploy it again")
            if pods:
                workloads.append(reference_of(workload))
            elif not restarted and names:
                raise Conflict(f"{name} has no container to restart")
            # The last replica that serves must not go first.
            chosen += sorted((p for p in pods if name_of(p) not in restarted), key=is_ready)[:1]
        if not (workloads or restarted):
            raise Conflict(f"{self.application.name} has no container to restart")
        api, namespace = self.application.api, self.application.namespace
        for pod in chosen:
            annotations = {RESTART_CONTAINERS: ",".join(_container_ids(pod))}
            with suppress(NotFound):  # Its successor is new anyway.
                await api.patch(
                    PODS, namespace, name_of(pod), {"metadata": {"annotations": annotations}}
                )
        return workloads, [name_of(pod) for pod in chosen]

    async def scale(self, replicas_by_name: Mapping[str, int]) -> list[str]:
        """Change the replicas of services. Returns the references of their workloads."""
        patches = []
        for name, replicas in replicas_by_name.items():
            workload = self._stored_workload(name)
            declared = self.declared.get(service_name(name), workload)["spec"].get("replicas")
            patches.append((workload, plan_scale(workload, replicas, declared)))
            if replicas < workload["spec"]["replicas"]:
                await self._require_no_unsaved_files(name)
        return await self._change(patches)

    def _lasting_workloads(self, names: Sequence[str]) -> dict[str, Object]:
        """Return the workloads of services that can restart, or all, by service."""
        lasting = [name for name, obj in self.stored.items() if obj["kind"] != "Job"]
        workloads = {service_name(name): self._stored_workload(name) for name in names or lasting}
        for name, workload in workloads.items():
            if workload["kind"] == "Job":
                hint = f"`decube apps run {name}` runs it again"
                raise Invalid(f"{name} cannot be restarted, because it runs once", hint=hint)
        if not workloads:
            raise Invalid(f"{self.application.name} has no service that keeps running")
        return workloads

    def _stored_workload(self, service: str) -> Object:
        workload = self.workload(service)
        if workload["kind"] != "Job" and service_name(service) not in self.stored:
            raise NotFound(f"the workload of {service} was deleted", hint="deploy it again")
        return workload

    async def _require_no_unsaved_files(self, service: str) -> None:
        """Raise `Conflict` if files would end with a service's pods, as after an upgrade."""
        for pod in await self.pods(service):
            if written := protocol.unsaved_paths(pod).written:
                raise Conflict(
                    f"{service} would lose its files in {', '.join(written)}",
                    hint=protocol.remedy(pod, written),
                )

    async def _change(self, patches: Sequence[tuple[Object, Object]]) -> list[str]:
        application = self.application
        require_unlocked(self.history)
        for workload, patch in patches:
            resource, name = RESOURCES[workload["kind"]], workload["metadata"]["name"]
            await application.api.patch(resource, application.namespace, name, patch)
        return [reference_of(workload) for workload, _ in patches]


def _container_ids(pod: Pod) -> list[str]:
    """Return the containers that a pod can restart."""
    statuses = () if is_terminal(pod) else pod.get("status", {}).get("containerStatuses", ())
    return [status["containerID"] for status in statuses if status.get("containerID")]


def _by_service(objects: Iterable[Object]) -> dict[str, Object]:
    return {
        obj["metadata"]["labels"][SERVICE_LABEL]: obj
        for obj in objects
        if obj["kind"] in WORKLOAD_KINDS and SERVICE_LABEL in obj["metadata"]["labels"]
    }
