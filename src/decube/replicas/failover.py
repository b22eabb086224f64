"""The steps of a `Failover`. Each can be repeated by the next leader.

    hold the claims -> stop or cut off the pods -> seal the copies -> store the loss
    -> switch the claims -> retire the old volumes -> release the claims

Until the loss is stored, nothing has changed that `release` and `reopen` do not undo. From then
on, the leader repeats the operation until it succeeds, so no group stays on two nodes.
"""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.backups.moves.cleanup import change
from decube.backups.moves.plan import pods_using
from decube.kit.errors import Conflict, DecubeError, NotFound, Unavailable
from decube.kube.deleted_volumes import UNDELETE_FOR
from decube.kube.fencing.marks import CUT_OFF
from decube.kube.fencing.table import cut_off_volume
from decube.kube.kinds import NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from decube.kube.local_volumes import MOVING
from decube.kube.metadata import annotations_of, is_terminating, name_of, uid_of
from decube.kube.pods import termination_grace_period_s
from decube.kube.replicated_volumes import COPY_ID, COPY_NODE, COPY_OF, STATUS, CopyStatus, is_copy
from decube.kube.volumes import SELECTED_NODE
from decube.model.timestamps import rfc3339
from decube.replicas.groups import Pairing
from decube.replicas.placement import POLICY, copy_annotations, deletion_annotation, reservation
from decube.replicas.plan import is_silent
from decube.replicas.protocol import Age, AwaitWriters, CopiedVolume, Demote, Done, Inspect, Seal
from decube.replicas.types import MARK_PREFIX, describe_seconds

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import PersistentVolume, PersistentVolumeClaim, Pod
    from decube.kube.metadata import ObjectKey
    from decube.operations.steps import RunningOperation
    from decube.replicas.service import ReplicaService
    from decube.replicas.sessions import Sessions
    from decube.replicas.types import Failover

_POLL_S: Final = 0.25
_WAIT_S_MAX: Final = 120.0
"""For the fence, for the binding, and for pods beyond their grace period."""


def require_promotable(age: Age, max_loss_s: float | None) -> float:
    """Return the age of copies. Raises `Conflict` if they are incomplete or too old."""
    if age.age_s is None:
        raise Conflict("its first copy is not complete")
    if max_loss_s is not None and age.age_s > max_loss_s:
        raise Conflict(f"its copy is more than {describe_seconds(max_loss_s)} old{age.caveat}")
    return age.age_s


async def release(api: KubernetesClient, namespace: str, claims: Iterable[str], mark: str) -> None:
    """Let pods use the volumes that claims with this mark name. Raises `DecubeError`."""

    def unmark(claim: PersistentVolumeClaim) -> Mapping[str, object] | None:
        is_marked = annotations_of(claim).get(MOVING) == mark
        return {"metadata": {"annotations": {MOVING: None}}} if is_marked else None

    for name in claims:
        with suppress(NotFound):
            await change(api, PERSISTENT_VOLUME_CLAIMS, namespace, name, unmark)


async def reopen(api: KubernetesClient, key: ObjectKey, volume: PersistentVolume) -> None:
    """Remove `CUT_OFF` from a volume that its claim uses again. Raises `DecubeError`.

    A failover marks the claim first, and then changes the volume's version. So this undoes none.
    """
    claim = await api.get(PERSISTENT_VOLUME_CLAIMS, *key)
    if MOVING not in annotations_of(claim) and claim["spec"].get("volumeName") == name_of(volume):
        version = volume["metadata"]["resourceVersion"]
        patch = {"metadata": {"resourceVersion": version, "annotations": {CUT_OFF: None}}}
        await api.patch(PERSISTENT_VOLUMES, "", name_of(volume), patch)


