"""Carries out what `plan.py` and `placement.py` decide for one group.

It remembers only durations. A new leader starts them anew, which at worst delays a decision.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.backups.moves.plan import choose_target
from decube.backups.moves.requests import read_state
from decube.kit.errors import Conflict, DecubeError, Denied, Invalid
from decube.kit.ids import RandomIds
from decube.kube.fencing.marks import can_fence
from decube.kube.kinds import NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from decube.kube.local_volumes import MOVER
from decube.kube.metadata import annotations_of, key_of, name_of, namespace_of, uid_of
from decube.kube.replicated_volumes import COPY_ID, STATUS, CopyStatus, copy_status
from decube.replicas import plan
from decube.replicas.failover import require_promotable
from decube.replicas.placement import (
    CreateCopy,
    EraseCopy,
    KeepCopy,
    PatchVolume,
    keeping,
    new_copy,
    place_copies,
)
from decube.replicas.protocol import Age, Inspect

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import Node, PersistentVolumeClaim
    from decube.replicas.groups import Group, Pairing
    from decube.replicas.placement import Write
    from decube.replicas.service import ReplicaService
    from decube.replicas.sessions import Sessions

_RETRY_S: Final = 5.0
_SEARCH_INTERVAL_S: Final = 10.0
"""The search for a node lists all pods."""
_GROUPS_PER_NODE_MAX: Final = 50
_SPLIT: Final = "its pods use volumes on two nodes: `decube volumes move` unites them"


async def send_writes(api: KubernetesClient, writes: Iterable[Write]) -> None:
    """Send the writes in their order. Raises `DecubeError`, such as `Conflict` for a stale plan."""
    for planned in writes:
        write = planned
        if isinstance(write, KeepCopy):
            write = keeping(write, uid_of(await api.get(NAMESPACES, "", namespace_of(write.claim))))
        if isinstance(write, CreateCopy):
            await api.create(PERSISTENT_VOLUMES, "", new_copy(*write, RandomIds().uid()))
            continue
        name = name_of(write.volume)
        version = {"resourceVersion": write.volume["metadata"]["resourceVersion"]}
        if isinstance(write, EraseCopy):
            await api.delete(PERSISTENT_VOLUMES, "", name, {"preconditions": version})
        else:
            patch = {"metadata": {**version, "annotations": write.annotations}, "spec": write.spec}
            await api.patch(PERSISTENT_VOLUMES, "", name, patch)


async def report(
    api: KubernetesClient, claim: PersistentVolumeClaim, status: CopyStatus | None
) -> None:
    """Write a claim's status if it has changed. Raises `DecubeError`."""
    text = None
    if status is not None:
        last_failover = (copy_status(claim) or status).last_failover
        text = msgspec.json.encode(replace(status, last_failover=last_failover)).decode()
    if annotations_of(claim).get(STATUS) != text:
        metadata = {
            "uid": uid_of(claim),
            "resourceVersion": claim["metadata"]["resourceVersion"],
            "annotations": {STATUS: text},
        }
        await api.patch(PERSISTENT_VOLUME_CLAIMS, *key_of(claim), {"metadata": metadata})


