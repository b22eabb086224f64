"""Does the steps of a plan: starts pods and containers, and stops those that are broken."""

from __future__ import annotations

import asyncio
from datetime import datetime
from typing import TYPE_CHECKING, Final, Protocol

from decube.kit.errors import DecubeError, Unavailable
from decube.parts.orchestrator.agent.references import NotConfigured
from decube.parts.orchestrator.agent.runtime.cri_config import (
    Materials,
    container_of,
    log_directory,
    pod_of,
    refuse_root,
    refuse_unsupported,
)
from decube.parts.orchestrator.agent.runtime.environment import links, variables
from decube.parts.orchestrator.agent.runtime.plan import ENDED, Start, StartPod, Stop
from decube.parts.orchestrator.agent.runtime.state import stop_order

if TYPE_CHECKING:
    from decube.containers.types import ContainerInstance, Sandbox, SandboxConfig
    from decube.parts.orchestrator.agent.pods.context import Node
    from decube.parts.orchestrator.agent.runtime.plan import Step
    from decube.parts.orchestrator.agent.runtime.state import Runs
    from decube.parts.orchestrator.agent.runtime.status import Reason
    from decube.parts.orchestrator.model.metadata import Object

_RETRY_S = 2.0
_AFTER_HOOK_S: Final = 2.0
"""A container gets this time to stop even if its hook has used up the grace period."""


class Blocked(Exception):
    """A container cannot start now. It is tried again later."""

    def __init__(self, container: str, reason: Reason, retry_s: float) -> None:
        super().__init__(*reason)
        self.container = container
        self.reason = reason
        self.retry_s = retry_s


class Starter:
    """Does steps for one pod. `waits` has why its containers do not start."""

    def __init__(self, node: Node, waits: dict[str, Reason]) -> None:
        self._node = node
        self._waits = waits
        self._handler: str | None = None
        self._variables: dict[str, dict[str, str]] = {}
        """The last ones of each container, with which it restarts while the server is away."""

    async def do(self, pod: Object, step: Step, runs: Runs, addresses: list[str]) -> None:
        """Do a step of a plan for these runs. Raises `Blocked`, or `DecubeError` of the runtime."""
        node = self._node
        if isinstance(step, Start):
            if runs.pod is not None:
                await self._start(node.with_addresses(pod, addresses), step, runs, runs.pod)
        elif isinstance(step, StartPod):
            await self._start_pod(pod, step.attempt, runs)
        elif isinstance(step, Stop):
            text = f"Stopping container {step.run.name}: it {step.reason}"
            node.events.record(pod, "Killing", text, container=step.run.name)
            await stop_container(node, pod, step.run, step.grace_s or whole_grace_s(pod))
        else:
            # Others can then have the volumes of a pod that has ended.
            await node.volumes.csi.unmount(pod["metadata"]["uid"])
            await node.runtime.stop_sandbox(step.sandbox_id)

    async def _start_pod(self, pod: Object, attempt: int, runs: Runs) -> None:
        """Start the pod itself, after its former attempts have given their addresses back."""
        node, used = self._node, {run.sandbox_id for run in runs.containers}
        for old in runs.pods:
            await (node.runtime.stop_sandbox if old.id in used else node.runtime.remove_sandbox)(
                old.id
            )
        await self._prepare(pod)
        try:
            wanted = await self._pod_of(pod, attempt)
            wanted.log_directory.mkdir(parents=True, exist_ok=True)
            await node.runtime.run_sandbox(wanted)
        except DecubeError as error:
            text = f"Failed to create pod sandbox: {error.message}"
            node.events.record(pod, "FailedCreatePodSandBox", text, is_warning=True)
            raise

    async def _pod_of(self, pod: Object, attempt: int) -> SandboxConfig:
        if self._handler is None:
            self._handler = await self._node.references.handler_of(pod)
        return pod_of(pod, attempt, self._node.facts, self._handler)

    async def _prepare(self, pod: Object) -> None:
        """Create the volumes of a pod. Raises `Blocked`."""
        name = pod["spec"]["containers"][0]["name"]
        try:
            await self._node.volumes.prepare(pod)
        except DecubeError as error:
            text = f"MountVolume.SetUp failed: {error.message}"
            self._node.events.record(pod, "FailedMount", text, is_warning=True)
            raise Blocked(name, ("ContainerCreating", error.message), _RETRY_S) from error
        self._waits.pop(name, None)

    async def _start(self, pod: Object, step: Start, runs: Runs, running: Sandbox) -> None:
        """Start a container with its image, variables and files."""
        node, container, name = self._node, step.container, step.container["name"]
        await asyncio.gather(node.images.ensure(pod, container), node.protect(pod))
        wanted_pod = await self._pod_of(pod, running.attempt)
        try:
            materials = await self._materials(pod, container, runs)
        except NotConfigured as error:
            reason = ("CreateContainerConfigError", error.message)
            node.events.record(pod, "Failed", f"Error: {error.message}", container=name)
            raise Blocked(name, reason, _RETRY_S) from error
        wanted = container_of(pod, container, step.after, materials, node.facts.memory_bytes)
        (wanted_pod.log_directory / name).mkdir(parents=True, exist_ok=True)
        try:
            started = await node.runtime.create_container(running.id, wanted_pod, wanted)
            node.events.record(pod, "Created", f"Container created: {name}", container=name)
            await node.runtime.start_container(started)
        except DecubeError as error:
            node.events.record(pod, "Failed", f"Error: {error.message}", container=name)
            reason = ("RunContainerError", error.message)
            raise Blocked(name, reason, _RETRY_S) from error
        node.events.record(pod, "Started", f"Container started: {name}", container=name)
        self._waits.pop(name, None)
        if not await node.hooks.after_start(pod, container, started):
            await node.runtime.stop_container(started, whole_grace_s(pod))
        if step.after is not None:
            await self._remove_old(pod, name, started)

    async def _materials(self, pod: Object, container: Object, runs: Runs) -> Materials:
        """Collect what a container needs. Raises `NotConfigured`, and other `DecubeError`s."""
        node, name = self._node, container["name"]
        refuse_unsupported(pod, container)
        image_user = await self._image_user(pod, container)
        refuse_root(pod, container, image_user)
        linked = links(pod, node.references)
        try:
            self._variables[name] = await variables(pod, container, node.references, linked)
        except Unavailable:
            if name not in self._variables:
                raise
        environment = linked | self._variables[name]
        mounts = await node.volumes.mounts(pod, container, environment)
        return Materials(environment, mounts, _observed(container, runs), image_user)

    async def _image_user(self, pod: Object, container: Object) -> str:
        """Return the user of a container's image, if a setting depends on it."""
        settings = {
            **pod["spec"].get("securityContext", {}),
            **container.get("securityContext", {}),
        }
        if "runAsUser" in settings or settings.keys().isdisjoint(("runAsNonRoot", "runAsGroup")):
            return ""
        image = await self._node.runtime.images.find(container["image"])
        return "" if image is None else image.user

    async def _remove_old(self, pod: Object, name: str, started: str) -> None:
        """Keep only the last run before the new one, for its log and its exit code."""
        runs = await self._node.runs_of(pod["metadata"]["uid"])
        old = sorted(
            (run for run in runs.containers if run.name == name and run.id != started),
            key=lambda run: run.attempt,
        )
        logs = log_directory(pod, self._node.facts.logs) / name
        for run in old[:-1]:
            await self._node.runtime.remove_container(run.id)
            for file in logs.glob(f"{run.attempt}.log*"):
                file.unlink(missing_ok=True)


