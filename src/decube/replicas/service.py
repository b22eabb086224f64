"""Reads the state of replicated volumes on any server, and stores failovers for the leader."""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from msgspec.structs import replace

from decube.backups.moves.devices import DeviceState
from decube.backups.moves.plan import ClusterState
from decube.kit.errors import Conflict, DecubeError, Invalid, NotFound
from decube.kit.tasks import for_each_concurrently
from decube.kube import kinds
from decube.kube.metadata import controller_of, name_of, namespace_of, uid_of
from decube.kube.replicated_volumes import (
    STALE_S,
    CopyStatus,
    copies_by_claim_uid,
    copy_status,
    wants_copy,
)
from decube.operations.records import OperationRecords
from decube.replicas.agents import Agents
from decube.replicas.groups import find_groups
from decube.replicas.plan import (
    WITHOUT_FENCE,
    can_be_cut_off,
    find_obstacle,
    has_lost_files,
    is_silent,
)
from decube.replicas.protocol import Age, Inspect
from decube.replicas.table import FAILOVERS
from decube.replicas.types import Copy, Failover, describe_seconds

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.kube.api import (
        Deployment,
        Node,
        PersistentVolume,
        PersistentVolumeClaim,
        StatefulSet,
    )
    from decube.replicas.groups import Group, Pairing
    from decube.replicas.needs import ReplicasNeeds
    from decube.replicas.types import PromoteRequest

_AGE_S_MAX: Final = 2.0
"""How long a list waits for the node of a copy."""


class Snapshot(NamedTuple):
    """The objects that concern the replicated volumes of a namespace, or of all."""

    nodes: dict[str, Node]
    volumes: dict[str, PersistentVolume]
    claims: list[PersistentVolumeClaim]
    copies: dict[str, list[PersistentVolume]]
    groups: list[Group]


