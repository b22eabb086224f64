"""Executes a pod's planned actions through the CRI, like `kuberuntime`'s `SyncPod`."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from decube.agent.pods.in_place_restarts import (
    empty_memory,
    restore_files,
    writable_memory_volumes,
)
from decube.agent.pods.sandbox_backoff import SandboxBackoff
from decube.agent.pods.termination import pod_with_sandbox_ips_if_known, stop_container
from decube.agent.references import CACHE_REFRESH_S_MAX, PodConfigError
from decube.agent.runtime.cri_config import (
    ResolvedContainerEnvAndMounts,
    container_config,
    sandbox_config,
    verify_container_features_supported,
)
from decube.agent.runtime.dns import dns_limit_warnings
from decube.agent.runtime.environment import container_env_vars, service_env_vars
from decube.agent.runtime.logs import pod_log_directory
from decube.agent.runtime.plan import (
    PodAction,
    StartContainerAction,
    StartSandboxAction,
    StopContainerAction,
)
from decube.agent.runtime.restart_rules import ROUND_ANNOTATION
from decube.agent.runtime.security_context import needs_image_user_lookup, verify_run_as_non_root
from decube.agent.runtime.state import (
    FAILURES_ANNOTATION,
    ContainerStartError,
    PodRuntimeState,
    WaitingReason,
    next_container_restart_count,
)
from decube.agent.runtime.ulimits import set_ulimits
from decube.agent.volumes.manager import ContainerMountContext
from decube.agent.volumes.sources import uses_image_volume_or_recursive_read_only, volumes_in_use
from decube.cri.cgroups import PodCgroup
from decube.cri.features import RuntimeFeatures
from decube.kit.errors import DecubeError, Internal, Unavailable, Unimplemented
from decube.kit.tasks import delay_cancellation
from decube.kube.docker.pods import may_complete, restarts_in_place, ulimits_of
from decube.kube.metadata import namespace_of, uid_of
from decube.kube.pods import (
    DEVICES_UNAVAILABLE,
    init_and_regular_containers,
    pvc_name_of_pod_volume,
    termination_grace_period_s,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.agent.devices.types import ContainerDevices
    from decube.agent.pods.context import PodWorkerDependencies
    from decube.agent.pods.resize import PodResizer
    from decube.cri.types import Sandbox, SandboxConfig
    from decube.kube.api import Container, Pod, PodSpec

_RETRY_AFTER_S: Final = 2.0
_FENCE_RETRY_AFTER_S: Final = 0.5
_CREATE_RETRY_AFTER_S: Final = 10.0
"""As the kubelet's: each failure can be a new Event, because its message has a new ID."""
_START_S_MAX: Final = 10.0
"""How long a stop waits for a start. An interrupted one ends a container with `StartError`, and
can leave the cgroup and the shim of a sandbox behind."""
_NO_CDI: Final = "the runtime lacks CDI: it needs containerd 2.0, or 1.7 with `enable_cdi = true`"
_SANDBOX_BACKOFF: Final = "Back-off restarting failed pod sandbox"


