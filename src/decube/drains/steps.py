"""The one drain: it cordons a node, moves its volumes, and evicts its pods.

It acts only through a Kubernetes client, and so has the rights of that client's user. It saves its
progress after each round, and can be started again from there. It never uncordons the node, and
it ends when somebody else does.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.client.kubernetes.reconnection import Reconnector
from decube.drains.evictions import evict
from decube.drains.preview import list_pods
from decube.drains.switchovers import find_switchovers, observe
from decube.drains.types import DrainProgress, PodProgress
from decube.drains.volumes import (
    claims_of,
    has_left_source,
    read_move,
    require_no_failure,
    start_move,
)
from decube.kit.errors import Conflict, DecubeError, Invalid, Unavailable
from decube.kit.text import count_of
from decube.kube.drain.selection import decide, describe_missing_options
from decube.kube.kinds import NODES
from decube.kube.metadata import is_terminating, name_of, namespace_of, uid_of
from decube.kube.pods import is_terminal

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.backups.types import Move
    from decube.client.kubernetes.client import KubernetesClient
    from decube.drains.types import DrainRequest, PodState, Switchover
    from decube.kit.clock import Clock
    from decube.kube.api import Pod

_ROUND_S: Final = 1.0
_SCHEDULER_DELAY_S: Final = 1.0
"""The scheduler can bind a pod until it has seen the cordon."""
_EVICTION_RETRY_S: Final = 5.0
"""As in kubectl."""
_MOVE_RETRY_S: Final = 5.0
"""Each request for a move makes a server list all pods."""
_NEW_COPY_S: Final = 15.0
"""The leader may still find another node for a copy."""


class NodeDrain:
    """One attempt of a drain. `save` gets each new progress."""

    def __init__(
        self,
        api: KubernetesClient,
        node: str,
        request: DrainRequest,
        save: Callable[[DrainProgress], Awaitable[None]],
        clock: Clock,
    ) -> None:
        self._api, self._node, self._request = api, node, request
        self._save, self._clock = save, clock
        self._reconnector = Reconnector(api, lambda _message: None)
        self._progress = DrainProgress()
        self._retry_at_s: dict[str, float] = {}
        self.volumes_api: KubernetesClient | None = None
        """Reads volumes and claims, for which a drain needs no permission. The leader sets it."""

    async def run(self, progress: DrainProgress) -> None:
        """Continue until the pods are gone. Raises `DecubeError`, and leaves the cordon."""
        self._progress = progress
        if self._request.cordon and not progress.is_cordoned:
            await self._repeat(self._cordon)
        if progress.selected_at is None:
            await self._repeat(self._move_volumes)
            await self._clock.sleep(_SCHEDULER_DELAY_S)
            await self._repeat(self._select_pods)
        try:
            async with asyncio.timeout(self._remaining_s()):
                await self._repeat(self._evict_pods)
                if not self._progress.pods_in("Failed"):
                    await self._wait_for_switchovers()
        except TimeoutError as error:
            raise self._timeout_error() from error
        if failures := self._progress.describe_pods("Failed"):
            raise DecubeError(failures)

    async def _repeat(self, step: Callable[[], Awaitable[bool]]) -> None:
        """Run rounds of a step until it is complete, also across an outage of the API."""
        while True:
            async with self._reconnector.attempt():
                is_complete = await step()
                await self._save(self._progress)
                if is_complete:
                    return
            await self._clock.sleep(_ROUND_S)

    async def _cordon(self) -> bool:
        await self._api.patch(NODES, "", self._node, {"spec": {"unschedulable": True}})
        self._progress = replace(self._progress, is_cordoned=True)
        return True

    async def _move_volumes(self) -> bool:
        """Advance the first move that has not succeeded: each of them stops pods."""
        await require_cordon(self._api, self._node)
        moves = list(self._progress.moves)
        for index, move in enumerate(moves):
            require_no_failure(move)
            if move.is_active:
                advanced = await self._advance(move)
                moves[index : index + 1] = [advanced] if advanced else []
                self._progress = replace(self._progress, moves=tuple(moves))
                return False
        return True

    async def _advance(self, move: Move) -> Move | None:
        """Return the next state of a move, or None if it is no longer needed.

        A user, another drain, or an attempt that could not save it may have started the same one.
        """
        if not move.request.is_dry_run:
            return await read_move(self._api, move)
        if await has_left_source(self._api, move):
            return None
        if started := await start_move(self._api, move):
            return started
        await self._clock.sleep(_MOVE_RETRY_S)
        return move

    async def _select_pods(self) -> bool:
        """Fix the pods to evict. A pod that is pinned to the node would return for ever."""
        pods, rules = await list_pods(self._api, self._node), self._request.rules
        if missing_options := describe_missing_options(pods, rules):
            raise Invalid(f"it needs {missing_options}")
        selected = [self._track(pod) for pod in pods if decide(pod, rules).action != "skip"]
        self._progress = replace(self._progress, switchovers=await self._find_switchovers(pods))
        now = self._clock.now()
        self._progress = replace(self._progress, selected_at=now, pods=tuple(selected))
        return True

    async def _find_switchovers(self, pods: list[Pod]) -> tuple[Switchover, ...]:
        if self.volumes_api is None:
            return ()
        rules = self._request.rules
        staying = (pod for pod in pods if decide(pod, rules).action == "skip")
        claims = claims_of(pod for pod in staying if not is_terminal(pod))
        return await find_switchovers(self.volumes_api, self._node, claims)

    async def _wait_for_switchovers(self) -> None:
        late_s = self._clock.monotonic_s() + _NEW_COPY_S

        async def advance(api: KubernetesClient) -> bool:
            await require_cordon(self._api, self._node)
            is_late = self._clock.monotonic_s() > late_s
            found = [await observe(api, s, is_late=is_late) for s in self._progress.switchovers]
            self._progress = replace(self._progress, switchovers=tuple(found))
            return all(switchover.state != "Waiting" for switchover in found)

        if self.volumes_api is not None and self._progress.switchovers:
            await self._repeat(partial(advance, self.volumes_api))

    def _track(self, pod: Pod) -> PodProgress:
        is_awaited = "Job" in decide(pod, self._request.rules).reasons
        state: PodState = "Running" if is_awaited else "Pending"
        return PodProgress(
            namespace=namespace_of(pod), name=name_of(pod), uid=uid_of(pod), state=state
        )

    async def _evict_pods(self) -> bool:
        """Give each pod a try. One that is blocked, or has failed, does not hold up the others."""
        await require_cordon(self._api, self._node)
        present = {uid_of(pod): pod for pod in await list_pods(self._api, self._node)}
        pods = [_observe(pod, present.get(pod.uid)) for pod in self._progress.pods]
        is_complete = all(pod.state in ("Gone", "Finished", "Failed") for pod in pods)
        if not is_complete:
            pods = [await self._evict_if_due(pod) for pod in pods]
        self._progress = replace(self._progress, pods=tuple(pods))
        return is_complete

    async def _evict_if_due(self, pod: PodProgress) -> PodProgress:
        now_s = self._clock.monotonic_s()
        is_due = now_s >= self._retry_at_s.get(pod.uid, now_s)
        if not is_due or pod.state not in ("Pending", "Blocked", "Failed"):
            return pod
        self._retry_at_s[pod.uid] = now_s + _EVICTION_RETRY_S
        return await evict(self._api, pod, self._request.grace_period_s)

    def _remaining_s(self) -> float:
        now = self._clock.now()
        elapsed = now - (self._progress.selected_at or now)
        return self._request.timeout_s - elapsed.total_seconds()

    def _timeout_error(self) -> Unavailable:
        left = len(self._progress.pods) - len(self._progress.pods_in("Gone", "Finished"))
        outage = self._reconnector.current_outage
        cause = outage.message if outage else self._progress.describe_remaining_pods()
        failure = f"{count_of(left, 'pod')} could not be evicted" if left else "it has not ended"
        message = f"{failure} in {self._request.timeout_s:g} s"
        return Unavailable(f"{message}: {cause}" if cause else message)


async def require_cordon(api: KubernetesClient, node: str) -> None:
    """Raise `Conflict` if a node accepts pods, and the errors of the API."""
    found = await api.get(NODES, "", node)
    if not found.get("spec", {}).get("unschedulable"):
        raise Conflict(f"somebody has uncordoned {node}")


def _observe(pod: PodProgress, current: Pod | None) -> PodProgress:
    """Return the state of a pod according to a new list."""
    if pod.state == "Finished":
        return pod
    if current is None:
        return replace(pod, state="Gone", message="")
    if is_terminating(current):
        return replace(pod, state="Terminating", message="")
    if is_terminal(current):
        return replace(pod, state="Finished", message="")
    if pod.state == "Terminating":  # It was not evicted after all.
        return replace(pod, state="Pending")
    return pod
