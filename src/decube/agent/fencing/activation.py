"""Decides which pods need which fences, and loads the keeper once this node has a use for it."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from decube.agent.references import PodConfigError
from decube.kit.errors import DecubeError
from decube.kit.tasks import run_all
from decube.kube.fencing.marks import FENCE_PARTNER, singleton_of, why_not_fenceable
from decube.kube.fencing.protocol import singleton_fence, volume_fence
from decube.kube.metadata import annotations_of, namespace_of, uid_of
lazy from decube.agent.fencing.keeper import FenceKeeper

if TYPE_CHECKING:
    from decube.agent.fencing.needs import FenceNeeds
    from decube.agent.fencing.volume_fences import VolumeFences
    from decube.client.kubernetes.informer import SharedInformer
    from decube.kube.api import Node, Pod


class NodeFences:
    """What pod workers call. A pod without a fence costs no request."""

    def __init__(self, needs: FenceNeeds, volumes: VolumeFences) -> None:
        self._needs, self._volumes = needs, volumes
        self._is_partner = False
        self._keeper: FenceKeeper | None = None
        self._is_needed = asyncio.Event()

    async def run(self, own_node: SharedInformer[Node]) -> None:
        """Keep fences, from the first that concerns this node, until cancelled."""
        await run_all(self._follow_own_node(own_node), self._keep_once_needed())

    async def require(self, pod: Pod) -> None:
        """Get a pod's fences before its sandbox starts. Raises `DecubeError` until it has them."""
        if names := await self._fences_for_start(pod):
            await self._load_keeper().acquire(pod, names)
        else:
            self.release(pod)
            self._volumes.mark(pod, set())

    async def enforce(self, pod: Pod, sandbox_id: str) -> None:
        """Put a sandbox behind its fences before a container starts. Raises `DecubeError`."""
        if names := await self._fences_for_start(pod):
            await self._load_keeper().enforce(pod, names, sandbox_id, pod["status"]["podIP"])

    async def adopt(self, pod: Pod, sandbox_id: str, ips: list[str]) -> None:
        """Keep, add or remove the fences of a running sandbox. Raises `DecubeError`."""
        names = marked = self._marked_fences(pod)
        if not (marked or self._volumes.is_any_needed) or not ips or why_not_fenceable(pod["spec"]):
            return
        with suppress(DecubeError):  # The claim may be gone, or no server may respond.
            names = await self._find_fences(pod)
        if names:
            await self._load_keeper().adopt(pod, names, sandbox_id, ips[0], marked=marked)
        elif marked:
            await self._load_keeper().lift(uid_of(pod), sandbox_id, ips[0])
            self._volumes.mark(pod, set())
        else:
            self.release(pod)

    def release(self, pod: Pod) -> None:
        """Give up the fences of a pod whose containers have stopped."""
        if self._keeper is not None:
            self._keeper.release(uid_of(pod))

    def covers(self, pod_uid: str, volume: str) -> bool:
        """Return whether a pod is behind the fence of a PersistentVolume. If not, it is synced."""
        if self._keeper and volume_fence(volume) in self._keeper.covered_fences(pod_uid):
            return True
        self._needs.wake_worker(pod_uid)
        return False

    def _marked_fences(self, pod: Pod) -> set[str]:
        fences = self._volumes.marked(pod)
        if singleton := singleton_of(pod):
            fences.add(singleton_fence(namespace_of(pod), singleton))
        if self._keeper is not None:
            fences |= self._keeper.covered_fences(uid_of(pod))
        return fences

    async def _fences_for_start(self, pod: Pod) -> set[str]:
        names = await self._find_fences(pod)
        if names and (reason := why_not_fenceable(pod["spec"])):
            raise PodConfigError(f"the pod is a singleton or has a replicated volume, but {reason}")
        return names

    async def _find_fences(self, pod: Pod) -> set[str]:
        is_needed = await self._volumes.find_needs(pod)
        # A mark ends only by its own volume: after a failover, the claim names another one.
        candidates = self._marked_fences(pod) | is_needed.keys()
        return {fence for fence in candidates if is_needed.get(fence, True)}

    def _load_keeper(self) -> FenceKeeper:
        if self._keeper is None:
            self._keeper = FenceKeeper(self._needs, self._volumes, lambda: self._is_partner)
            self._is_needed.set()
        return self._keeper

    async def _follow_own_node(self, own_node: SharedInformer[Node]) -> None:
        async for changes in own_node.changes():
            for _, node in changes:
                self._is_partner = node is not None and FENCE_PARTNER in annotations_of(node)
            if self._is_partner:
                self._load_keeper()

    async def _keep_once_needed(self) -> None:
        await self._is_needed.wait()
        await self._load_keeper().run()