class PodSyncer:
    """Starts and stops the sandbox and containers of one pod, as its sync plan says."""

    def __init__(
        self,
        node: PodWorkerDependencies,
        waiting_reasons: dict[str, WaitingReason],
        resizer: PodResizer,
        require_released_claims: Callable[[Pod], Awaitable[None]],
    ) -> None:
        self.interrupted_ids: dict[str, str] = {}
        """The last instance of each container that was stopped for a probe or a new sandbox."""
        self.replaced_ids: dict[str, str] = {}
        """The last instance of each container that was stopped for a change of its spec."""
        self._require_released_claims = require_released_claims
        self._resizer = resizer
        self._node = node
        self._waiting_reasons = waiting_reasons
        self._sandbox_backoff = SandboxBackoff(node.clock)
        self._failed_starts: dict[str, tuple[PodSpec, WaitingReason, float]] = {}
        """For each container, the spec and reason of its last failed start, and the retry time."""
        self._replaced_sandbox_ids: set[str] = set()
        self._runtime_handler: str | None = None
        self._variables: dict[str, dict[str, str]] = {}
        """The last environment of each container, for restarts while the API server is down."""

    async def execute_pod_action(
        self, pod: Pod, action: PodAction, state: PodRuntimeState, pod_ips: list[str]
    ) -> None:
        """Start or stop a sandbox or container. Raises `ContainerStartError` or `DecubeError`."""
        node = self._node
        if isinstance(action, StartContainerAction):
            if (sandbox := state.ready_sandbox) is not None:
                await self._start_container(
                    node.pod_with_ips_in_status(pod, pod_ips), action, state, sandbox
                )
        elif isinstance(action, StartSandboxAction):
            await self._start_sandbox(pod, action.attempt, state)
        elif isinstance(action, StopContainerAction):
            name = action.instance.name
            message = f"Stopping container {name}: it {action.reason}"
            if action.is_replaced:
                self.replaced_ids[name] = action.instance.id
            if action.is_interrupted:
                self.interrupted_ids[name] = action.instance.id
            if failure := node.prober.startup_and_liveness_result(action.instance.id).failure:
                message = _failed_probe_message(pod, name, failure)
            node.events.record_pod_event(pod, "Killing", message, container=name)
            grace_s = termination_grace_period_s(pod) if action.grace_s is None else action.grace_s
            pod = pod_with_sandbox_ips_if_known(node, pod, pod_ips)
            await stop_container(node, pod, name, action.instance.id, grace_s)
        else:
            # Unmount now, so that other pods can use the volumes of a finished pod.
            await node.volumes.unmount_volumes(pod)
            await node.runtime.stop_sandbox(action.sandbox_id)
            PodCgroup(uid_of(pod)).remove()

    def running_containers_without_cached_env(
        self, pod: Pod, state: PodRuntimeState
    ) -> list[Container]:
        """Return running containers whose env vars are not cached, as after an agent restart.

        They cannot restart while the API server is unreachable.
        """
        running = {instance.name for instance in state.containers if instance.state == "running"}
        names = running - self._variables.keys()
        return [item for item in init_and_regular_containers(pod["spec"]) if item["name"] in names]

    async def cache_api_objects_for_container_restart(
        self, pod: Pod, containers: list[Container], pod_ips: list[str]
    ) -> None:
        """Cache env vars, pull Secrets and PVs, so containers can restart during an API outage."""
        node = self._node
        for container in containers:
            with suppress(DecubeError):  # The next sync retries, and a restart reports the error.
                await self._get_runtime_handler(pod)
                if container.get("imagePullPolicy") == "Always":
                    await node.images.get_pull_secrets(pod)
                for volume in volumes_in_use(pod):
                    if claim := pvc_name_of_pod_volume(pod, volume):
                        await node.volumes.get_bound_persistent_volume(pod, claim)
                await self._resolve_environment(
                    node.pod_with_ips_in_status(pod, pod_ips), container
                )

    async def _start_sandbox(self, pod: Pod, attempt: int, state: PodRuntimeState) -> None:
        """Release the IPs of old sandboxes, set up the volumes, and start a new sandbox."""
        node = self._node
        old_ids = {sandbox.id for sandbox in state.sandboxes}
        if old_ids - self._replaced_sandbox_ids:
            message = "Pod sandbox changed, it will be killed and re-created."
            node.events.record_pod_event(pod, "SandboxChanged", message)
            self._failed_starts.clear()  # The old sandbox may have caused them.
        self._replaced_sandbox_ids = old_ids
        with_containers = {instance.sandbox_id for instance in state.containers}
        for old in state.sandboxes:
            if old.id in with_containers:
                await node.runtime.stop_sandbox(old.id)
            else:
                await node.runtime.remove_sandbox(old.id)
        if state.ready_sandbox is not None:  # It has not failed: the node replaces it.
            self._sandbox_backoff.reset()
        self._raise_if_in_sandbox_backoff(pod)
        await self._set_up_volumes(pod)
        first_name = pod["spec"]["containers"][0]["name"]
        await self._wait_for_fences(pod, first_name, node.fences.require(pod))
        await self._set_up_devices(pod)
        self._waiting_reasons.pop(first_name, None)
        domain = node.config.networks.cluster_domain
        for message in dns_limit_warnings(pod, node.config.cluster_dns, domain):
            node.events.record_pod_event(pod, "DNSConfigForming", message, is_warning=True)
        try:
            if not pod["spec"].get("hostNetwork"):
                node.pod_cidrs.require_chosen_network()
            with node.metrics.track_sandbox_start(pod):
                config = await self._prepare_cgroup_and_sandbox_config(pod, attempt)
                config.log_directory.mkdir(parents=True, exist_ok=True)
                self._sandbox_backoff.record_attempt()
                with node.metrics.track_runtime_operation("run_podsandbox"):
                    await delay_cancellation(node.runtime.run_sandbox(config), _START_S_MAX)
        except DecubeError as error:
            message = f"Failed to create pod sandbox: {error.message}"
            node.events.record_pod_event(pod, "FailedCreatePodSandBox", message, is_warning=True)
            raise

    async def _wait_for_fences(self, pod: Pod, name: str, step: Awaitable[None]) -> None:
        """Run a step of the fences, which waits itself. Raises `ContainerStartError`."""
        try:
            await step
        except DecubeError as error:
            waiting = self._waiting_reasons.get(name)
            if waiting is None or waiting.message != error.message:
                self._node.events.record_pod_event(pod, "WaitingForFence", error.message)
            after_s = _FENCE_RETRY_AFTER_S if isinstance(error, Unavailable) else _RETRY_AFTER_S
            raise ContainerStartError(name, "ContainerCreating", error.message, after_s) from error

    def _raise_if_in_sandbox_backoff(self, pod: Pod) -> None:
        """Raise `ContainerStartError` if the pod must still wait before creating a new sandbox."""
        if remaining_s := self._sandbox_backoff.remaining_s:
            name, message = pod["spec"]["containers"][0]["name"], _SANDBOX_BACKOFF
            waiting = self._waiting_reasons.get(name)
            if waiting is None or waiting.message != message:
                self._node.events.record_pod_event(pod, "BackOff", message, is_warning=True)
            raise ContainerStartError(name, "ContainerCreating", message, remaining_s)

    async def _get_runtime_handler(self, pod: Pod) -> str:
        if self._runtime_handler is None:
            self._runtime_handler = await self._node.references.get_runtime_class_handler(pod)
        return self._runtime_handler

    async def _prepare_cgroup_and_sandbox_config(self, pod: Pod, attempt: int) -> SandboxConfig:
        handler = await self._get_runtime_handler(pod)
        try:
            config = sandbox_config(pod, attempt, self._node.config, handler)
            return await self._node.isolation.ensure_cgroup_and_userns(
                pod, config, self._resizer.current_pod_cgroup_limits(pod)
            )
        except PodConfigError as error:
            name = pod["spec"]["containers"][0]["name"]
            raise self._record_and_return_start_error(
                pod, name, "CreateContainerConfigError", error
            ) from error

    async def _set_up_volumes(self, pod: Pod) -> None:
        """Mount a pod's volumes, or record `FailedMount` and raise `ContainerStartError`."""
        name = pod["spec"]["containers"][0]["name"]
        self._raise_if_in_start_backoff(pod, name)
        try:
            self._node.require_unheld_volumes(pod)
            await self._require_released_claims(pod)
            await self._node.volumes.set_up(pod)
        except DecubeError as error:
            message = f"MountVolume.SetUp failed: {error.message}"
            self._node.events.record_pod_event(pod, "FailedMount", message, is_warning=True)
            raise self._record_container_start_backoff(
                pod, name, "ContainerCreating", error
            ) from error

    async def _set_up_devices(self, pod: Pod) -> None:
        """Get a pod's devices, or record an event and raise `ContainerStartError`."""
        node, name = self._node, pod["spec"]["containers"][0]["name"]
        for step, reason in (
            (node.devices.allocate, "FailedAllocateDevices"),
            (node.devices.prepare_claims, "FailedPrepareDynamicResources"),
        ):
            try:
                await step(pod)
            except DecubeError as error:
                failure = Unavailable(f"{DEVICES_UNAVAILABLE}: {error.message}")
                node.events.record_pod_event(pod, reason, failure.message, is_warning=True)
                raise self._record_container_start_backoff(
                    pod, name, "ContainerCreating", failure
                ) from error

    async def _start_container(
        self, pod: Pod, action: StartContainerAction, state: PodRuntimeState, sandbox: Sandbox
    ) -> None:
        """Pull the image, then create and start a container, and run its `postStart` hook."""
        node, container, name = self._node, action.container, action.container["name"]
        self._raise_if_in_start_backoff(pod, name)
        await asyncio.gather(
            node.images.ensure_image_exists(pod, container), node.apply_network_policies(pod)
        )
        await node.provide_docker_resolver(pod, sandbox.id)
        await self._wait_for_fences(pod, name, node.fences.enforce(pod, sandbox.id))
        try:
            await node.unnamed_volumes.before_creation(pod, container)
            parent = await self._prepare_cgroup_and_sandbox_config(pod, sandbox.attempt)
            inputs = await self._resolve_env_and_mounts(pod, action, state)
            await self._set_ulimits(pod, sandbox)
        except (PodConfigError, Internal) as error:
            raise self._record_and_return_start_error(
                pod, name, "CreateContainerConfigError", error
            ) from error
        config = container_config(pod, container, action.previous, inputs, node.config.memory_bytes)
        annotations = dict(config.annotations)
        if action.restart_round:
            annotations[ROUND_ANNOTATION] = str(action.restart_round)
        if action.previous is not None and state.restart_reason_for_spec_change(
            container, action.previous
        ):
            annotations[FAILURES_ANNOTATION] = "0"  # The change may have ended a crash loop.
        config = replace(config, annotations=annotations)
        (parent.log_directory / name).mkdir(parents=True, exist_ok=True)
        container_id = ""
        try:
            async with node.pauses.starting_container(namespace_of(pod)):
                with node.metrics.track_runtime_operation("create_container"):
                    container_id = await node.runtime.create_container(sandbox.id, parent, config)
                node.events.record_pod_event(
                    pod, "Created", f"Container created: {name}", container=name
                )
                await self._prepare_restart_in_place(pod, action, sandbox, container_id)
                await node.unnamed_volumes.before_start(pod, container, container_id)
                with node.metrics.track_runtime_operation("start_container"):
                    starting = node.runtime.start_container(container_id)
                    await delay_cancellation(starting, _START_S_MAX)
        except DecubeError as error:
            if container_id:
                with suppress(DecubeError):  # The next attempt removes them.
                    await self._remove_old_container_instances(pod, name, container_id)
            reason = "RunContainerError" if container_id else "CreateContainerError"
            raise self._record_and_return_start_error(pod, name, reason, error) from error
        node.events.record_pod_event(pod, "Started", f"Container started: {name}", container=name)
        self._waiting_reasons.pop(name, None)
        if failure := await node.hooks.run_post_start_hook(pod, container, container_id):
            if may_complete(pod):  # Its exit must not count as the end of its task.
                self.interrupted_ids[name] = container_id
            await stop_container(node, pod, name, container_id, termination_grace_period_s(pod))
        if action.previous is not None:
            await self._remove_old_container_instances(pod, name, container_id)
        if failure:
            raise ContainerStartError(name, "PostStartHookError", failure, _RETRY_AFTER_S)

    async def _prepare_restart_in_place(
        self, pod: Pod, action: StartContainerAction, sandbox: Sandbox, new_id: str
    ) -> None:
        if action.previous is None or not restarts_in_place(pod):
            return
        node, container, name = self._node, action.container, action.container["name"]
        try:
            instances = (await node.read_pod_runtime_state(uid_of(pod))).containers
            await restore_files(node.runtime, new_id, instances)
        except Unimplemented as error:
            message = f"The container restarts without its files: {error.message}"
            node.events.record_pod_event(pod, "FilesLost", message, container=name, is_warning=True)
        except DecubeError:
            # Otherwise it would displace the instance that has the files.
            await node.runtime.remove_container(new_id)
            raise
        if len(pod["spec"]["containers"]) == 1:  # Others would still use them.
            names = writable_memory_volumes(pod, container)
            volumes = [node.volumes.pod_volume_directory(pod, volume) for volume in names]
            await empty_memory(node.runtime, new_id, sandbox.id, volumes)

    async def _set_ulimits(self, pod: Pod, sandbox: Sandbox) -> None:
        limits, node = ulimits_of(pod), self._node
        if limits and not await set_ulimits(node.runtime, sandbox.id, limits):
            message = "The pod's ulimits have no effect: they need containerd"
            node.events.record_pod_event(pod, "UlimitsIgnored", message, is_warning=True)

    def _record_and_return_start_error(
        self, pod: Pod, name: str, reason: str, error: DecubeError
    ) -> ContainerStartError:
        """Record a `Failed` event for a container, and return the error to raise."""
        self._node.events.record_pod_event(pod, "Failed", f"Error: {error.message}", container=name)
        return self._record_container_start_backoff(pod, name, reason, error)

    def _record_container_start_backoff(
        self, pod: Pod, name: str, reason: str, error: DecubeError
    ) -> ContainerStartError:
        """Set the time of the next attempt to start a container, and return the error to raise."""
        after_s = _CREATE_RETRY_AFTER_S if reason == "CreateContainerError" else _RETRY_AFTER_S
        failure = ContainerStartError(name, reason, error.message, after_s)
        retry_at_s = self._node.clock.monotonic_s() + after_s
        self._failed_starts[name] = (pod["spec"], failure.waiting, retry_at_s)
        return failure

    def _raise_if_in_start_backoff(self, pod: Pod, name: str) -> None:
        """During a start backoff, raise the last `ContainerStartError` unless the spec changed.

        Any pod update triggers a sync, even the status update that reports this error.
        """
        if failed := self._failed_starts.get(name):
            spec, waiting, retry_at_s = failed
            remaining_s = retry_at_s - self._node.clock.monotonic_s()
            if remaining_s > 0 and spec == pod["spec"]:
                raise ContainerStartError(name, *waiting, remaining_s)

    async def _resolve_env_and_mounts(
        self, pod: Pod, action: StartContainerAction, state: PodRuntimeState
    ) -> ResolvedContainerEnvAndMounts:
        """Resolve a container's environment and mounts. Raises `PodConfigError`, `DecubeError`."""
        node, container = self._node, action.container
        verify_container_features_supported(container)
        image_user = await self._read_image_user(pod, container)
        verify_run_as_non_root(pod, container, image_user)
        environment = await self._resolve_environment(pod, container)
        running = {instance.name for instance in state.containers if instance.state == "running"}
        features = RuntimeFeatures()
        if uses_image_volume_or_recursive_read_only(pod, container):
            features = await node.runtime.features(self._runtime_handler or "")
        attempt = next_container_restart_count(action.previous)
        context = ContainerMountContext(environment, features, running, attempt)
        mounts = await node.volumes.prepare_container_mounts(pod, container, context)
        target_id = _ephemeral_container_target_id(action.target_container_name, state)
        devices = await self._prepare_container_devices(pod, container)
        return ResolvedContainerEnvAndMounts(environment, mounts, target_id, image_user, devices)

    async def _prepare_container_devices(self, pod: Pod, container: Container) -> ContainerDevices:
        """Return a container's devices. Raises `PodConfigError` or `DecubeError`."""
        try:
            devices = await self._node.devices.prepare_container(pod, container)
        except DecubeError as error:
            raise PodConfigError(f"{DEVICES_UNAVAILABLE}: {error.message}") from error
        # A runtime without CDI ignores the names, and the container would run without devices.
        if devices.cdi_names and not (await self._node.runtime.features()).has_cdi:
            raise PodConfigError(f"{DEVICES_UNAVAILABLE}: {_NO_CDI}")
        return devices

    async def _resolve_environment(self, pod: Pod, container: Container) -> dict[str, str]:
        """Resolve a container's environment, or return the last one if the API server is down."""
        node, name = self._node, container["name"]
        if pod["spec"].get("enableServiceLinks", True) and uid_of(pod) not in node.static_pods.pods:
            await node.references.wait_until_services_are_listed()
        service_links = service_env_vars(pod, node.references, node.config.networks.api_address)
        try:
            async with asyncio.timeout(CACHE_REFRESH_S_MAX if name in self._variables else None):
                self._variables[name] = await container_env_vars(
                    pod,
                    container,
                    node.references,
                    service_links,
                    node.volumes.pod_volume_directory,
                )
        except Unavailable, TimeoutError:
            if name not in self._variables:
                raise
        return service_links | self._variables[name]

    async def _read_image_user(self, pod: Pod, container: Container) -> str:
        """Return the user of a container's image, "" if the security context does not need it."""
        if not needs_image_user_lookup(pod, container):
            return ""
        image = await self._node.runtime.images.find(container["image"])
        return "" if image is None else image.user

    async def _remove_old_container_instances(self, pod: Pod, name: str, current_id: str) -> None:
        """Remove a container's old instances and their logs, but keep one for `lastState`."""
        state = await self._node.read_pod_runtime_state(uid_of(pod))
        old = sorted(
            (
                instance
                for instance in state.containers
                if instance.name == name and instance.id != current_id
            ),
            key=lambda instance: instance.attempt,
        )
        logs = pod_log_directory(pod, self._node.config.log_root) / name
        for instance in old[:-1]:
            await self._node.runtime.remove_container(instance.id)
            for file in logs.glob(f"{instance.attempt}.log*"):
                file.unlink(missing_ok=True)


def _failed_probe_message(pod: Pod, name: str, failure: str) -> str:
    """Return the `Killing` Event's message, in the kubelet's wording because alerts match it."""
    spec = pod["spec"]
    container = next(item for item in init_and_regular_containers(spec) if item["name"] == name)
    is_final = container.get("restartPolicy", spec.get("restartPolicy")) == "Never"
    return f"Container {name} {failure}{'' if is_final else ', will be restarted'}"


def _ephemeral_container_target_id(name: str, state: PodRuntimeState) -> str:
    """Return the id of an ephemeral container's target, if any. Raises `PodConfigError`."""
    if not name:
        return ""
    instance = state.latest_container_instance(name)
    if instance is None or instance.state != "running":
        raise PodConfigError(f"the target container {name} does not run")
    return instance.id
