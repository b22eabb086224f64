"""Puts the leases of fenced pods into the kernel, and stops a pod whose lease has ended.

A fence is released only after its pods have stopped. Each pod has a task of its own, so that a slow
stop delays no renewal. The worker of a stopped pod starts a new sandbox once the fence is back.
"""

from __future__ import annotations

import asyncio
import math
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.fencing.kernel import PodNetwork, remove_fence, set_deadline
from decube.agent.fencing.renewer import FenceRenewer
from decube.agent.runtime.cri_config import POD_UID_LABEL
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.tasks import wait_at_most
from decube.kube.fencing.protocol import LEASE_S, PodReference, volume_of_fence
from decube.kube.metadata import key_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.agent.fencing.holds import Hold
    from decube.agent.fencing.needs import FenceNeeds
    from decube.agent.fencing.volume_fences import VolumeFences
    from decube.kube.api import Pod

_TICK_S: Final = 0.25
_GRANT_WAIT_S: Final = 3.0
_GAIN_S_MIN: Final = 1.5
"""A smaller extension is not worth a run of `nft`."""
_REQUESTS_BEFORE_STOP: Final = 3
"""Two have failed. An agent that was only paused thus asks before it stops a pod."""
_SIMULATED_RUNTIME: Final = "decube-simulated"
_log = structlog.get_logger("decube.agent")


@dataclass(eq=False)
class _FencedPod:
    pod: Pod
    holds: dict[str, Hold] = field(default_factory=dict)
    network: PodNetwork | None = None
    covered: set[str] = field(default_factory=set)
    """The fences without which none of its containers reaches the network."""
    earlier_deadline_s: float = -math.inf
    """Until then, the lease of an earlier agent may last."""
    kernel_deadline_s: float = -math.inf
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    guard: asyncio.Task[None] | None = None

    def lease(self, now_s: float) -> tuple[set[str], float]:
        """Return the fences to enforce, and their end. A running pod gains one once it is open."""
        granted = {name for name, hold in self.holds.items() if hold.deadline_s > now_s}
        names = self.covered | granted
        return names, min((self.holds[name].deadline_s for name in names), default=-math.inf)