class ReplicaService:
    """All methods raise `DecubeError` and `StatusError`."""

    def __init__(self, needs: ReplicasNeeds, clock: Clock) -> None:
        self.needs, self.clock = needs, clock
        self.records = OperationRecords(needs.store, clock, FAILOVERS)
        self.agents = Agents(needs.dial)

    async def read(self, namespace: str = "") -> Snapshot:
        """Return what the watch caches have."""
        list_objects = self.needs.listers.list_objects

        async def by_name(kind: kinds.ResourceKind[Any], scope: str = "") -> dict[str, Any]:
            return {name_of(found): found for found in await list_objects(kind, scope)}

        claims = await list_objects(kinds.PERSISTENT_VOLUME_CLAIMS, namespace)
        nodes, volumes = await by_name(kinds.NODES), await by_name(kinds.PERSISTENT_VOLUMES)
        copies, groups = copies_by_claim_uid(volumes.values()), list["Group"]()
        for name in sorted({namespace_of(claim) for claim in claims if wants_copy(claim)}):
            workloads: list[Deployment | StatefulSet] = [
                *await list_objects(kinds.DEPLOYMENTS, name),
                *await list_objects(kinds.STATEFUL_SETS, name),
            ]
            own = {name_of(claim): claim for claim in claims if namespace_of(claim) == name}
            pods = await list_objects(kinds.PODS, name)
            state = ClusterState(name, nodes, volumes, own, pods, workloads, DeviceState())
            groups += find_groups(state, copies)
        return Snapshot(nodes, volumes, claims, copies, groups)

    async def list_copies(self, namespace: str) -> list[Copy]:
        """Return the copies, with the ages that their nodes report now."""
        snapshot, copies = await self.read(namespace), list[Copy]()

        async def add(group: Group) -> None:
            age_s, pairing = None, group.pairing()
            if pairing is not None and not is_silent(snapshot.nodes.get(pairing.target)):
                with suppress(DecubeError, TimeoutError):
                    age_s = (await asyncio.wait_for(self._ask_age(pairing), _AGE_S_MAX)).age_s
            for member in group.members:
                status = copy_status(member.claim) or CopyStatus("Copying")
                copy = Copy(
                    namespace=group.namespace,
                    claim=name_of(member.claim),
                    node=group.node,
                    copy_node=group.copy_node,
                    state=status.state,
                    age_s=None if age_s is None else round(age_s, 1),
                    message=status.message,
                    last_failover=status.last_failover,
                )
                copies.append(copy)

        await for_each_concurrently(snapshot.groups, add)
        return sorted(copies, key=lambda copy: (copy.namespace, copy.claim))

    async def list_failovers(self, namespace: str) -> list[Failover]:
        """Return the latest failovers. An earlier namespace may have been another team's."""
        failovers = await self.records.operations(namespace)
        uid = await self.needs.find_namespace_uid(namespace) if namespace else ""
        return [found for found in failovers if not namespace or found.namespace_uid == uid]

    async def promote(self, user: str, namespace: str, request: PromoteRequest) -> Failover:
        """Store a failover or a switchover. That of a dry run has the loss so far in `lost_s`."""
        snapshot = await self.read(namespace)
        group = next((group for group in snapshot.groups if request.volume in group.claims), None)
        if group is None:
            raise NotFound(
                f"{namespace} has no replicated volume {request.volume}: see `decube volumes list`",
                resource="volume",
            )
        pairing = _require_switchable(group, snapshot.nodes)
        if (age := await self._ask_age(pairing)).age_s is None:
            raise Conflict(f"the first copy of {request.volume} is not complete")
        age_s, is_gone = age.age_s, is_silent(snapshot.nodes.get(group.node))
        # A volume whose rounds fail may be unreadable, and then no switchover could end.
        gives_up = request.accepts_loss and age_s > STALE_S
        if is_lossless := not (is_gone or has_lost_files(group) or age.is_sealed or gives_up):
            _require_restartable(group)
        failover = await self.new_failover(user, group, pairing, is_lossless=is_lossless)
        if request.is_dry_run:
            return replace(failover, lost_s=0 if is_lossless else math.ceil(age_s))
        if not is_lossless and not request.accepts_loss:
            raise Invalid(
                f"{group.node} cannot send its last changes, so the writes of up to "
                f"{describe_seconds(age_s)} would be lost{age.caveat}: --accept-loss allows that"
            )
        await self.records.create(failover)
        return failover

    async def new_failover(
        self, user: str, group: Group, pairing: Pairing, *, is_lossless: bool
    ) -> Failover:
        """Return an operation that accepts any loss."""
        namespace_uid = await self.needs.find_namespace_uid(group.namespace)
        return Failover(
            **self.records.new_fields(user, group.namespace, namespace_uid),
            source=pairing.source,
            target=pairing.target,
            volumes=pairing.volumes,
            claim_uids=tuple(uid_of(member.claim) for member in group.members),
            is_lossless=is_lossless,
        )

    async def _ask_age(self, pairing: Pairing) -> Age:
        return await self.agents.ask(pairing.target, Inspect(pairing.volumes), Age)


def _require_switchable(group: Group, nodes: dict[str, Node]) -> Pairing:
    claim = group.claims[0]
    if group.mark:
        raise Conflict(f"{claim} is being moved: see `decube status operations`")
    if (pairing := group.pairing()) is None:
        raise Conflict(f"{claim} has no copy: see `decube volumes list`")
    if obstacle := find_obstacle(nodes.get(pairing.target)):
        raise Conflict(f"the node {pairing.target}, which has the copy of {claim}, {obstacle}")
    if not can_be_cut_off(nodes.get(pairing.source)):
        raise Conflict(f"{claim} is on the node {pairing.source}, and {WITHOUT_FENCE}")
    return pairing


def _require_restartable(group: Group) -> None:
    claim = group.claims[0]
    if group.unreplicated:
        raise Conflict(
            f"the pods of {claim} also use {group.unreplicated[0]}, which has no copy: use "
            "`decube volumes move`"
        )
    for pod in group.pods:
        if controller_of(pod) is None and pod["spec"].get("nodeName") == group.node:
            raise Conflict(f"nothing would replace the pod {name_of(pod)}: delete it first")
