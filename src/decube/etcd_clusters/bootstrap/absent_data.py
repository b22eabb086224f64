"""Guards against split brain: blocks a bootstrap while an unreachable machine may have data. Pure.

`agreement` sees only live machines. A machine with data can be off, partitioned, or its metadata
still in transit; a cluster bootstrapped then would be a second one.

Gossip forgets the other machines when a manager restarts, so each manager persists which of them
had data. A machine that has never heard of the others counts how many discovered ones are missing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.etcd_clusters.bootstrap.restore_orders import replaced_clusters
from decube.etcd_clusters.etcd_api.client import quorum
from decube.etcd_clusters.peers.metadata import MemberMetadata

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.etcd_clusters.peers.machines import Machine


def with_absent_data(
    own: MemberMetadata, machines: Sequence[Machine], remembered: Sequence[MemberMetadata] = ()
) -> list[MemberMetadata]:
    """Return the last known gossip metadata of the unreachable machines that have etcd data.

    A machine that came back under another address does not count as unreachable.
    """
    present = [
        own,
        *(
            machine.metadata
            for machine in machines
            if machine.metadata and machine.state == "alive"
        ),
    ]
    names = {peer.name for peer in present}
    replaced = replaced_clusters(present)
    last = {peer.name: peer for peer in remembered}
    last |= {
        machine.metadata.name: machine.metadata
        for machine in machines
        if machine.metadata is not None
    }
    return [
        peer
        for peer in last.values()
        if peer.has_data and peer.name not in names and peer.cluster_id not in replaced
    ]


def machines_with_data(
    own: MemberMetadata, machines: Sequence[Machine], remembered: Sequence[MemberMetadata]
) -> tuple[MemberMetadata, ...]:
    """Return the other machines known to have etcd data, to remember across restarts.

    While a cluster runs, its machines know which others belong to it. Machines that gossip no
    longer lists are then forgotten.
    """
    present = [
        machine.metadata for machine in machines if machine.metadata and machine.state == "alive"
    ]
    is_running = any(peer.phase == "running" for peer in present)
    absent = with_absent_data(own, machines, () if is_running else remembered)
    replaced = replaced_clusters((own, *present))
    reachable = [peer for peer in present if peer.has_data and peer.cluster_id not in replaced]
    by_name = {
        peer.name: _metadata_to_persist(peer)
        for peer in (*absent, *reachable)
        if peer.name != own.name
    }
    return tuple(by_name[name] for name in sorted(by_name))


def _metadata_to_persist(metadata: MemberMetadata) -> MemberMetadata:
    return MemberMetadata(
        name=metadata.name,
        peer_url=metadata.peer_url,
        client_url=metadata.client_url,
        size=metadata.size,
        has_data=True,
        cluster_id=metadata.cluster_id,
    )


def bootstrap_blocker(
    own: MemberMetadata,
    machines: Sequence[Machine],
    remembered: Sequence[MemberMetadata],
    missing: Sequence[str] | None,
) -> str:
    """Return why bootstrapping a new cluster is unsafe now, "" if it is safe.

    `missing` has the addresses of the discovered machines that do not respond, and is None until a
    discovery has succeeded or `initialPeers` replace it. If they could form a quorum, they may be
    running the cluster. A cluster of one bootstraps alone.
    """
    silent = [
        machine.address
        for machine in machines
        if machine.metadata is None and machine.state == "alive"
    ]
    if silent:
        return f"the manager at {silent[0]} has not said yet whether it has data"
    if names := sorted(peer.name for peer in with_absent_data(own, machines, remembered)):
        have = "has" if len(names) == 1 else "have"
        return (
            f"{', '.join(names)} {have} data, but {'is' if len(names) == 1 else 'are'} away: if "
            "the data is lost, run `decube cluster restore`"
        )
    if own.size == 1:
        return ""
    if missing is None:
        return (
            "the list of machines is not known yet: wait until discovery works, or until all "
            f"`initialPeers` respond, which must be at least {quorum(own.size)} machines; or run "
            "`decube cluster restore --empty` if this is the first start"
        )
    if len(missing) >= quorum(own.size):
        return (
            f"{len(missing)} machines that discovery lists do not respond, such as "
            f"{' and '.join(missing[:2])}, and could run the cluster: start them, correct the "
            "list, or run `decube cluster restore --empty` if they have no data"
        )
    return ""
