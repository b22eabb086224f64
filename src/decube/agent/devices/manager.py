"""Joins device plugins and DRA drivers: the devices of a container, their health, and problems."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.devices.allocation import DeviceAllocator, requested_resources
from decube.agent.devices.checkpoint import DeviceCheckpoints
from decube.agent.devices.claims import ClaimPreparer, claim_requests_of
from decube.agent.devices.drivers import SLICES_KEPT_S, DeviceHealth, DraDriverRegistry
from decube.agent.devices.plugins import HEALTHY, DevicePluginRegistry
from decube.agent.devices.types import ContainerDevices
from decube.agent.node_state.problems import DEVICES_DEGRADED, NodeProblemType
from decube.kit.errors import DecubeError, Internal, Unavailable
from decube.kit.tasks import run_all, wait_at_most
from decube.kube.kinds import NODES
from decube.kube.metadata import uid_of
from decube.kube.pods import init_and_regular_containers, is_terminal

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from decube.agent.devices.checkpoint import ContainerAllocation, PreparedDevice
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.agent.options import AgentOptions
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import Container, Pod, PodStatus, ResourceHealth, ResourceStatus

_SYNC_INTERVAL_S: Final = 2.0
_UNHEALTHY: Final = NodeProblemType(DEVICES_DEGRADED, "DeviceUnhealthy")
_PLUGIN_GONE: Final = NodeProblemType(DEVICES_DEGRADED, "DevicePluginGone")
_DRIVER_GONE: Final = NodeProblemType(DEVICES_DEGRADED, "DriverGone")
_NOT_RELEASED: Final = NodeProblemType(DEVICES_DEGRADED, "DevicesNotReleased")
_UNREADABLE: Final = NodeProblemType(DEVICES_DEGRADED, "CheckpointUnreadable")
_STALE_SLICES: Final = NodeProblemType(DEVICES_DEGRADED, "ResourceSlicesNotDeleted")
_log = structlog.get_logger("decube.agent")


class DeviceManager:
    """The plugins, drivers and checkpoints of a node that has devices."""

    def __init__(
        self,
        api: KubernetesClient,
        options: AgentOptions,
        problems: NodeProblemTracker,
        clock: Clock,
    ) -> None:
        self._api, self._node, self._problems, self._clock = api, options.name, problems, clock
        self._has_changed = asyncio.Event()
        self._release_errors: dict[str, str] = {}
        self.checkpoints = DeviceCheckpoints(options.data)
        self.plugins = DevicePluginRegistry(self.checkpoints, clock, self._has_changed.set)
        self.drivers = DraDriverRegistry(self.checkpoints, clock, self._has_changed.set)
        self.allocator = DeviceAllocator(self.plugins, self.checkpoints)
        self.claims = ClaimPreparer(api, self.drivers, self.checkpoints)
        problems.add_condition(DEVICES_DEGRADED)

    async def run(
        self, list_pods: Callable[[], list[Pod]], wake_pod: Callable[[str], None]
    ) -> None:
        """Report changes of devices, and clean up after plugins and drivers, until cancelled."""
        await run_all(self._report_changes(wake_pod), self._clean_up_periodically(list_pods))

    async def prepare_container(self, pod: Pod, container: Container) -> ContainerDevices:
        """Return a container's devices from the checkpoint. Raises `DecubeError`."""
        if reason := self.checkpoints.unreadable.get(uid_of(pod)):
            raise Internal(f"{reason}; delete this pod")
        allocations = self.allocations_of(pod, container)
        cdi_names = [name for item in allocations for name in item.cdi_names]
        for _, claim, request in claim_requests_of(pod, container):
            devices = self.claims.devices_of(pod, claim, request)
            if devices is None:
                raise Unavailable(f"the ResourceClaim {claim} is not prepared; delete this pod")
            cdi_names += (name for device in devices for name in device.cdi_names)
        for allocation in allocations:
            await self.allocator.call_pre_start(allocation)
        return ContainerDevices(
            {name: value for item in allocations for name, value in item.environment.items()},
            tuple({mount.path: mount for item in allocations for mount in item.mounts}.values()),
            {name: value for item in allocations for name, value in item.annotations.items()},
            tuple(dict.fromkeys(cdi_names)),
        )

    def allocations_of(self, pod: Pod, container: Container) -> list[ContainerAllocation]:
        """Return what a container has from device plugins."""
        allocations = self.checkpoints.get(uid_of(pod)).allocations
        return [item for item in allocations if item.container == container["name"]]

    def claimed_devices_of(
        self, pod: Pod, container: Container
    ) -> Iterator[tuple[str, str, tuple[PreparedDevice, ...]]]:
        """Yield a container's prepared devices, after its reference to them and their claim."""
        with suppress(Unavailable):  # The claim does not exist yet.
            for reference, claim, request in claim_requests_of(pod, container):
                if devices := self.claims.devices_of(pod, claim, request):
                    name = f"{reference}/{request}" if reference and request else reference
                    yield name, claim, devices

    async def release(self, pod: Pod, others: Iterable[Pod]) -> None:
        """Unprepare a pod's claims, and free its devices. Raises `DecubeError`."""
        uid = uid_of(pod)
        try:
            for user in (pod, *others):  # Another pod may share a claim.
                await self.claims.recover(user)
            if reason := self.checkpoints.unreadable.get(uid):
                known = [claim.name for claim in self.checkpoints.get(uid).claims]
                _log.warning("only some claims may be unprepared", claims=known, error=reason)
            await self.claims.unprepare(uid)
            self.checkpoints.remove(uid)
        except DecubeError as error:
            self._release_errors[uid] = error.message
            raise
        self._release_errors.pop(uid, None)

    def add_health_to_status(self, pod: Pod, status: PodStatus) -> None:
        """Set `allocatedResourcesStatus`. A finished pod keeps its last one, as an explanation."""
        if not (self.checkpoints.has_pod(uid_of(pod)) or is_terminal(pod)):
            return
        old = pod.get("status", {})
        containers = {item["name"]: item for item in init_and_regular_containers(pod["spec"])}
        last = {
            item["name"]: item.get("allocatedResourcesStatus")
            for item in (*old.get("initContainerStatuses", ()), *old.get("containerStatuses", ()))
        }
        for item in (*status.get("initContainerStatuses", ()), *status["containerStatuses"]):
            name = item["name"]
            health = last.get(name) if is_terminal(pod) else self._health(pod, containers[name])
            if health:
                item["allocatedResourcesStatus"] = health

    def _health(self, pod: Pod, container: Container) -> list[ResourceStatus]:
        statuses: list[ResourceStatus] = []
        for item in self.allocations_of(pod, container):
            resources: list[ResourceHealth] = [
                {"resourceID": name, "health": self._plugin_device_health(item.resource, name)}
                for name in item.device_ids
            ]
            statuses.append({"name": item.resource, "resources": resources})
        for reference, _, devices in self.claimed_devices_of(pod, container):
            if reference:
                unique = {item["resourceID"]: item for item in map(self._claimed_health, devices)}
                statuses.append({"name": f"claim:{reference}", "resources": [*unique.values()]})
        return statuses

    def _plugin_device_health(self, resource: str, device_id: str) -> str:
        if (plugin := self.plugins.find(resource)) is None:
            return "Unknown"
        device = (plugin.devices or {}).get(device_id)
        return HEALTHY if device is not None and device.health == HEALTHY else "Unhealthy"

    def _claimed_health(self, device: PreparedDevice) -> ResourceHealth:
        key = device.driver, device.pool, device.name
        report = self.drivers.health.get(key, DeviceHealth())
        name = next(iter(device.cdi_names), "/".join(key))
        health: ResourceHealth = {"resourceID": name, "health": report.health}
        if report.message:
            health["message"] = report.message
        return health

    async def _report_changes(self, wake_pod: Callable[[str], None]) -> None:
        old_counts, old_health = self.plugins.counts(), None
        while True:
            self._has_changed.clear()
            self.drivers.expire_health()
            if old_counts != (old_counts := self.plugins.counts()):
                self._problems.changed.set()  # The Node's status follows.
            plugins = {name: self.plugins.find(name) for name in old_counts}
            health = (
                {name: plugin and plugin.healthy_ids() for name, plugin in plugins.items()},
                {key: (item.health, item.message) for key, item in self.drivers.health.items()},
            )
            if health != old_health:
                for uid in self.checkpoints.pods:
                    wake_pod(uid)
            old_health = health
            self._report_problems()
            await wait_at_most(self._has_changed.wait(), _SYNC_INTERVAL_S)

    def _report_problems(self) -> None:
        report, pods = self._problems.report_or_clear_problem_with_details, self.checkpoints.pods
        unhealthy = {
            "/".join(key): item.message or "it is unhealthy"
            for key, item in self.drivers.health.items()
            if item.health == "Unhealthy"
        }
        for resource in self.plugins.resources():
            plugin = self.plugins.find(resource)
            if plugin and (ids := (plugin.devices or {}).keys() - plugin.healthy_ids()):
                unhealthy[resource] = f"unhealthy are {', '.join(sorted(ids))}"
        report(_UNHEALTHY, unhealthy)
        absences = self.plugins.seconds_without_plugin()
        gone = (resource for resource in absences if absences[resource] >= SLICES_KEPT_S)
        report(_PLUGIN_GONE, dict.fromkeys(gone, "its device plugin is not registered"))
        needed = {name for pod in pods.values() for claim in pod.claims for name in claim.drivers}
        message = "this DRA driver does not run, but pods have its devices"
        report(_DRIVER_GONE, dict.fromkeys(filter(self.drivers.is_gone, needed), message))
        errors = self._release_errors.items()
        report(_NOT_RELEASED, {self.checkpoints.get(uid).name or uid: why for uid, why in errors})
        remedy = "no device is given out until the pods with these uids are deleted"
        report(_UNREADABLE, self.checkpoints.unreadable, remedy)

    async def _clean_up_periodically(self, list_pods: Callable[[], list[Pod]]) -> None:
        while True:
            await self._clock.sleep(_SYNC_INTERVAL_S)
            with suppress(DecubeError):  # The Node's status reports an unreachable API server.
                for pod in list_pods() if self.checkpoints.unreadable else ():
                    await self.claims.recover(pod)
                await self._forget_unused_resources(list_pods)
            try:
                await self.drivers.delete_slices_of_gone_drivers(self._api, self._node)
                self._problems.clear(_STALE_SLICES)
            except DecubeError as error:
                message = f"cannot delete the ResourceSlices of a driver that has gone: {error}"
                self._problems.report(_STALE_SLICES, message)
            self.checkpoints.write_known_plugins()

    async def _forget_unused_resources(self, list_pods: Callable[[], list[Pod]]) -> None:
        """Forget expired resources, once no pod can get to this node in the hope of a device."""
        for resource in self.plugins.expire_capacities():
            records = self.checkpoints.pods.values()
            if any(item.resource == resource for pod in records for item in pod.allocations):
                continue
            if any(requested_resources(pod, [resource]) for pod in list_pods()):
                continue
            node = await self._api.get(NODES, "", self._node)
            if node.get("status", {}).get("capacity", {}).get(resource, "0") == "0":
                self.plugins.forget(resource)
