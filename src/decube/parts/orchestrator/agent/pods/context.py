"""What all pods of a node share: the runtime, the API, and the helpers of the agent."""

from __future__ import annotations

import asyncio
import shutil
import time
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.agent.runtime.cri_config import (
    MESSAGE_POLICY,
    POD_NAME_LABEL,
    POD_NAMESPACE_LABEL,
    POD_UID_LABEL,
    log_directory,
)
from decube.parts.orchestrator.agent.runtime.log_tail import last_words
from decube.parts.orchestrator.agent.runtime.prober import Probes
from decube.parts.orchestrator.agent.runtime.state import Runs
from decube.parts.orchestrator.agent.volumes.manager import Volumes

from decube.kit.errors import Conflict, DecubeError, Internal, NotFound
from decube.parts.orchestrator.agent.events import Events
from decube.parts.orchestrator.agent.runtime.hooks import Hooks
from decube.parts.orchestrator.agent.runtime.images import ImageKeeper
from decube.parts.orchestrator.model.kinds import PODS
from decube.parts.orchestrator.node_state.pod_status import delete_terminated_pod, patch_pod_status

if TYPE_CHECKING:
    from collections.abc import Callable
    from datetime import datetime
    from pathlib import Path

    from decube.parts.orchestrator.agent.csi.mounter import CsiVolumes
    from decube.parts.orchestrator.agent.pods.static_pods import StaticPods
    from decube.parts.orchestrator.agent.runtime.cri_config import Facts
    from decube.parts.orchestrator.agent.runtime.status import Reason

    from decube.client.kubernetes.client import KubernetesClient
    from decube.containers.client import ContainerRuntime
    from decube.containers.types import ContainerInstance
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.agent.network.policies import Policies
    from decube.parts.orchestrator.agent.references import References
    from decube.parts.orchestrator.agent.volumes.local import LocalVolumes
    from decube.parts.orchestrator.model.metadata import Object


_ENDED_MAX: Final = 10_000


class Node:
    """The shared parts, and small operations on them.

    `changed` gets the id of a pod at which its worker should look again.
    """

    def __init__(  # noqa: PLR0913 - what the agent decides
        self,
        api: KubernetesClient,
        runtime: ContainerRuntime,
        clock: Clock,
        *,
        references: References,
        policies: Policies | None,
        static: StaticPods,
        name: str,
        address: str,
        facts: Facts,
        directory: Path,
        csi: CsiVolumes,
        local: LocalVolumes,
    ) -> None:
        self.name = name
        self.address = address
        self.facts = facts
        self.runtime = runtime
        self.changed: Callable[[str], None] = lambda _: None
        self.events = Events(api, clock, name)
        self.references = references
        self.static = static
        self._policies = policies
        self.images = ImageKeeper(runtime, self.references, self.events, clock)
        self.volumes = Volumes(directory, self.references, csi, self.events, clock, local=local)
        self.probes = Probes(runtime, self.events, self._wake)
        self.hooks = Hooks(runtime, self.events)
        self.waits: dict[str, dict[str, Reason]] = {}
        """Why containers do not start, by the id of their pod and their name."""
        self._api = api
        self.clock = clock
        # How containers ended does not change any more.
        self._ended: dict[str, ContainerInstance] = {}

    def _wake(self, uid: str) -> None:
        self.changed(uid)

    def now(self) -> datetime:
        """Return the time."""
        return self.clock.now()

    def now_ns(self) -> int:
        """Return the time as the runtime has it."""
        return time.time_ns()

    async def runs_of(self, uid: str) -> Runs:
        """Return what the runtime has of a pod."""
        labels = {POD_UID_LABEL: uid}
        pods, found = await asyncio.gather(
            self.runtime.list_sandboxes(labels), self.runtime.list_containers(labels)
        )
        complete = await asyncio.gather(*(self._complete(uid, run) for run in found))
        return Runs(pods, complete)

    async def _complete(self, uid: str, run: ContainerInstance) -> ContainerInstance:
        """Return a run with its times, and how it ended."""
        if run.id in self._ended:
            return self._ended[run.id]
        try:
            complete = await self.runtime.with_status(run)
        except NotFound:
            return run
        if complete.state == "exited":
            complete = replace(complete, message=self._message_of(uid, complete))
            if len(self._ended) >= _ENDED_MAX:
                self._ended.clear()
            self._ended[run.id] = complete
        return complete

    def _message_of(self, uid: str, run: ContainerInstance) -> str:
        """Return what a container that has ended says about it."""
        message = self.volumes.message_of(uid, run.name) or run.message
        is_mute = run.exit_code and not message
        if not is_mute or run.annotations.get(MESSAGE_POLICY) != "FallbackToLogsOnError":
            return message
        metadata = {
            "namespace": run.labels[POD_NAMESPACE_LABEL],
            "name": run.labels[POD_NAME_LABEL],
            "uid": uid,
        }
        directory = log_directory({"metadata": metadata}, self.facts.logs)
        return last_words(directory / run.name / f"{run.attempt}.log")

    def with_addresses(self, pod: Object, found: list[str]) -> Object:
        """Return a pod with its own addresses, which containers can ask for."""
        found = found or [self.address]
        addresses = {"podIP": found[0], "podIPs": [{"ip": one} for one in found]}
        hosts = {"hostIP": self.address, "hostIPs": [{"ip": self.address}]}
        return {**pod, "status": {**pod.get("status", {}), **addresses, **hosts}}

    def note_address(self, pod: Object, address: str) -> None:
        """Note a pod for which network policies can count."""
        if self._policies is not None:
            self._policies.note(pod, address)

    async def protect(self, pod: Object) -> None:
        """Apply the network policies of a pod before a container starts. Raises `Unavailable`."""
        uid = pod["metadata"]["uid"]
        if self._policies is not None:
            await self._policies.protect(uid, can_wait=uid not in self.static.pods)

    async def write_status(self, pod: Object, status: Object, *, is_forced: bool = True) -> Object:
        """Write the status of a pod, and return the pod; unchanged if it is another one now.

        Unless it is forced, nothing is written over a newer version: that can have a condition of
        another program, or the phase of an eviction.
        """
        shown = self.static.in_api(pod)
        if shown is None:
            return {**pod, "status": status}
        has_version = "resourceVersion" in shown["metadata"]
        unchanged = ("uid", "resourceVersion") if has_version and not is_forced else ("uid",)
        try:
            written = await patch_pod_status(self._api, shown, status, unchanged)
        except (NotFound, Conflict):
            return {**pod, "status": status}
        return written if shown is pod else {**pod, "status": written["status"]}

    async def is_unreadable(self, pod: Object) -> bool:
        """Return whether the server has a pod that it cannot read, and so leaves out of lists."""
        metadata = pod["metadata"]
        try:
            await self._api.call("GET", PODS.path(metadata["namespace"], metadata["name"]))
        except DecubeError as error:
            return isinstance(error, Internal)
        return False

    async def delete(self, pod: Object) -> None:
        """Remove a pod that has stopped from the API."""
        with suppress(NotFound, Conflict):
            await delete_terminated_pod(self._api, pod)

    async def forget(self, pod: Object) -> None:
        """Remove the logs of a pod, and what is known of it."""
        self.probes.forget(pod["metadata"]["uid"])
        self.waits.pop(pod["metadata"]["uid"], None)
        self.images.forget(pod["metadata"]["uid"])
        if self._policies is not None:
            self._policies.forget(pod["metadata"]["uid"])
        shutil.rmtree(log_directory(pod, self.facts.logs), ignore_errors=True)
