"""Has a node keep the unsaved files of a pod in claims, before that pod is replaced or deleted.

The claim is bound on the pod's node, and the pod gets a request. Once the agent has promised it,
nothing depends on this command: the files move when the pod ends, however that happens.
"""

from __future__ import annotations

import secrets
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.applications.names import RESOURCES, SERVICE_LABEL
from decube.applications.objects import PODS
from decube.applications.unnamed_volumes import (
    claim_name,
    image_volumes_of,
    mounts_of,
    new_claim,
    pods_of,
    would_replace,
)
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, DecubeError
from decube.kube.metadata import annotations_of
from decube.kube.unnamed_volumes import protocol
from decube.kube.volumes import LOCAL_PROVISIONER, SELECTED_NODE, STORAGE_PROVISIONER

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.applications.objects import Application
    from decube.applications.unnamed_volumes import Mounted
    from decube.client.kubernetes.resource import Object

_CLAIMS: Final = RESOURCES["PersistentVolumeClaim"]
_KINDS: Final = ("Deployment", "DaemonSet")
_TIMEOUT_S: Final = 60.0
_POLL_S: Final = 0.1


class PlannedMove(NamedTuple):
    """A directory of a pod, and the claim for its files. See `protocol.Move` for `is_unnamed`."""

    path: str
    claim: str
    is_unnamed: bool = True


def plan_moves(old: Object, new: Object | None, pod: Object) -> list[PlannedMove]:
    """Return what must move when the workload of a pod becomes `new`, or is deleted."""
    if new is not None and not would_replace(new, pod):
        return []
    labels, unsaved, before = old["metadata"]["labels"], protocol.unsaved_paths(pod), mounts_of(pod)
    reported = {*unsaved.written, *unsaved.unwritten}
    after = mounts_of(new["spec"]["template"]) if new else {}
    declared = (image_volumes_of(new) or ()) if new else ()
    scratch = protocol.scratch_paths(annotations_of(new["spec"]["template"])) if new else set()
    moves = {}
    for path, mounted in after.items():
        if path in before and not before[path].ends_with_pod:
            continue
        if mounted.claim == claim_name(labels, path):
            # An earlier release has left a volume without a name in the container's own files.
            was_in_container = image_volumes_of(old) is None and path not in declared
            moves[path] = PlannedMove(path, mounted.claim, path in reported or was_in_container)
        elif mounted.claim and path in unsaved.written:
            is_whole = mounted.mount.keys().isdisjoint({"subPath", "subPathExpr", "readOnly"})
            moves[path] = PlannedMove(path, mounted.claim if is_whole else claim_name(labels, path))
        elif path not in before and _was_left_out(old, mounted):
            moves[path] = PlannedMove(path, mounted.claim)
    if old["spec"].get("replicas") == 1:
        # Some programs write only when they stop, so a last pod keeps the others too.
        dropped = {*unsaved.written, *(() if new else reported - before.keys())}
        for path in dropped - {*after, *declared}:
            moves[path] = PlannedMove(path, claim_name(labels, path))
    return [moves[path] for path in sorted(moves.keys() - scratch)]


def _was_left_out(old: Object, mounted: Mounted) -> bool:
    """Return whether 0.7.0 may have skipped a bind mount, as it did for a large directory."""
    is_written = mounted.claim.startswith("bind-") and "readOnly" not in mounted.mount
    return is_written and image_volumes_of(old) is None


def with_feasible_strategy(old: Object, new: Object, pods: Sequence[Object]) -> Object:
    """Return a Deployment that stops first this once, if no new pod could start beside an old one.

    They repel it if they had to run alone, and it waits for the files that they leave to a claim.
    """
    mounts = mounts_of(new["spec"]["template"])
    for pod in pods_of(old, pods):
        repels = "podAntiAffinity" in pod["spec"].get("affinity", {}) and would_replace(new, pod)
        if repels or any(move.path in mounts for move in plan_moves(old, new, pod)):
            return new | {"spec": new["spec"] | {"strategy": {"type": "Recreate"}}}
    return new