class GroupReconciler:
    """One group during one term. It is not called while the group has a running `Failover`."""

    def __init__(self, service: ReplicaService, api: KubernetesClient, sessions: Sessions) -> None:
        self._service, self._api, self._sessions = service, api, sessions
        self._clock = service.clock
        self._since_s: dict[tuple[str, str], float] = {}
        self._switch_at_s = self._search_at_s = 0.0
        self._failure = self._search_failure = ""
        self._lacks_a_node = False

    def note_end_of_switch(self, error: str) -> None:
        """Learn why a failover or a switchover has failed, or "" if it has not."""
        self._failure, self._switch_at_s = error, self._clock.monotonic_s() + _RETRY_S

    async def reconcile(self, group: Group, nodes: Mapping[str, Node]) -> None:
        """Take the next step. Raises `DecubeError`."""
        if group.mark:
            return
        is_silent = plan.is_silent(nodes.get(group.node))
        silent_s = self._duration_s("silent", group.node if is_silent else "")
        is_away = bool(plan.find_obstacle(nodes.get(group.copy_node)))
        away_s = self._duration_s("away", group.copy_node if is_away else "")
        self._resume_rounds(group, lacks_a_node=is_silent or is_away)
        status: CopyStatus | None
        if not group.node:
            status = CopyStatus("Missing", message=_SPLIT)
        elif not plan.is_used(group):
            status = CopyStatus("Copying")
        elif is_silent:
            status = await self._fail_over(group, nodes, silent_s)
        else:
            status = await self._keep_copying(group, nodes, away_s)
        for member in group.members if status else ():
            await report(self._api, member.claim, status)

    def _resume_rounds(self, group: Group, *, lacks_a_node: bool) -> None:
        """Spare a node that has returned the backoff. The drain of the next one needs a round."""
        has_returned, self._lacks_a_node = self._lacks_a_node and not lacks_a_node, lacks_a_node
        if has_returned and (pairing := group.pairing()) in self._sessions.running:
            self._sessions.running[pairing].retry_now()

    def _duration_s(self, state: str, node: str) -> float:
        """Return for how long a node has been in a state. "" ends that state."""
        now_s = self._clock.monotonic_s()
        since_s = self._since_s.get((state, node), now_s)
        self._since_s = {key: s for key, s in self._since_s.items() if key[0] != state}
        if node:
            self._since_s[state, node] = since_s
        return now_s - since_s

    async def _fail_over(
        self, group: Group, nodes: Mapping[str, Node], silent_s: float
    ) -> CopyStatus | None:
        """Return why the group waits, or None if it need not."""
        if (pairing := group.pairing()) is None:
            return plan.describe_waiting(group, nodes, "")
        progress = self._sessions.ensure(pairing).progress()
        if plan.plan_switch(group, nodes, progress, silent_s) and self._may_switch():
            try:
                age = await self._service.agents.ask(pairing.target, Inspect(pairing.volumes), Age)
                require_promotable(age, group.max_loss_s)
            except DecubeError as error:
                self.note_end_of_switch(error.message)
            else:
                await self._start_switch(group, pairing, is_lossless=False)
                return None
        return plan.describe_waiting(group, nodes, self._failure)

    async def _keep_copying(
        self, group: Group, nodes: Mapping[str, Node], away_s: float
    ) -> CopyStatus | None:
        """Return the status, or None while it is about to change."""
        node = group.copy_node
        if plan.needs_other_node(group, nodes, away_s):
            node = await self._search_node(group) or node
        if node not in nodes:
            return CopyStatus("Missing", message=self._search_failure or "its files are missing")
        try:
            await send_writes(self._api, writes := list(place_copies(group, node)))
        except (Denied, Invalid) as error:  # for example, by a policy
            return CopyStatus("Missing", node, f"its volume is rejected: {error.message}")
        if writes or (pairing := group.pairing()) is None:
            return None
        others = [p for p in self._sessions.running if p.source == group.node and p != pairing]
        if len(others) >= _GROUPS_PER_NODE_MAX and pairing not in self._sessions.running:
            message = f"a node copies the volumes of at most {_GROUPS_PER_NODE_MAX} workloads"
            return CopyStatus("Missing", node, message)
        session = self._sessions.ensure(pairing)
        if session.is_sealed and not plan.has_lost_files(group):
            await self._start_copies_anew(group)
        elif plan.plan_switch(group, nodes, session.progress(), 0) and self._may_switch():
            await self._start_switch(group, pairing, is_lossless=True)
            return None
        self._failure = ""
        previous = copy_status(group.members[0].claim) or CopyStatus("Copying")
        return plan.describe_copying(group, nodes, session.progress(), previous)

    async def _search_node(self, group: Group) -> str:
        """Return a node for the copies on which the pods could run, or ""."""
        if self._clock.monotonic_s() < self._search_at_s:
            return ""
        self._search_at_s = self._clock.monotonic_s() + _SEARCH_INTERVAL_S
        state = await read_state(self._api, group.namespace)
        nodes = {name: node for name, node in state.nodes.items() if can_fence(node)}
        volumes = [member.volume for member in group.members]
        try:
            return choose_target(state._replace(nodes=nodes), group.node, "", group.pods, volumes)
        except Conflict as error:
            self._search_failure = error.message
            return ""

    async def _start_copies_anew(self, group: Group) -> None:
        """Undo the seal of a failover that has ended before its decision. The files are reused."""
        copies = (copy for member in group.members for copy in member.copies)
        await send_writes(self._api, (PatchVolume(c, {COPY_ID: RandomIds().uid()}) for c in copies))

    def _may_switch(self) -> bool:
        return self._clock.monotonic_s() >= self._switch_at_s

    async def _start_switch(self, group: Group, pairing: Pairing, *, is_lossless: bool) -> None:
        self.note_end_of_switch("")  # The runner sees the row before the next try.
        failover = await self._service.new_failover(MOVER, group, pairing, is_lossless=is_lossless)
        await self._service.records.create(replace(failover, max_loss_s=group.max_loss_s))
