"""Keeps one pod as the API wants it, from its first container to its removal.

A step that takes long, such as fetching an image, ends when the pod is deleted.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog
from decube.parts.orchestrator.agent.pods.sync import Blocked, Starter, active_s_left, end, grace_s
from decube.parts.orchestrator.agent.runtime.plan import ENDED, is_lost, plan
from decube.parts.orchestrator.agent.runtime.status import Seen, crash_loop, status_of

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.cancellation import is_being_cancelled
from decube.kit.errors import DecubeError
from decube.parts.orchestrator.model.pods import is_scheduled

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.parts.orchestrator.agent.pods.admission import Refusal
    from decube.parts.orchestrator.agent.pods.context import Node
    from decube.parts.orchestrator.agent.runtime.plan import Step
    from decube.parts.orchestrator.agent.runtime.state import Runs

    from decube.parts.orchestrator.model.metadata import Object

_RETRIES: Final = BackoffPolicy(initial_s=0.5, max_s=30.0)
_OVER: Final = -1.0
"""The time to look again at a pod of which nothing is left."""
_UNREADABLE_S: Final = 5.0
_DEADLINE: Final = {
    "reason": "DeadlineExceeded",
    "message": "Pod was active on the node longer than the specified deadline",
}
_LOST: Final = {
    "reason": "ContainerStatusUnknown",
    "message": "The pod has run before, and its result is unknown: the node does not have it",
}
_log = structlog.get_logger("decube.agent")


class PodWorker:
    """The task of one pod. `pod` is its latest version; `is_gone` that the API has it no more."""

    def __init__(
        self,
        node: Node,
        pod: Object,
        refusal_of: Callable[[Object], Refusal | None],
        *,
        is_gone: bool = False,
    ) -> None:
        self.pod = pod
        self.is_gone = is_gone
        self._node = node
        self._changed = asyncio.Event()
        self._work: asyncio.Task[float | None] | None = None
        self._waits = node.waits.setdefault(pod["metadata"]["uid"], {})
        self._starter = Starter(node, self._waits)
        self._addresses: dict[str, list[str]] = {}
        self._retries = Backoff(_RETRIES)
        self._refusal_of = refusal_of
        self._refusal: Refusal | None = None
        self._is_static = pod["metadata"]["uid"] in node.static.pods
        self._is_admitted = self._is_static or "startTime" in pod.get("status", {})

    @property
    def has_room(self) -> bool:
        """Whether the requests of the pod count on this node."""
        if self.is_gone or self._refusal is not None or self._has_ended:
            return False
        return self._is_admitted or is_scheduled(self.pod)

    @property
    def _has_ended(self) -> bool:
        return self.pod.get("status", {}).get("phase") in ENDED

    @property
    def is_ending(self) -> bool:
        """Whether the pod has to stop."""
        return self.is_gone or bool(self.pod["metadata"].get("deletionTimestamp"))

    def note(self, pod: Object | None) -> None:
        """Note a new version of the pod, None if it is gone from the API."""
        was_ending, before_s = self.is_ending, grace_s(self.pod)
        self.is_gone = pod is None
        self.pod = pod or self.pod
        is_sooner = not was_ending or grace_s(self.pod) < before_s
        if self.is_ending and is_sooner and self._work is not None:
            self._work.cancel()
        self._changed.set()

    def wake(self) -> None:
        """Look at the pod again: the runtime has done something."""
        self._changed.set()

    async def run(self) -> None:
        """Work until nothing is left of the pod."""
        while True:
            self._changed.clear()
            self._work = asyncio.create_task(self._reconcile(), name="pod-steps")
            again_s: float | None = 0.0
            try:
                again_s = await self._work
                self._retries.reset()
            except asyncio.CancelledError:
                if is_being_cancelled():
                    self._work.cancel()
                    raise
            except DecubeError as error:
                again_s = self._retries.next_delay_s()
                _log.warning("a pod is tried again", pod=self._title, error=error.message)
            except Exception:  # noqa: BLE001 - the root of all work on pods
                again_s = self._retries.next_delay_s()
                _log.exception("a pod cannot be kept", pod=self._title)
            if again_s is not None and again_s == _OVER:
                return
            await self._pause(again_s)

    async def _pause(self, seconds: float | None) -> None:
        left_s = active_s_left(self.pod, self._node.now())
        known = [one for one in (seconds, left_s) if one is not None]
        try:
            async with asyncio.timeout(min(known, default=None)):
                await self._changed.wait()
        except TimeoutError:
            return

    @property
    def _title(self) -> str:
        return f"{self.pod['metadata']['namespace']}/{self.pod['metadata']['name']}"

    async def _reconcile(self) -> float | None:
        """Do the next steps. Return when to look again; a negative time if nothing is left."""
        node, uid = self._node, self.pod["metadata"]["uid"]
        runs = await node.runs_of(uid)
        if self.is_ending:
            return await self._end(runs)
        if not await self._admit(runs):
            return None
        if (left_s := active_s_left(self.pod, node.now())) is not None and left_s <= 0:
            status = {**self.pod["status"], "phase": "Failed", **_DEADLINE}
            self.pod = await node.write_status(self.pod, status)
        if not self._is_static and is_lost(self.pod, runs):
            await self._fail_as_lost()
        await self._adopt(runs)
        found = plan(self.pod, runs, node.probes.health, node.now_ns())
        for run in found.paused:
            self._waits[run.name] = crash_loop(run, self.pod)
        if not found.steps:
            await self._report(runs)
            return found.again_s
        # The steps take long, so the results of the last ones are written at the same time.
        retry_s, reported = await asyncio.gather(
            self._do(found.steps, runs), self._report(runs), return_exceptions=True
        )
        if isinstance(retry_s, BaseException):
            raise retry_s
        if isinstance(reported, BaseException):
            raise reported
        if retry_s is None:
            return 0.0
        await self._report(await node.runs_of(uid))
        return min(retry_s, found.again_s or retry_s)

    async def _end(self, runs: Runs) -> float:
        """Remove the pod, unless lists only leave it out. Return when to look again."""
        can_exist = self.is_gone and runs.pods and not self._is_static
        if can_exist and await self._node.is_unreadable(self.pod):
            return _UNREADABLE_S
        self._waits.clear()  # No container starts again.
        await end(self._node, self.pod, runs, None if self.is_gone else self._report)
        return _OVER

    async def _admit(self, runs: Runs) -> bool:
        """Return whether the pod may run. Otherwise it fails, without states of containers."""
        if self._is_admitted or runs.pods:
            self._is_admitted = True
            return True
        if self._has_ended:
            return False
        if self._refusal is None:
            self._refusal = self._refusal_of(self.pod)
            if self._refusal is None:
                self._is_admitted = True
                return True
            self._node.events.record(self.pod, *self._refusal, is_warning=True)
        status = {**self.pod.get("status", {}), "phase": "Failed", **self._refusal._asdict()}
        await self._node.write_status(self.pod, status)
        return False

    async def _fail_as_lost(self) -> None:
        """End the pod instead of running it a second time."""
        reason = (_LOST["reason"], _LOST["message"])
        self._waits |= {container["name"]: reason for container in self.pod["spec"]["containers"]}
        status = {**self.pod["status"], "phase": "Failed", **_LOST}
        self.pod = await self._node.write_status(self.pod, status)
        self._node.events.record(self.pod, *reason, is_warning=True)

    async def _adopt(self, runs: Runs) -> None:
        """Take over the address and the volumes of a pod that runs."""
        if runs.pod is None:
            return
        if addresses := await self._addresses_in(runs):
            self._node.note_address(self.pod, addresses[0])
        await self._node.volumes.adopt(self.pod)

    async def _do(self, steps: Sequence[Step], runs: Runs) -> float | None:
        """Do steps. If something is missing, return when to try it again."""
        retry_s: float | None = None
        addresses = await self._addresses_in(runs)
        for step in steps:
            try:
                await self._starter.do(self.pod, step, runs, addresses)
            except Blocked as blocked:
                self._waits[blocked.container] = blocked.reason
                retry_s = min(blocked.retry_s, retry_s or blocked.retry_s)
        return retry_s

    async def _addresses_in(self, runs: Runs) -> list[str]:
        """Return the addresses of the running pod, or else the last ones."""
        running = runs.pod
        if running is not None and running.id not in self._addresses:
            self._addresses = {running.id: await self._node.runtime.sandbox_ips(running.id)}
        return next(iter(self._addresses.values()), [])

    async def _report(self, runs: Runs, *, is_last: bool = False) -> None:
        """Write the status of the pod, if it has changed."""
        addresses = await self._addresses_in(runs)
        address = next(iter(addresses), self._node.address)
        started, ready = self._node.probes.judged(self.pod, runs, address)
        seen = Seen(self._node.address, addresses, self._waits, started, ready, is_last=is_last)
        status = status_of(self.pod, runs, seen, self._node.now())
        if status != (pod := self.pod).get("status"):
            written = await self._node.write_status(pod, status, is_forced=self.is_ending)
            if self.pod is pod:  # Otherwise the watch has brought a version that can be newer.
                self.pod = written
