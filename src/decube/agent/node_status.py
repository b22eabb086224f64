"""Registers this host's Node, renews its Lease and reports its status, as the kubelet does."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, cast

import structlog

from decube.agent.node_state.lease import RENEW_INTERVAL_S, NodeLeaseRenewer
from decube.agent.node_state.problems import NETWORK_UNAVAILABLE
from decube.agent.node_status_builder import NodeStatusBuilder, new_condition_timestamps
from decube.agent.runtime.node_features import read_runtime_handlers_and_features
from decube.kit.errors import AlreadyExists, Conflict, DecubeError, NotFound
from decube.kit.tasks import run_all, wait_at_most
from decube.kube.conditions import find_condition, is_condition_true
from decube.kube.fencing.marks import FENCING_AGENT, FENCING_LABEL
from decube.kube.kinds import NODES
from decube.kube.lost_nodes.verdict import is_lost
from decube.kube.metadata import Object, annotations_of, labels_of
from decube.kube.networks import ISOLATES_PODS
from decube.kube.nodes import LABEL_ARCH, LABEL_OS, SHUTTING_DOWN, node_owner_reference
from decube.kube.quantities import canonical_quantity
from decube.kube.resource_lists import is_native_resource
from decube.kube.version import parse_decube_agent_version
from decube.kube.volume_kinds import DISK_IMAGES_LABEL, KNOWS_DISK_IMAGES
from decube.kube.volumes import SUPPORTS_LOCAL_VOLUMES

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping

    from decube.agent.devices.types import DeviceCounts
    from decube.agent.events import NodeEventRecorder
    from decube.agent.node_state.problems import NodeProblemTracker, NodeProblemType
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.informer import SharedInformer
    from decube.cri.client import ContainerRuntime
    from decube.kit.clock import Clock
    from decube.kube.api import ContainerImage, Node, NodeAddress, NodeCondition, NodeStatus

_NOT_READY_INTERVAL_S: Final = 0.5
"""The update interval while the runtime is not ready, as before the pod network is configured."""
_RETRY_INTERVAL_S: Final = 2.5
_REPORT_INTERVAL_S: Final = 300.0
"""An unchanged status is written again after this time, like `nodeStatusReportFrequency`."""
_REQUEST_S_MAX: Final = 8.0
"""Short enough to leave a server that hangs before the node counts as not ready."""
_RUNTIME_STATUS_S_MAX: Final = 20.0
"""Short enough to report a runtime that hangs before the Lease expires."""
_OWN_ADDRESS_TYPES: Final = ("InternalIP", "Hostname")
_PUBLIC_IPS_ANNOTATION: Final = "decube.io/public-ips"
"""The `ExternalIP`s that the agent has set, and so removes. Others are from other programs."""
_log = structlog.get_logger("decube.agent")


class NodeStatusUpdater:
    """Keeps the Node and its Lease up to date, and registers the Node again if it disappears."""

    def __init__(  # noqa: PLR0913 - the agent's wiring
        self,
        api: KubernetesClient,
        runtime: ContainerRuntime,
        host: NodeStatusBuilder,
        nodes: SharedInformer[Node],
        clock: Clock,
        *,
        problems: NodeProblemTracker,
        events: NodeEventRecorder,
        images: Callable[[], list[ContainerImage] | None],
    ) -> None:
        """`nodes` watches only this Node. If `images` returns None, `status.images` is kept."""
        self._api = api.with_timeout(_REQUEST_S_MAX)
        self._nodes = nodes
        self._runtime = runtime
        self._host = host
        self._clock = clock
        self._problems = problems
        self._events = events
        self._images = images
        self._reported_images: list[ContainerImage] | None = None
        self._logged: dict[NodeProblemType, str] = {}
        self._recorded: dict[NodeProblemType, str] = {}
        self._reported_conditions: list[NodeCondition] | None = None
        self._reported_at_s = 0.0
        self._is_shutting_down = False
        self._heartbeat = NodeLeaseRenewer(self._api, host.name)
        self._is_ready = self._was_ready = False
        self._is_registered = self._is_unschedulable = False
        self._written_conditions: list[NodeCondition] = []
        """Stand in for those of the cached Node until the informer has synced."""
        self.on_node_created: Callable[[], None] = lambda: None
        """Called after the Node was created, so that other writers of it start over."""
        self.device_counts: Callable[[], Mapping[str, DeviceCounts]] = dict
        """Returns the resources of device plugins."""

    async def register(self) -> None:
        """Create the Node, or update the status of an existing one. Raises `DecubeError`."""
        host = self._host
        status = self._build_node_status(await self._not_ready_reasons())
        isolates = "true" if self._problems.owns_network else "false"
        annotations = {SUPPORTS_LOCAL_VOLUMES: "local", ISOLATES_PODS: isolates}
        annotations[KNOWS_DISK_IMAGES] = "true"
        annotations[FENCING_AGENT] = status["nodeInfo"]["kubeletVersion"]
        node: Node = {
            "metadata": {
                "name": host.name,
                "labels": host.labels(),
                "annotations": annotations,
            },
            "spec": {},
            "status": status,
        }
        existing = None
        try:
            await self._api.create(NODES, "", node)
        except AlreadyExists:
            existing = await self._api.get(NODES, "", host.name)
        if not self._written_conditions:  # Earlier, the event is lost if no server responds.
            self._events.record_node_event("Starting", "Starting kubelet.")
        if existing is not None:
            # Like the kubelet's `reconcileDefaultLabels`: the machine may have been replaced.
            is_outdated = not annotations.items() <= annotations_of(existing).items()
            if is_outdated or not host.labels().items() <= labels_of(existing).items():
                await self._api.patch(NODES, "", host.name, {"metadata": node["metadata"]})
            boot_id = status["nodeInfo"]["bootID"]
            old_boot_id = existing.get("status", {}).get("nodeInfo", {}).get("bootID")
            if old_boot_id and old_boot_id != boot_id:
                message = f"Node {host.name} has been rebooted, boot id: {boot_id}"
                self._events.record_node_event("Rebooted", message, is_warning=True)
            await self._patch_node_status(status, existing)
        else:
            self._events.record_node_event("Registered", "the agent has registered this node")
            self._record_condition_events(status["conditions"], {})
            self.on_node_created()
        self._is_registered = True

    def allocatable(self) -> dict[str, str]:
        """Return `status.allocatable`, including extended resources patched into the Node."""
        reported = self._cached_node().get("status", {}).get("allocatable", {})
        return {**reported, **self._host.allocatable()}

    async def run(self, ready: Callable[[], None]) -> None:
        """Update the Node's Lease and status until cancelled. Call `ready` when first Ready."""
        await run_all(
            self._heartbeat_loop(ready),
            self._watch_own_node(),
            self._update_status_on_address_change(),
        )

    async def _watch_own_node(self) -> None:
        """React when the Node is deleted, cordoned or lost, or its extended resources change."""
        async for _ in self._nodes.changes():
            if not (node := self._cached_node()):
                self._is_registered = False
            if not node or is_lost(node) or self._has_outdated_extended_resources(node):
                self._problems.changed.set()
            if node and node.get("spec", {}).get("unschedulable", False) != self._is_unschedulable:
                self._is_unschedulable = not self._is_unschedulable
                self._record_status_event(
                    "NodeNotSchedulable" if self._is_unschedulable else "NodeSchedulable"
                )

    def _record_status_event(self, reason: str) -> None:
        self._events.record_node_event(reason, f"Node {self._host.name} status is now: {reason}")

    async def _update_status_on_address_change(self) -> None:
        tracker = self._host.addresses
        while True:
            addresses = await tracker.wait_for_any_change(tracker.all_addresses)
            message = f"the node now has the address {', '.join(addresses)}"
            self._events.record_node_event("AddressChanged", message)
            self._problems.changed.set()

    async def _heartbeat_loop(self, ready: Callable[[], None]) -> None:
        failures = 0
        while True:
            try:
                if not self._is_registered:
                    await self.register()
                await self._renew_lease()
                await self._sync_node_status()
                if self._is_ready and not self._was_ready:
                    self._was_ready = True
                    ready()
                await self._restore_os_and_arch_labels()
                failures = 0
            except DecubeError as error:
                if not failures:
                    _log.warning("cannot update the node's lease or status", error=error.message)
                failures += 1
                self._is_registered &= not isinstance(error, NotFound)
            await self._wait_for_next_status_update(failures)

    async def _wait_for_next_status_update(self, failures: int) -> None:
        """Wait until the next Lease renewal is due, or a node problem appears or is resolved.

        After the first failure, waits only briefly, so that failover to another API server is fast.
        """
        await self._clock.sleep(_NOT_READY_INTERVAL_S)
        if failures > 1:
            # Half of the streams' jitter, so that heartbeats reach a restarted server first.
            delay_s = _RETRY_INTERVAL_S + self._api.reconnection_jitter_s() / 2
            await wait_at_most(self._problems.changed.wait(), delay_s)
        elif self._is_ready and not failures:
            await wait_at_most(
                self._problems.changed.wait(), RENEW_INTERVAL_S - _NOT_READY_INTERVAL_S
            )
        self._problems.changed.clear()
        for problem, message in self._problems.messages.items():
            if self._logged.get(problem) != message:
                _log.warning("this node has a problem", reason=problem.reason, error=message)
        self._logged = dict(self._problems.messages)

    async def report_silent_peers(self, names: Collection[str]) -> None:
        """Write them into the Lease, also while a heartbeat hangs. Raises `DecubeError`."""
        self._heartbeat.silent_peers = names
        await self._renew_lease()

    async def _renew_lease(self) -> None:
        # The garbage collector deletes the Lease with its Node.
        owners = [node_owner_reference(node)] if (node := self._cached_node()) else []
        await self._heartbeat.send(self._clock.now(), *owners)

    async def _sync_node_status(self) -> None:
        """Write the Node's status if it differs, or every five minutes.

        Also corrects a status that the node lifecycle controller or a restore has overwritten.
        """
        problems = await self._not_ready_reasons()
        self._is_ready = not problems
        status = self._build_node_status(problems)
        conditions = [
            _condition_without_timestamps(condition) for condition in status["conditions"]
        ]
        now_s, observed = self._clock.monotonic_s(), self._cached_node_conditions()
        is_current = conditions == self._reported_conditions and all(
            not observed
            or _condition_without_timestamps(find_condition(observed, condition["type"]))
            == condition
            for condition in conditions
        )
        node = self._cached_node()
        is_current &= not node or not _plan_address_patch(status["addresses"], node)
        is_current &= status.get("images") == self._reported_images
        is_current &= not self._has_outdated_extended_resources(node)
        if not is_current or now_s - self._reported_at_s >= _REPORT_INTERVAL_S:
            status |= await read_runtime_handlers_and_features(self._runtime)
            await self._patch_node_status(status, node)
            self._reported_conditions, self._reported_at_s = conditions, now_s
            self._reported_images = status.get("images")
        self._record_node_problem_events()

    async def _restore_os_and_arch_labels(self) -> None:
        """Reset the labels of OS, architecture and features, like the kubelet's `updateNode`.

        This is the last step of a heartbeat, because an admission policy may deny it.
        """
        keys, current = (
            (LABEL_OS, LABEL_ARCH, FENCING_LABEL, DISK_IMAGES_LABEL),
            self._host.labels(),
        )
        labels = {key: current[key] for key in keys}
        if (node := self._cached_node()) and not labels.items() <= labels_of(node).items():
            await self._api.patch(NODES, "", self._host.name, {"metadata": {"labels": labels}})

    def _has_outdated_extended_resources(self, node: Node) -> bool:
        devices, status = self.device_counts(), node.get("status", {})
        if _extended_resources_patch(node).keys() - devices.keys():
            return True
        return bool(node) and any(
            status.get("capacity", {}).get(name) != _format_count(counts.capacity)
            or status.get("allocatable", {}).get(name) != _format_count(counts.allocatable)
            for name, counts in devices.items()
        )

    def _cached_node(self) -> Node:
        return self._nodes.objects.get(("", self._host.name), {})

    def _cached_node_conditions(self) -> list[NodeCondition]:
        return self._cached_node().get("status", {}).get("conditions") or []

    def _build_node_status(self, runtime_problems: list[str]) -> NodeStatus:
        """Return the node's status. Unchanged conditions keep their `lastTransitionTime`."""
        now, observed = self._clock.now(), self._cached_node_conditions()
        status = self._host.status(runtime_problems, now)
        for name, counts in self.device_counts().items():
            status["capacity"][name] = _format_count(counts.capacity)
            status["allocatable"][name] = _format_count(counts.allocatable)
        if (images := self._images()) is not None:
            status["images"] = images
        times = new_condition_timestamps(now)
        # `Ready` stays the last condition, as with the kubelet: scripts rely on that.
        status["conditions"][:0] = [
            {**problem, **times} for problem in self._problems.build_node_conditions()
        ]
        for condition in status["conditions"]:
            old = find_condition(observed, condition["type"])
            if old.get("status") == condition["status"] and old.get("lastTransitionTime"):
                condition["lastTransitionTime"] = old["lastTransitionTime"]
        return status

    def set_shutting_down(self, *, is_shutting_down: bool) -> None:
        """Report the node as `NotReady` while its machine shuts down."""
        self._is_shutting_down = is_shutting_down
        self._problems.changed.set()

    async def wait_until_reported_not_ready(self) -> None:
        """Wait until the API shows that the node is not `Ready`."""
        async for _ in self._nodes.changes():
            if not is_condition_true(self._cached_node_conditions(), "Ready"):
                return

    def _record_node_problem_events(self) -> None:
        """Record an Event for each node problem that is new, has changed or is resolved."""
        current = dict(self._problems.messages)
        for problem, message in current.items():
            if self._recorded.get(problem) != message:
                self._events.record_node_event(problem.reason, message, is_warning=True)
        for problem in self._recorded.keys() - current.keys():
            self._events.record_node_event("ProblemResolved", f"{problem.reason} is resolved")
        self._recorded = current

    async def _not_ready_reasons(self) -> list[str]:
        """Return a message for each reason why the node is `NotReady`; none if it is ready."""
        if self._is_shutting_down:
            return [SHUTTING_DOWN]
        try:
            async with asyncio.timeout(_RUNTIME_STATUS_S_MAX):
                failed = await self._runtime.failed_conditions()
        except TimeoutError:
            return [f"the container runtime does not respond within {_RUNTIME_STATUS_S_MAX:g} s"]
        except DecubeError as error:
            return [f"the container runtime does not respond: {error.message}"]
        reasons = [f"the container runtime reports {name}=false: {failed[name]}" for name in failed]
        if "NetworkReady" in failed:  # The runtime only knows that it has no CNI configuration.
            problems = self._problems.messages
            reasons += (problems[key] for key in problems if key.condition == NETWORK_UNAVAILABLE)
        return reasons

    async def _patch_node_status(self, status: NodeStatus, node: Node) -> None:
        """Patch the Node's status. `node` is the cached Node, {} until the informer has synced."""
        patch: dict[str, object] = {**status}
        kept = _extended_resources_of_older_agent(node)
        patch["capacity"] = {**kept, **status["capacity"]}
        patch["allocatable"] = {**_extended_resources_patch(node), **kept, **status["allocatable"]}
        patch["nodeInfo"] = {"swap": None, **status["nodeInfo"]}  # It may have been turned off.
        del patch["addresses"]
        path = NODES.path(name=self._host.name, subresource="status")
        media_type = "application/strategic-merge-patch+json"
        written = await self._api.call("PATCH", path, {"status": patch}, media_type=media_type)
        self._record_condition_events(status["conditions"], node)
        await self._patch_node_addresses(status["addresses"], written)

    def _record_condition_events(self, written: list[NodeCondition], old_node: Node) -> None:
        """Record an Event, such as `NodeNotReady`, for each change of readiness or pressure."""
        old = old_node.get("status", {}).get("conditions") or self._written_conditions
        self._written_conditions = written
        for condition in written:
            name, value = condition["type"], condition["status"]
            old_value = find_condition(old, name).get(
                "status", value if name == "Ready" else "False"
            )
            if name.endswith(("Ready", "Pressure")) and old_value != value:
                self._record_status_event(condition["reason"].replace("Kubelet", "Node"))

    async def _patch_node_addresses(self, own: list[NodeAddress], node: Node) -> None:
        """Replace the agent's own addresses, unless someone has changed the Node meanwhile.

        The list cannot be merged: its key is `type`, which two addresses share if dual-stack.
        """
        if not (patch := _plan_address_patch(own, node)):
            return
        patch["metadata"]["resourceVersion"] = node["metadata"]["resourceVersion"]
        try:
            await self._api.patch(NODES, "", self._host.name, patch, "status")
        except Conflict:
            self._problems.changed.set()


