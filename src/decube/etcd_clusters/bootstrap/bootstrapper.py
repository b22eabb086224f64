"""Executes the bootstrap protocol: a machine without data bootstraps a cluster, or joins one."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import structlog

from decube.etcd_clusters.bootstrap.absent_data import bootstrap_blocker, machines_with_data
from decube.etcd_clusters.bootstrap.agreement import (
    Accept,
    Bootstrap,
    BootstrapStep,
    Commit,
    Join,
    Propose,
    Rebootstrap,
    Wait,
    next_step,
)
from decube.etcd_clusters.bootstrap.backup_restorer import BackupRestorer, new_token
from decube.etcd_clusters.bootstrap.membership import SPARE, Membership
from decube.etcd_clusters.bootstrap.restore_orders import newer_order, with_old_data
from decube.etcd_clusters.etcd_api.messages import NO_MEMBER
from decube.etcd_clusters.peers.metadata import BootstrapProposal
from decube.etcd_clusters.process.options import InitialCluster
from decube.kit.errors import Conflict, DecubeError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.etcd_clusters.bootstrap.restore_orders import RestoreOrders
    from decube.etcd_clusters.machine.context import ManagerContext
    from decube.etcd_clusters.peers.machines import Machine
    from decube.etcd_clusters.peers.metadata import InitialMember, MemberMetadata

# A cluster of one first waits this long for peers, if discovery is configured.
_PEER_WAIT_S: Final = 5.0
_WAIT_S_MAX: Final = 1.0
_DISCOVERY_FAILS: Final = "discovery fails"
_log = structlog.get_logger("decube.cluster")


class Bootstrapper:
    """Bootstraps or joins an etcd cluster step by step, and saves its progress to disk."""

    def __init__(
        self,
        context: ManagerContext,
        membership: Membership,
        restorer: BackupRestorer,
        orders: RestoreOrders,
    ) -> None:
        self._options = context.options
        self._disk = context.disk
        self._state_file = context.state_file
        self._machines = context.machines
        self._membership = membership
        self._restorer = restorer
        self._orders = orders

    async def find_cluster(self) -> InitialCluster:
        """Bootstrap or join a cluster, and return the initial cluster to start etcd with."""
        self._reset_bootstrap_state()
        if self._options.has_peers and self._options.size == 1:
            await self._machines.wait_for_change(_PEER_WAIT_S)
        while True:
            if self._orders.must_set_data_aside():
                self._orders.mark_data_set_aside()
                self._reset_bootstrap_state()
            self.remember_others()
            try:
                if initial_cluster := await self._execute_step(self._next_bootstrap_step()):
                    return initial_cluster
            except DecubeError as error:
                hint = error.details.get("hint")
                await self._wait_for_peer_change(error.message + (f": {hint}" if hint else ""))

    def _next_bootstrap_step(self) -> BootstrapStep:
        """Return the next bootstrap step. A pending restore from a backup takes precedence."""
        own, others = self._machines.metadata, self._machines.alive()
        step = next_step(
            own, others, has_started_etcd=self._state_file.current.started_with_proposal
        )
        if isinstance(step, Join):
            return step
        if self._state_file.current.order_step != "done":
            return self._obey_restore(own, others)
        if self._options.only_joins:
            return Wait(_reason_of_machines_with_data(self._machines.others()))
        if isinstance(step, Propose | Accept | Commit) and (
            reason := bootstrap_blocker(
                own,
                self._machines.others(),
                self._state_file.current.with_data,
                self._missing_machines(),
            )
        ):
            return Wait(reason)
        return step

    def _missing_machines(self) -> list[str] | None:
        """Return the listed machines that do not respond, None without a list that counts."""
        if self._machines.knows_all_machines:
            return self._machines.missing()
        return [] if self._machines.are_initial_peers_enough else None

    def _obey_restore(self, own: MemberMetadata, others: Sequence[MemberMetadata]) -> BootstrapStep:
        """Bootstrap the etcd cluster for a requested restore, or wait for the machine that does."""
        order = self._orders.to_bootstrap
        if order is None:
            return Wait(f"{self._orders.waits_for} bootstraps the cluster again")
        if rival := newer_order(order, others):
            return Wait(f"{rival.machine} bootstraps the cluster again")
        if old := with_old_data(own, others):
            return Wait(self._orders.old_data_message(old))
        return Rebootstrap(order)

    def remember_others(self) -> None:
        """Save which other machines have etcd data, in case they are unreachable later."""
        with_data = machines_with_data(
            self._machines.metadata, self._machines.others(), self._state_file.current.with_data
        )
        self._state_file.update(with_data=with_data)

    def remember_data(self) -> None:
        """Record on disk that etcd has data, so that this machine does not bootstrap it again."""
        state = self._state_file.current
        if (state.joining != NO_MEMBER or not state.has_started) and self._disk.has_data:
            committed = state.accepted is not None
            self._state_file.update(
                committed=committed,
                started_with_proposal=committed,
                has_started=True,
                joining=NO_MEMBER,
            )
            self._machines.update(committed=committed)

    def _reset_bootstrap_state(self) -> None:
        """Reset the bootstrap state to that of a machine without etcd data."""
        moved = self._disk.set_aside("incomplete")
        if moved is not None:
            _log.warning("an incomplete data directory was set aside", path=str(moved))
        if self._state_file.current.has_started:
            self._state_file.update(
                accepted=None, committed=False, started_with_proposal=False, has_started=False
            )
        state = self._state_file.current
        self._machines.update(
            phase="waiting",
            has_data=False,
            member_id=NO_MEMBER,
            cluster_id=0,
            round=state.round,
            accepted=state.accepted,
            committed=state.committed,
        )

    async def _execute_step(self, step: BootstrapStep) -> InitialCluster | None:
        """Execute one bootstrap step. Return the initial cluster once etcd can start."""
        match step:
            case Propose(round_number, members):
                await self._propose_cluster(round_number, members)
            case Accept(proposal):
                await self._verify_proposal(proposal)
                self._accept_proposal(proposal)
            case Commit(_):
                self._state_file.update(committed=True)
                self._machines.update(committed=True)
            case Bootstrap(proposal):
                return await self._start_as_initial_member(proposal)
            case Rebootstrap(order):
                _log.warning("bootstraps the cluster again", backup=order.backup or "none")
                return await self._restorer.restore_alone(order)
            case Join(urls):
                result = await self._membership.join(urls)
                if isinstance(result, InitialCluster):
                    self._state_file.update(
                        accepted=None, committed=False, started_with_proposal=False
                    )
                    self._machines.update(accepted=None, committed=False)
                    return result
                await self._wait_for_peer_change(result)
            case Wait(reason):
                # A reason can be another machine's, which may have copied it from this one.
                if (problem := self._machines.discovery_problem) and _DISCOVERY_FAILS not in reason:
                    reason = f"{reason}; {_DISCOVERY_FAILS}: {problem}"
                await self._wait_for_peer_change(reason)
        return None

    async def _start_as_initial_member(self, proposal: BootstrapProposal) -> InitialCluster | None:
        """Start as an initial member, unless the others have since replaced this machine."""
        if await self._membership.is_replaced():
            self._state_file.update(accepted=None, committed=False)
            self._machines.update(accepted=None, committed=False)
            return None
        members = {member.name: member.peer_url for member in proposal.members}
        _log.info("bootstraps a cluster", members=", ".join(members))
        if (problem := self._machines.discovery_problem) and not self._machines.knows_all_machines:
            _log.warning("relies on initialPeers alone, because discovery fails", error=problem)
        cluster = InitialCluster(members=members, state="new", token=proposal.token)
        if proposal.source is not None:
            await self._restorer.prepare(proposal.source)
            await self._restorer.restore(cluster, proposal.source)
        self._state_file.update(committed=True, started_with_proposal=True)
        self._machines.update(committed=True)
        return cluster

    async def _propose_cluster(self, round_number: int, members: tuple[InitialMember, ...]) -> None:
        """Propose a new etcd cluster to the other machines, from the newest backup if any."""
        proposal = BootstrapProposal(
            round=round_number,
            proposer=self._options.member.name,
            members=members,
            token=new_token(),
            source=await self._restorer.choose_source(),
        )
        self._accept_proposal(proposal)

    async def _verify_proposal(self, proposal: BootstrapProposal) -> None:
        """Fetch and verify the backup that a proposed cluster starts from. Raises `DecubeError`.

        A proposal without a backup is rejected if this machine knows one, since backup locations
        can differ.
        """
        if proposal.source is not None:
            await self._restorer.prepare(proposal.source)
        elif (own := await self._restorer.choose_source()) is not None:
            raise Conflict(
                f"{proposal.proposer} has no backup, but this machine has {own.backup}: run "
                "`decube cluster restore` here"
            )

    def _accept_proposal(self, proposal: BootstrapProposal) -> None:
        self._state_file.update(round=proposal.round, accepted=proposal, committed=False)
        self._machines.update(
            round=proposal.round, accepted=proposal, committed=False, reason="", phase="waiting"
        )

    async def _wait_for_peer_change(self, reason: str) -> None:
        if reason != self._machines.metadata.reason:
            _log.info("waits", reason=reason)
        phase = "spare" if reason == SPARE else "waiting"
        self._machines.update(phase=phase, reason=reason)
        await self._machines.wait_for_change(_WAIT_S_MAX)


def _reason_of_machines_with_data(machines: Sequence[Machine]) -> str:
    """Return why a machine that only joins finds no running cluster."""
    for machine in sorted(machines, key=lambda machine: machine.state != "alive"):
        if (peer := machine.metadata) is None or not peer.has_data:
            continue
        if machine.state == "alive":
            return peer.reason or f"etcd starts on {peer.name}"
        return f"no server with data responds: {peer.name} restarts, or is down"
    return (
        "no server with data responds: start one, and open the port 7980 for TCP and UDP; if all "
        "data is lost, run `decube cluster restore`"
    )