class FailoverAttempt:
    """One attempt. Its methods raise `DecubeError`."""

    def __init__(
        self,
        service: ReplicaService,
        api: KubernetesClient,
        sessions: Sessions,
        running: RunningOperation[Failover],
    ) -> None:
        self._service, self._api, self._sessions, self._running = service, api, sessions, running
        self._clock, self._agents = service.clock, service.agents
        self._plan = plan = running.record
        self._mark = MARK_PREFIX + plan.id
        self._claim_uids = dict(zip(plan.volumes, plan.claim_uids, strict=True))
        self._pairing = Pairing(plan.namespace, plan.source, plan.target, plan.volumes)

    async def run(self) -> Failover:
        """Return the finished operation."""
        plan = self._plan
        if plan.lost_s is None:
            lost_s = await (self._copy_last_changes if plan.is_lossless else self._cut_off)()
            await self._running.save(lost_s=math.ceil(lost_s))
        await self._running.save(step=f"switching to {plan.target}")
        await self._delete_old_pods(is_forced=True)
        for volume in plan.volumes:
            with suppress(NotFound):  # A claim was deleted meanwhile, which must not hold others.
                await self._switch(volume)
        await self._delete_old_pods(is_forced=True)  # if the scheduler has just placed one
        await release(self._api, plan.namespace, plan.claims, self._mark)
        record = self._running.record
        return replace(record, phase="Succeeded", step="", notes=(record.describe_loss(),))

    async def _copy_last_changes(self) -> float:
        plan = self._plan
        await self._running.save(step="stopping the pods")
        await self._hold_claims()
        grace_s = max(map(termination_grace_period_s, await self._old_pods()), default=0)
        await self._wait(self._stop_old_pods, grace_s + _WAIT_S_MAX)
        await self._agents.ask(plan.source, AwaitWriters(plan.namespace, plan.claims), Done)
        await self._running.save(step="copying the last changes")
        await self._sessions.ensure(self._pairing).finish()
        reverse = tuple(CopiedVolume(v.claim, v.copy, v.source, plan.id) for v in plan.volumes)
        with suppress(DecubeError):  # On a full disk, its first round has to complete that copy.
            await self._agents.ask(plan.source, Demote(reverse), Done)
        require_promotable(await self._agents.ask(plan.target, Seal(plan.volumes), Age), None)
        return 0.0

    async def _stop_old_pods(self) -> str:
        """Give way to a failover if the node dies, before its copies are too old for one."""
        if await self._is_source_silent():
            raise Unavailable(f"the node {self._plan.source} has stopped reporting")
        return await self._delete_old_pods(is_forced=False)

    async def _is_source_silent(self) -> bool:
        try:
            return is_silent(await self._api.get(NODES, "", self._plan.source))
        except NotFound:
            return True

    async def _cut_off(self) -> float:
        """Return the age of the copies after the last write that a client can have seen."""
        plan = self._plan
        age = await self._agents.ask(plan.target, Inspect(plan.volumes), Age)
        require_promotable(age, plan.max_loss_s)
        await self._running.save(step=f"cutting off the pods on {plan.source}")
        await self._hold_claims()
        for volume in plan.volumes:
            patch = {"metadata": {"annotations": {CUT_OFF: self._mark}}}
            await self._api.patch(PERSISTENT_VOLUMES, "", volume.source, patch)
        await self._wait(self._find_open_fence, _WAIT_S_MAX)
        await self._sessions.stop(self._pairing)
        age = await self._agents.ask(plan.target, Seal(plan.volumes), Age)
        return require_promotable(age, plan.max_loss_s)

    async def _find_open_fence(self) -> str:
        plan = self._plan
        if plan.max_loss_s is not None and not await self._is_source_silent():
            raise Conflict(f"the node {plan.source} has returned in time, so nothing was lost")
        store = self._service.records.store
        return max([await cut_off_volume(store, volume.source) for volume in plan.volumes])

    async def _hold_claims(self) -> None:
        """Keep new pods away. Without the mark, not even a deposed leader switches a claim."""
        for volume, uid in self._claim_uids.items():
            await self._hold_claim(volume, uid)

    async def _hold_claim(self, volume: CopiedVolume, uid: str) -> None:
        def hold_copy(copy: PersistentVolume) -> Mapping[str, object]:
            """Change its version, so that a deletion which was planned earlier fails."""
            if is_terminating(copy) or annotations_of(copy).get(COPY_ID) != volume.copy_id:
                raise Conflict(f"the copy of {volume.claim} was replaced meanwhile")
            return {"metadata": {"annotations": {MOVING: self._mark}}}

        def hold(claim: PersistentVolumeClaim) -> Mapping[str, object]:
            current = uid_of(claim), claim["spec"].get("volumeName")
            if current != (uid, volume.source) or is_terminating(claim):
                raise Conflict(f"the claim {volume.claim} was deleted or replaced meanwhile")
            if annotations_of(claim).get(MOVING, self._mark) != self._mark:
                raise Conflict(f"the claim {volume.claim} is being moved")
            return {"metadata": {"annotations": {MOVING: self._mark}}}

        await change(self._api, PERSISTENT_VOLUME_CLAIMS, self._plan.namespace, volume.claim, hold)
        await change(self._api, PERSISTENT_VOLUMES, "", volume.copy, hold_copy)

    async def _switch(self, volume: CopiedVolume) -> None:
        plan, api, uid = self._plan, self._api, self._claim_uids[volume]
        claim = await api.get(PERSISTENT_VOLUME_CLAIMS, plan.namespace, volume.claim)
        named = claim["spec"].get("volumeName")
        if uid_of(claim) != uid or named not in (volume.source, volume.copy):
            return
        if named == volume.source:
            await self._hand_over(volume)

        async def find_unbound() -> str:
            copy = await api.get(PERSISTENT_VOLUMES, "", volume.copy)
            return "" if "uid" in copy["spec"]["claimRef"] else f"{volume.copy} is not bound yet"

        await self._wait(find_unbound, _WAIT_S_MAX)
        await change(api, PERSISTENT_VOLUMES, "", volume.source, lambda v: self._retire(v, claim))

    async def _hand_over(self, volume: CopiedVolume) -> None:
        plan, policy = self._plan, "Retain"
        with suppress(NotFound):
            policy = (await self._api.get(PERSISTENT_VOLUMES, "", volume.source))["spec"][POLICY]

        def promote(copy: PersistentVolume) -> Mapping[str, object] | None:
            if annotations_of(copy).get(COPY_ID) != volume.copy_id:
                return None
            removed = dict.fromkeys((COPY_OF, COPY_ID, UNDELETE_FOR, MOVING, CUT_OFF))
            annotations = {**removed, COPY_NODE: plan.source}
            spec = {"claimRef": {"name": volume.claim}, POLICY: policy}
            return {"metadata": {"annotations": annotations}, "spec": spec}

        def switch(claim: PersistentVolumeClaim) -> Mapping[str, object] | None:
            if annotations_of(claim).get(MOVING) != self._mark:
                raise Conflict(f"the claim {volume.claim} has lost its annotation {MOVING}")
            annotations = {SELECTED_NODE: plan.target, STATUS: self._new_status()}
            return {"metadata": {"annotations": annotations}, "spec": {"volumeName": volume.copy}}

        await change(self._api, PERSISTENT_VOLUMES, "", volume.copy, promote)
        await change(self._api, PERSISTENT_VOLUME_CLAIMS, plan.namespace, volume.claim, switch)

    def _new_status(self) -> str:
        record, now = self._running.record, rfc3339(self._clock.now().replace(microsecond=0))
        result = f"{record.kind_name} from {record.source} at {now}: {record.describe_loss()}"
        status = CopyStatus("Copying", record.source, last_failover=result)
        return msgspec.json.encode(status).decode()

    def _retire(
        self, old: PersistentVolume, claim: PersistentVolumeClaim
    ) -> Mapping[str, object] | None:
        """Let the old volume be the copy. One with writes that the copy lacks is kept instead."""
        if is_copy(old) or (old["spec"].get("claimRef") or {}).get("uid") != uid_of(claim):
            return None
        if not self._plan.is_lossless:
            deletion = deletion_annotation(claim, self._plan.namespace_uid)
            return {"metadata": {"annotations": deletion}}
        annotations = {**copy_annotations(claim, self._plan.id), COPY_NODE: None}
        reference = {**reservation(claim), "uid": None, "resourceVersion": None}
        spec = {"claimRef": reference, POLICY: "Delete"}
        return {"metadata": {"annotations": annotations}, "spec": spec}

    async def _old_pods(self) -> list[Pod]:
        plan = self._plan
        on_source = {"fieldSelector": f"spec.nodeName={plan.source}"}
        pods, _ = await self._api.list(PODS, on_source, plan.namespace)
        return pods_using(pods, plan.namespace, plan.claims)

    async def _delete_old_pods(self, *, is_forced: bool) -> str:
        """Return which pod remains. A silent node would never confirm a deletion."""
        pods = await self._old_pods()
        for pod in pods:
            if is_forced or not is_terminating(pod):
                options: dict[str, object] = {"preconditions": {"uid": uid_of(pod)}}
                options |= {"gracePeriodSeconds": 0} if is_forced else {}
                with suppress(NotFound, Conflict):
                    await self._api.delete(PODS, self._plan.namespace, name_of(pod), options)
        return f"the pod {name_of(pods[0])} has not stopped" if pods else ""

    async def _wait(self, find_obstacle: Callable[[], Awaitable[str]], limit_s: float) -> None:
        deadline_s = self._clock.monotonic_s() + limit_s
        while obstacle := await find_obstacle():
            if self._clock.monotonic_s() > deadline_s:
                raise Unavailable(obstacle)
            await self._clock.sleep(_POLL_S)