class FenceKeeper:
    """The fenced pods of one node."""

    def __init__(
        self, needs: FenceNeeds, volumes: VolumeFences, is_partner: Callable[[], bool]
    ) -> None:
        self._needs, self._clock, self._volumes = needs, needs.clock, volumes
        self._renewer = FenceRenewer(needs, is_partner)
        self._pods: dict[str, _FencedPod] = {}
        self._unreported_stops: dict[str, tuple[Pod, str]] = {}

    async def run(self) -> None:
        """Keep the fences until cancelled. They then close by themselves."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._renewer.run(), name="fence-renewals")
            tasks.create_task(self._report_stops(), name="fence-events")
            while True:
                for fenced in self._pods.values():
                    if fenced.guard is None or fenced.guard.done():
                        fenced.guard = tasks.create_task(self._guard(fenced), name="fence")
                await self._clock.sleep(_TICK_S if self._pods else 1.0)

    def covered_fences(self, uid: str) -> set[str]:
        """Return the fences that are in force for a pod."""
        return self._pods[uid].covered if uid in self._pods else set()

    async def acquire(self, pod: Pod, names: set[str]) -> None:
        """Wait a little for the fences of a pod that has no sandbox. Raises `Unavailable`."""
        fenced = self._attach(pod, names)
        fenced.network, fenced.covered = None, set(names)
        await self._wait_until_granted(fenced)

    async def enforce(self, pod: Pod, names: set[str], sandbox_id: str, ip: str) -> None:
        """Put a sandbox behind its fences before a container starts. Raises `DecubeError`."""
        fenced = self._attach(pod, names)
        await self._wait_until_granted(fenced)
        await self._find_network(fenced, sandbox_id, ip)
        fenced.covered = set(names)
        await self._load_lease(fenced)
        if self._pods.get(uid_of(pod)) is not fenced:
            raise Unavailable("the fence has closed")

    async def adopt(
        self, pod: Pod, names: set[str], sandbox_id: str, ip: str, *, marked: set[str]
    ) -> None:
        """Keep the fences of a running sandbox, which may have rules for the `marked` ones."""
        is_new = uid_of(pod) not in self._pods
        fenced = self._attach(pod, names)
        if is_new and marked:
            fenced.covered = marked & names
            fenced.earlier_deadline_s = self._clock.monotonic_s() + LEASE_S
        await self._find_network(fenced, sandbox_id, ip)

    async def lift(self, uid: str, sandbox_id: str, ip: str) -> None:
        """Remove the rules of a running pod that needs no fence any more. Raises `DecubeError`."""
        network = await self._read_network(sandbox_id, ip)
        fenced = self._pods.get(uid)
        self.release(uid)
        async with fenced.lock if fenced else asyncio.Lock():
            await remove_fence(network)

    def release(self, uid: str) -> None:
        """Give up the fences of a pod whose containers have stopped."""
        if (fenced := self._pods.pop(uid, None)) is not None:
            self._remove_unused_holds(fenced.holds)

    def _attach(self, pod: Pod, names: set[str]) -> _FencedPod:
        fenced = self._pods.setdefault(uid_of(pod), _FencedPod(pod))
        if names != fenced.holds.keys():
            earlier = fenced.holds
            fenced.holds = {name: earlier.get(name) or self._hold_for(pod, name) for name in names}
            fenced.covered &= names
            self._remove_unused_holds(earlier)
        return fenced

    def _hold_for(self, pod: Pod, name: str) -> Hold:
        state = self._renewer.state
        if volume_of_fence(name):
            for hold in state.holds:
                if hold.fence == name and not hold.has_ended:
                    return hold
        return state.add_hold(name, PodReference(*key_of(pod), uid_of(pod)))

    def _remove_unused_holds(self, holds: dict[str, Hold]) -> None:
        for name, hold in holds.items():
            if all(fenced.holds.get(name) is not hold for fenced in self._pods.values()):
                self._renewer.state.remove_hold(hold)
        self._renewer.send_soon()

    async def _wait_until_granted(self, fenced: _FencedPod) -> None:
        clock = self._clock
        limit_s = clock.monotonic_s() + _GRANT_WAIT_S
        while _earliest_hold(fenced).deadline_s <= (now_s := clock.monotonic_s()):
            if now_s >= limit_s:
                raise Unavailable(_earliest_hold(fenced).message)
            await wait_at_most(self._renewer.wait_for_response(), limit_s - now_s)

    async def _find_network(self, fenced: _FencedPod, sandbox_id: str, ip: str) -> None:
        if fenced.network is None or fenced.network.sandbox_id != sandbox_id:
            fenced.network = await self._read_network(sandbox_id, ip)
            fenced.kernel_deadline_s = -math.inf

    async def _read_network(self, sandbox_id: str, ip: str) -> PodNetwork:
        if self._needs.runtime_name == _SIMULATED_RUNTIME:
            return PodNetwork(sandbox_id, 0, ip)
        if not (pid := await self._needs.runtime.sandbox_pid(sandbox_id)):
            raise Unavailable("the runtime does not name the sandbox's process: use containerd")
        return PodNetwork(sandbox_id, pid, ip)

    async def _load_lease(self, fenced: _FencedPod) -> None:
        async with fenced.lock:
            network = fenced.network
            names, deadline_s = fenced.lease(self._clock.monotonic_s())
            if network is None or self._pods.get(uid_of(fenced.pod)) is not fenced:
                return
            self._volumes.mark(fenced.pod, names)
            await set_deadline(network, deadline_s, self._clock)
            if fenced.network is network:
                fenced.kernel_deadline_s, fenced.covered = deadline_s, names & fenced.holds.keys()

    async def _guard(self, fenced: _FencedPod) -> None:
        while self._pods.get(uid_of(fenced.pod)) is fenced:
            try:
                await self._sync(fenced)
            except DecubeError as error:
                if await self._is_running(fenced):
                    message = f"Failed to set the pod's fence: {error.message}"
                    self._needs.events.record_pod_event(
                        fenced.pod, "FailedFence", message, is_warning=True
                    )
                await self._clock.sleep(1.0)
            await self._clock.sleep(_TICK_S)

    async def _sync(self, fenced: _FencedPod) -> None:
        now_s = self._clock.monotonic_s()
        names, deadline_s = fenced.lease(now_s)
        if lost := _find_lost_hold(fenced, now_s):
            await self._stop(fenced, lost)
        elif names and deadline_s > now_s:
            is_extended = deadline_s >= fenced.kernel_deadline_s + _GAIN_S_MIN
            if is_extended or names != fenced.covered:
                await self._load_lease(fenced)
        if any(map(self._volumes.is_unneeded, fenced.holds)):
            self._needs.wake_worker(uid_of(fenced.pod))

    async def _stop(self, fenced: _FencedPod, lost: Hold) -> None:
        """Kill a pod. A successor may be running, so it gets no grace period."""
        if (network := fenced.network) is not None:
            await self._needs.runtime.stop_sandbox(network.sandbox_id)
            _log.warning("stopped a fenced pod", pod="/".join(key_of(fenced.pod)), why=lost.message)
            self._unreported_stops[uid_of(fenced.pod)] = (fenced.pod, lost.message)
        if self._pods.get(uid := uid_of(fenced.pod)) is fenced and fenced.network is network:
            self.release(uid)
            self._needs.wake_worker(uid)

    async def _report_stops(self) -> None:
        """Record the events only once a server responds, since they would be lost before."""
        while True:
            await self._renewer.wait_for_response()
            while self._unreported_stops:
                _, (pod, reason) = self._unreported_stops.popitem()
                message = f"Stopped the pod, since its fence had closed: {reason}"
                self._needs.events.record_pod_event(pod, "Fenced", message, is_warning=True)

    async def _is_running(self, fenced: _FencedPod) -> bool:
        """Return False if the sandbox is known to have ended, which explains a failure."""
        try:
            labels = {POD_UID_LABEL: uid_of(fenced.pod)}
            sandboxes = await self._needs.runtime.list_sandboxes(labels)
        except DecubeError:
            return True
        return any(sandbox.is_ready for sandbox in sandboxes)


def _earliest_hold(fenced: _FencedPod) -> Hold:
    return min(fenced.holds.values(), key=lambda hold: hold.deadline_s)


def _find_lost_hold(fenced: _FencedPod, now_s: float) -> Hold | None:
    """Return a hold for whose sake a pod must stop, or must claim its fences anew."""
    for name, hold in fenced.holds.items():
        has_expired = (
            fenced.network is not None
            and name in fenced.covered
            and now_s >= max(hold.deadline_s, fenced.earlier_deadline_s)
            and hold.requests_since_renewal >= _REQUESTS_BEFORE_STOP
        )
        if hold.has_ended or has_expired:
            return hold
    return None
