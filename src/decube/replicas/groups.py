"""Finds the replicated claims that are copied at one instant, and fail over together. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from decube.backups.moves.plan import local_volumes, pods_using, sharing_a_pod
from decube.kube.local_volumes import MOVING, node_name_of_local_volume
from decube.kube.metadata import annotations_of, name_of, uid_of
from decube.kube.replicated_volumes import (
    COPY_ID,
    copy_node_of,
    max_loss_s_of,
    wants_copy,
)
from decube.replicas.protocol import CopiedVolume

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from decube.backups.moves.plan import ClusterState
    from decube.kube.api import PersistentVolume, PersistentVolumeClaim, Pod


class Member(NamedTuple):
    """A claim, its volume, and its copies, of which there should be one."""

    claim: PersistentVolumeClaim
    volume: PersistentVolume
    copies: Sequence[PersistentVolume]

    def copy_on(self, node: str) -> PersistentVolume | None:
        """Return its copy on a node."""
        return next((c for c in self.copies if node_name_of_local_volume(c) == node), None)


class Pairing(NamedTuple):
    """The volumes of a group on `source`, and their copies on `target`."""

    namespace: str
    source: str
    target: str
    volumes: tuple[CopiedVolume, ...]


class Group(NamedTuple):
    """Claims that share pods. Those also use the local claims `unreplicated`, which pin them."""

    namespace: str
    members: tuple[Member, ...]
    pods: Sequence[Pod]
    unreplicated: tuple[str, ...]

    @property
    def claims(self) -> tuple[str, ...]:
        """The names of its claims."""
        return tuple(name_of(member.claim) for member in self.members)

    @property
    def node(self) -> str:
        """The node of its volumes, or "" if an interrupted move has left them on two."""
        nodes = {node_name_of_local_volume(member.volume) for member in self.members}
        return nodes.pop() if len(nodes) == 1 else ""

    @property
    def copy_node(self) -> str:
        """The node that has its copies or is meant to get them, or ""."""
        nodes = [node_name_of_local_volume(c) for member in self.members for c in member.copies]
        nodes += [copy_node_of(member.volume) for member in self.members]
        return next((node for node in nodes if node not in ("", self.node)), "")

    @property
    def mark(self) -> str:
        """The annotation `MOVING` of its claims, or ""."""
        return max(annotations_of(member.claim).get(MOVING, "") for member in self.members)

    @property
    def max_loss_s(self) -> float:
        """The duration of writes that a failover may lose without a person."""
        return min(max_loss_s_of(member.claim) for member in self.members)

    def pairing(self) -> Pairing | None:
        """Return its volumes with their copies, if each has one on `copy_node`."""
        target, volumes = self.copy_node, []
        for member in self.members:
            if not self.node or (copy := member.copy_on(target)) is None:
                return None
            names = name_of(member.claim), name_of(member.volume), name_of(copy)
            volumes.append(CopiedVolume(*names, annotations_of(copy).get(COPY_ID, "")))
        return Pairing(self.namespace, self.node, target, tuple(volumes))


def find_groups(
    state: ClusterState, copies: Mapping[str, Sequence[PersistentVolume]]
) -> Iterator[Group]:
    """Yield the groups of a namespace."""
    local = dict(local_volumes(state))
    remaining = {name for name in local if wants_copy(state.claims[name])}
    while remaining:
        shared = sharing_a_pod(state, min(remaining), local)
        claims = [state.claims[name] for name in sorted(shared & remaining)]
        members = tuple(Member(c, local[name_of(c)], copies.get(uid_of(c), ())) for c in claims)
        pods = pods_using(state.pods, state.namespace, shared & remaining)
        yield Group(state.namespace, members, pods, tuple(sorted(shared - remaining)))
        remaining -= shared
