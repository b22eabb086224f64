"""The bootstrap protocol: decides the next step of a machine without data. Pure.

A new cluster needs all its initial members, and each must accept the same proposal:

    m1  proposes {m1, m2, m3} in round 1         the machine with the first name proposes
    m2  accepts it                               after persisting that
    m3  accepts it
    m1  commits: the metadata of all three shows round 1
    all start etcd with the same initial cluster and token

A machine accepts only higher rounds, and nothing while it has data. So a machine that started one
cluster never helps to bootstrap another, whatever is lost, delayed or restarted. A machine that was
unreachable while the others started finds the committed proposal in their metadata, and still
starts with it. A machine that lost its data after starting joins as a new member instead, because
it has forgotten the writes it acknowledged.

etcd can exit before it creates data, for example if its port is in use or the power fails. Such a
machine starts again with the same proposal, unless the others can run the cluster without it.

With spare machines, each side of a network partition could have `size` machines. `absent_data`
therefore blocks a bootstrap while the unreachable machines could be running a cluster.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.etcd_clusters.bootstrap.restore_orders import replaced_clusters
from decube.etcd_clusters.peers.metadata import (
    BootstrapProposal,
    InitialMember,
    MemberMetadata,
    RestoreOrder,
)

if TYPE_CHECKING:
    from collections.abc import Sequence


class Wait(msgspec.Struct, frozen=True):
    """A bootstrap step: wait until the metadata of another machine changes."""

    reason: str


class Propose(msgspec.Struct, frozen=True):
    """A bootstrap step: propose these initial members. The caller picks the token and backup."""

    round: int
    members: tuple[InitialMember, ...]


class Accept(msgspec.Struct, frozen=True):
    """A bootstrap step: accept another machine's proposal."""

    proposal: BootstrapProposal


class Commit(msgspec.Struct, frozen=True):
    """A bootstrap step: commit this machine's proposal, which all initial members have accepted."""

    proposal: BootstrapProposal


class Bootstrap(msgspec.Struct, frozen=True):
    """A bootstrap step: start etcd as an initial member of the proposed cluster."""

    proposal: BootstrapProposal


class Rebootstrap(msgspec.Struct, frozen=True):
    """A bootstrap step: start a new single-member etcd cluster for a requested restore."""

    order: RestoreOrder


class Join(msgspec.Struct, frozen=True):
    """A bootstrap step: join the running cluster whose members have these client URLs."""

    client_urls: tuple[str, ...]


BootstrapStep = Wait | Propose | Accept | Commit | Bootstrap | Rebootstrap | Join


def next_step(
    own: MemberMetadata, others: Sequence[MemberMetadata], *, has_started_etcd: bool = False
) -> BootstrapStep:
    """Return the next bootstrap step of a machine without data.

    `others` is the metadata of the live machines. `has_started_etcd` means that etcd was already
    started with the accepted proposal. Once it has created data, `own` must no longer show the
    proposal. Machines with data of a replaced cluster are ignored.
    """
    if any(peer.name == own.name for peer in others):
        return Wait(f"another machine is also called {own.name}: give each its own name")
    restoring = sorted(peer.name for peer in others if peer.restores)
    replaced = replaced_clusters((own, *others))
    others = [peer for peer in others if peer.cluster_id not in replaced]
    accepted = own.accepted
    if accepted is not None:
        committed = own.committed or any(
            peer.committed and peer.accepted == accepted for peer in others
        )
        if committed:
            return (
                _retry_bootstrap(accepted, others, restoring)
                if has_started_etcd
                else Bootstrap(accepted)
            )
    existing = _step_for_existing_cluster(others, restoring)
    if existing is not None:
        return existing
    return _next_proposal_step(own, others)


def _retry_bootstrap(
    proposal: BootstrapProposal, others: Sequence[MemberMetadata], restoring: Sequence[str]
) -> BootstrapStep:
    """Retry a bootstrap, unless a quorum of its members is unreachable and may be running."""
    existing = _step_for_existing_cluster(others, restoring)
    if isinstance(existing, Join):
        return existing
    urls = {member.peer_url for member in proposal.members}
    unreachable = len(urls) - 1 - sum(peer.peer_url in urls for peer in others)
    if unreachable > len(urls) // 2:
        return Wait(f"{unreachable} of the {len(urls)} machines that started the cluster are away")
    return Bootstrap(proposal)