def _observed(container: Object, runs: Runs) -> str:
    """Return the id of the container whose processes an ephemeral one sees, "" if it sees none.

    Raises `NotConfigured` while that does not run.
    """
    if not (name := container.get("targetContainerName")):
        return ""
    run = runs.latest(name)
    if run is None or run.state != "running":
        raise NotConfigured(f"the target container {name} does not run")
    return run.id


class Report(Protocol):
    """Writes the status of a pod."""

    async def __call__(self, runs: Runs, *, is_last: bool = False) -> None:
        """Write it; the last one has the final phase."""


async def end(node: Node, pod: Object, runs: Runs, report: Report | None) -> None:
    """Stop a pod within its grace period, and remove it everywhere.

    Sidecars stop after the other containers, the last one first. Without `report`, the API has the
    pod no more.
    """
    loop = asyncio.get_running_loop()
    ends_s = loop.time() + grace_s(pod)

    async def stop(run: ContainerInstance) -> None:
        node.events.record(pod, "Killing", f"Stopping container {run.name}", container=run.name)
        await stop_container(node, pod, run, ends_s - loop.time())

    together, sidecars = stop_order(pod, runs)
    await asyncio.gather(*map(stop, together))
    for run in sidecars:
        await stop(run)
    for one in runs.pods:
        await node.runtime.stop_sandbox(one.id)
    if report is not None:
        runs = await node.runs_of(pod["metadata"]["uid"])
        await report(runs)
    # Before the rest, so that the pod keeps its status while a driver fails.
    await node.volumes.release(pod)
    if report is not None:
        await report(runs, is_last=True)
    for one in runs.pods:
        await node.runtime.remove_sandbox(one.id)
    await node.forget(pod)
    if report is not None:
        await node.delete(pod)


async def stop_container(node: Node, pod: Object, run: ContainerInstance, left_s: float) -> None:
    """Run the hook `preStop` of a container, and stop it within the rest of its time."""
    loop, spec = asyncio.get_running_loop(), pod["spec"]
    ends_s, least_s = loop.time() + left_s, 0.0
    for container in (*spec["containers"], *spec.get("initContainers", ())):
        has_hook = bool(container.get("lifecycle", {}).get("preStop"))
        if container["name"] == run.name and has_hook and left_s > 0:
            await node.hooks.before_stop(pod, container, run, left_s)
            least_s = _AFTER_HOOK_S
    await node.runtime.stop_container(run.id, max(least_s, ends_s - loop.time()))


def active_s_left(pod: Object, now: datetime) -> float | None:
    """Return how long a pod may still be active, None without a limit."""
    status, limit_s = pod.get("status", {}), pod["spec"].get("activeDeadlineSeconds")
    if limit_s is None or "startTime" not in status or status.get("phase") in ENDED:
        return None
    return float(limit_s) - (now - datetime.fromisoformat(status["startTime"])).total_seconds()


def grace_s(pod: Object) -> float:
    """Return how long the containers of a deleted pod may take to stop.

    `deletionTimestamp` has the same as a time, but of the server's clock, which can differ.
    """
    return float(pod["metadata"].get("deletionGracePeriodSeconds", whole_grace_s(pod)))


def whole_grace_s(pod: Object) -> float:
    """Return how long the containers of a pod may take to stop."""
    return float(pod["spec"].get("terminationGracePeriodSeconds", 30))