def require_no_lost_files(objects: Sequence[Object], pods: Sequence[Object]) -> None:
    """Raise `Conflict` if these objects replace pods whose written files can get no claim."""
    for workload in objects:
        if workload["kind"] not in _KINDS:
            continue
        template = workload["spec"]["template"]
        replaced = (pod for pod in pods_of(workload, pods) if would_replace(workload, pod))
        written = {path for pod in replaced for path in protocol.unsaved_paths(pod).written}
        own = {path for path, mounted in mounts_of(template).items() if mounted.ends_with_pod}
        scratch = protocol.scratch_paths(annotations_of(template))
        if lost := ",".join(sorted((written & own) - scratch)):
            raise Conflict(
                "an update would erase the files that the pods of "
                f"{workload['metadata']['labels'][SERVICE_LABEL]} have written to {lost}",
                hint="deploy it with one replica, whose claim gets the files of the oldest pod; "
                "if they are dispensable, give it the annotation "
                f"`{protocol.EXCLUDE_VOLUMES}: {lost}`",
            )


class Handover:
    """Asks nodes to keep files. `progress` gets a service and a text, and is awaited in waits."""

    def __init__(
        self, application: Application, progress: Callable[[str, str], Awaitable[None]]
    ) -> None:
        self._application, self._progress = application, progress
        self._api, self._namespace = application.api, application.namespace

    async def keep_files(self, old: Object, new: Object | None) -> None:
        """Return when a stored workload can become `new`, or be deleted. Raises `DecubeError`."""
        if old["kind"] not in _KINDS:
            return
        pods = pods_of(old, await self._application.pods())
        if not pods or not (moves := plan_moves(old, new, pods[0])):
            return
        pod, service = pods[0], old["metadata"]["labels"][SERVICE_LABEL]
        paths = ", ".join(move.path for move in moves)
        text = ", ".join(f"{move.path} into the volume {move.claim}" for move in moves)

        async def wait(is_done: Callable[[], Awaitable[bool]], failure: str) -> None:
            clock = SystemClock()
            deadline_s = clock.monotonic_s() + _TIMEOUT_S
            while not await is_done():
                if clock.monotonic_s() >= deadline_s:
                    raise Conflict(failure)
                await self._progress(service, f"moving {text}")
                await clock.sleep(_POLL_S)

        try:
            await self._progress(service, f"moving {text}")
            await self._request(pod, moves, wait)
        except Conflict as error:
            with suppress(DecubeError):
                await self._annotate(pod, None)
            raise Conflict(
                f"{service} keeps running, because its files in {paths} cannot be kept: "
                f"{error.message}; see `decube manual application-reference#unnamed-volumes`"
            ) from error

    async def _request(
        self,
        pod: Object,
        moves: list[PlannedMove],
        wait: Callable[[Callable[[], Awaitable[bool]], str], Awaitable[None]],
    ) -> None:
        node, volumes = pod["spec"]["nodeName"], dict[str, str]()

        async def are_bound() -> bool:
            for claim in {move.claim for move in moves} - volumes.keys():
                if volume := await self._bind(claim, node):
                    volumes[claim] = volume
            return all(move.claim in volumes for move in moves)

        await wait(are_bound, f"its claim gets no volume on the node {node}")
        named = (protocol.Move(move.path, volumes[move.claim], move.is_unnamed) for move in moves)
        request = protocol.KeepRequest(secrets.token_hex(8), tuple(named))
        await self._annotate(pod, protocol.encode(request))

        async def is_promised() -> bool:
            current = await self._api.get(PODS, self._namespace, pod["metadata"]["name"])
            message = protocol.message_of(current, protocol.KEPT)
            response = protocol.decode(message, protocol.KeepResponse, protocol.KeepResponse())
            if response.id == request.id and response.error:
                raise Conflict(response.error)
            return response.id == request.id

        await wait(is_promised, f"the agent of {node} does not respond, or needs an upgrade")

    async def _bind(self, name: str, node: str) -> str:
        """Return the name of a claim's volume, or ask for one on a node and return ""."""
        new = new_claim(self._application.name, name)
        claim = await self._application.get(new) or await self._application.apply(new)
        annotations = annotations_of(claim)
        if annotations.get(STORAGE_PROVISIONER, LOCAL_PROVISIONER) != LOCAL_PROVISIONER:
            raise Conflict(f"the claim {name} is not on a node's disk")
        if claim["status"].get("phase") == "Bound":
            return str(claim["spec"]["volumeName"])
        if SELECTED_NODE not in annotations:
            patch = {"metadata": {"annotations": {SELECTED_NODE: node}}}
            await self._api.patch(_CLAIMS, self._namespace, name, patch)
        return ""

    async def _annotate(self, pod: Object, request: str | None) -> None:
        metadata = {"uid": pod["metadata"]["uid"], "annotations": {protocol.KEEP: request}}
        await self._api.patch(
            PODS, self._namespace, pod["metadata"]["name"], {"metadata": metadata}
        )