def _step_for_existing_cluster(
    others: Sequence[MemberMetadata], restoring: Sequence[str]
) -> BootstrapStep | None:
    """Return the step to take if a cluster exists or is being bootstrapped, otherwise None."""
    running = [peer for peer in others if peer.phase == "running"]
    if running:
        return Join(tuple(sorted(peer.client_url for peer in running)))
    with_data = sorted(peer.name for peer in others if peer.has_data)
    if with_data:
        return Wait(
            f"{_join_names(with_data)} {_has_or_have(with_data)} data, "
            "but etcd does not respond there"
        )
    if restoring:
        return Wait(f"{_join_names(restoring)} bootstraps the cluster again")
    bootstrapping = sorted(peer.name for peer in others if peer.committed)
    if bootstrapping:
        return Wait(f"{_join_names(bootstrapping)} {_has_or_have(bootstrapping)} started a cluster")
    return None


def _next_proposal_step(own: MemberMetadata, others: Sequence[MemberMetadata]) -> BootstrapStep:
    for peer in others:
        if peer.size != own.size:
            return Wait(
                f"{peer.name} wants a cluster of {peer.size} and this machine one of {own.size}: "
                "give all machines the same size"
            )
    candidates = sorted([own, *others], key=lambda peer: peer.name)
    if len(candidates) < own.size:
        return Wait(f"found {len(candidates)} of {own.size} machines")
    initial_members = candidates[: own.size]
    if own not in initial_members:
        return Wait(f"{_join_names([peer.name for peer in initial_members])} bootstrap the cluster")
    if own is not initial_members[0]:
        return _next_step_as_acceptor(own, initial_members[0])
    return _next_step_as_proposer(own, initial_members, others)


def _next_step_as_acceptor(own: MemberMetadata, proposer: MemberMetadata) -> BootstrapStep:
    """Accept another machine's proposal for a new cluster, if newer than the last accepted."""
    proposal = proposer.accepted
    if (
        proposal is None
        or proposal.proposer != proposer.name
        or not _is_initial_member(proposal, own)
    ):
        return Wait(proposer.reason or f"{proposer.name} proposes the cluster")
    if proposal.round <= own.round:
        return Wait(f"{proposer.name} waits for all machines")
    return Accept(proposal)


def _next_step_as_proposer(
    own: MemberMetadata, initial_members: Sequence[MemberMetadata], others: Sequence[MemberMetadata]
) -> BootstrapStep:
    """Propose a new etcd cluster until all its initial members have accepted, then commit."""
    members = tuple(InitialMember(peer.name, peer.peer_url) for peer in initial_members)
    proposal = own.accepted
    if proposal is None or proposal.proposer != own.name or proposal.members != members:
        return Propose(_next_proposal_round(own, others), members)
    missing = [peer.name for peer in initial_members if peer.accepted != proposal]
    if any(peer.name in missing and peer.round >= proposal.round for peer in initial_members):
        return Propose(_next_proposal_round(own, others), members)
    if missing:
        reasons = [peer.reason for peer in initial_members if peer.name in missing and peer.reason]
        return Wait(reasons[0] if reasons else f"{_join_names(missing)} must accept the cluster")
    return Commit(proposal)


def _next_proposal_round(own: MemberMetadata, others: Sequence[MemberMetadata]) -> int:
    return max(peer.round for peer in (own, *others)) + 1


def _is_initial_member(proposal: BootstrapProposal, machine: MemberMetadata) -> bool:
    return InitialMember(machine.name, machine.peer_url) in proposal.members


def _join_names(names: Sequence[str]) -> str:
    return ", ".join(names)


def _has_or_have(names: Sequence[str]) -> str:
    return "has" if len(names) == 1 else "have"