def _format_count(count: int) -> str:
    return canonical_quantity(str(count))  # The API server stores 1000 as `1k`.


def _extended_resources_patch(node: Node) -> dict[str, str | None]:
    """Return the patch that copies extended resources from `capacity` to `allocatable`."""
    status = node.get("status", {})
    capacity, allocatable = status.get("capacity", {}), status.get("allocatable", {})
    return {
        name: capacity.get(name)
        for name in capacity | allocatable
        if not is_native_resource(name) and capacity.get(name) != allocatable.get(name)
    }


def _extended_resources_of_older_agent(node: Node) -> dict[str, str]:
    """Return those that are only in `allocatable`, which was enough for agents without a version.

    The patch that copies them to `capacity` also reports the version, so that happens once.
    """
    status = node.get("status", {})
    if parse_decube_agent_version(status.get("nodeInfo", {}).get("kubeletVersion", "")) != "":
        return {}
    return {
        name: amount
        for name, amount in status.get("allocatable", {}).items()
        if not is_native_resource(name) and name not in status.get("capacity", {})
    }


def _plan_address_patch(own: list[NodeAddress], node: Node) -> Object:
    """Return the patch that sets the agent's addresses and keeps those of others, {} if done."""
    reported = node.get("status", {}).get("addresses") or []
    annotated = annotations_of(node).get(_PUBLIC_IPS_ANNOTATION, "")
    public = [entry["address"] for entry in own if entry["type"] == "ExternalIP"]
    managed = {*annotated.split(","), *public}
    addresses = own + [
        entry
        for entry in reported
        if entry["type"] not in _OWN_ADDRESS_TYPES and entry["address"] not in managed
    ]
    metadata: Object = {}
    if annotated != ",".join(public):
        metadata["annotations"] = {_PUBLIC_IPS_ANNOTATION: ",".join(public) or None}
    elif addresses == reported:
        return {}
    return {"metadata": metadata, "status": {"addresses": addresses}}


def _condition_without_timestamps(condition: NodeCondition) -> NodeCondition:
    fields = {name: value for name, value in condition.items() if not name.endswith("Time")}
    return cast("NodeCondition", fields)
