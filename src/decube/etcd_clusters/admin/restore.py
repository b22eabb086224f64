"""`decube cluster restore`: checks which data a restore would destroy, and issues the order."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.etcd_clusters.bootstrap.absent_data import with_absent_data
from decube.etcd_clusters.bootstrap.restore_orders import RestoreOrders, replaced_clusters
from decube.etcd_clusters.overview import fetch_overview
from decube.etcd_clusters.peers.metadata import MemberMetadata, RestoreOrder
from decube.etcd_clusters.types import ChangePlan, RestoreRequest
from decube.kit.errors import Conflict, Invalid, NotFound
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.etcd_clusters.backups.manifest import Backup
    from decube.etcd_clusters.backups.service import BackupService
    from decube.etcd_clusters.bootstrap.backup_restorer import BackupRestorer
    from decube.etcd_clusters.machine.context import ManagerContext


class RestoreCommand:
    """Handles a request to restore the etcd cluster from a backup, starting on this machine."""

    def __init__(
        self,
        context: ManagerContext,
        backups: BackupService,
        restorer: BackupRestorer,
        orders: RestoreOrders,
    ) -> None:
        self._context = context
        self._backups = backups
        self._restorer = restorer
        self._orders = orders

    async def restore(self, request: RestoreRequest) -> ChangePlan:
        """Restore a backup, or start without data. Raises `Conflict` if data would be lost."""
        if request.empty and request.snapshot:
            raise Invalid("give either a snapshot or --empty", field="snapshot")
        machines = self._context.machines
        peers = [machines.metadata, *machines.alive()]
        remembered = self._context.state_file.current.with_data
        absent = with_absent_data(machines.metadata, machines.others(), remembered)
        pending = self._orders.pending()
        if pending is not None and request.snapshot in ("", pending.backup) and not request.empty:
            return self._join_pending_restore(request, pending)
        backup = None if request.empty else await self._select_backup(request.snapshot)
        owners = sorted(peer.name for peer in peers if peer.has_data)
        missing = max(machines.desired_size(0) - len(peers), len(machines.missing()))
        loses = _describe_data_loss(
            [*owners, *sorted(peer.name for peer in absent)], missing, backup
        )
        if loses and backup is not None and not request.snapshot:
            holder = self._machine_with_backup_after(rfc3339(backup.created_at))
            loses += f", although {holder} has a newer backup" if holder else ""
        if loses and not request.replace_data:
            raise Conflict(f"this would {loses}", hint="--replace-data does it, after a question")
        order = await self._build_restore_order(backup, peers, absent)
        # Everything that can fail comes before the first etcd stops.
        if backup is not None:
            await self._restorer.check(backup, repeat=request.dry_run)
        if not request.dry_run:
            if backup is None:
                await self._backups.create_directory()
            else:
                await self._restorer.keep(backup)
            self._orders.issue(order)
        return ChangePlan(
            steps=self._describe_steps(owners, backup), done=not request.dry_run, loses=loses
        )

    def _join_pending_restore(self, request: RestoreRequest, pending: RestoreOrder) -> ChangePlan:
        """Join a restore begun on another machine, moving the local etcd data out of the way."""
        steps = (
            "etcd stops on this machine, and its data is set aside",
            f"it joins the cluster that {pending.machine} bootstraps again",
        )
        loses = f"replace the data of this machine by the restore that {pending.machine} began"
        if not request.replace_data:
            raise Conflict(f"this would {loses}", hint="--replace-data does it, after a question")
        if not request.dry_run:
            self._orders.follow(pending)
        return ChangePlan(steps=steps, done=not request.dry_run, loses=loses)

    async def _select_backup(self, backup_id: str) -> Backup:
        """Return the backup with an id, or without an id the newest. Raises `NotFound`."""
        if backup_id:
            return await self._restorer.find(backup_id)
        newest = await self._backups.newest()
        if newest is None:
            holder = self._machine_with_backup_after("")
            raise NotFound(
                "there is no backup in the location of this machine",
                hint=f"run this on {holder}, which has the newest"
                if holder
                else "--empty starts a cluster without data",
            )
        return newest

    def _machine_with_backup_after(self, timestamp: str) -> str:
        """Name the other machine with the newest backup, if that is after a time; else "".

        Without a shared location, each machine finds only the backups that it has created.
        """
        peers = [machine.metadata for machine in self._context.machines.others()]
        newer = [peer for peer in peers if peer is not None and peer.last_backup > timestamp]
        return max(newer, key=lambda peer: peer.last_backup).name if newer else ""

    async def _build_restore_order(
        self,
        backup: Backup | None,
        peers: Sequence[MemberMetadata],
        absent: Sequence[MemberMetadata],
    ) -> RestoreOrder:
        starting = [peer.name for peer in peers if peer.has_data and not peer.cluster_id]
        others = [name for name in starting if name != self._context.options.member.name]
        if others:
            raise Conflict(f"{', '.join(others)} is starting: try again in a moment")
        replaces = replaced_clusters(peers) | {peer.cluster_id for peer in (*peers, *absent)}
        if backup is not None and backup.cluster_id:
            replaces.add(int(backup.cluster_id, 16))
        given_at = self._context.clock.now()
        statuses = (member.status for member in (await fetch_overview(self._context)).members)
        return RestoreOrder(
            given_at=given_at,
            machine=self._context.options.member.name,
            backup=backup.id if backup is not None else "",
            replaces=tuple(sorted(replaces - {0})),
            revision=max((status.header.revision for status in statuses if status), default=0),
        )

    def _describe_steps(self, owners: Sequence[str], backup: Backup | None) -> tuple[str, ...]:
        own = self._context.options.member.name
        steps = []
        if own in owners:
            steps.append(f"etcd stops on {own}, and its data is set aside")
        if others := [name for name in owners if name != own]:
            names = ", ".join(others)
            steps.append(
                f"the same happens on {names}"
                if self._context.machines.are_trusted
                else f"you run `decube cluster restore --replace-data` on {names} too, because "
                "gossip is not encrypted"
            )
        content = f"with the backup {backup.id}" if backup is not None else "without data"
        return (
            *steps,
            f"{own} bootstraps the cluster again, {content}",
            "the other machines join it",
        )


def _describe_data_loss(owners: Sequence[str], missing: int, backup: Backup | None) -> str:
    """Describe the etcd data that a restore would replace; "" if there is certainly none."""
    state = f"the state of {backup.created_at:%F %T} UTC" if backup is not None else "nothing"
    if owners:
        return f"replace the data on {', '.join(owners)} by {state}"
    if missing > 0:
        absent = "a machine that is" if missing == 1 else f"{missing} machines that are"
        return f"replace the data on {absent} not here, if there is any, by {state}"
    return ""
