"""Follows which copies can be read, and on the leader runs a pass after each change."""

from __future__ import annotations

import asyncio
from itertools import islice
from typing import TYPE_CHECKING, Final

import structlog

from decube.archives.location.directory import DirectoryLocation
from decube.backups.copies import protocol
from decube.backups.copies.copier import CANDIDATES_MAX, Copier, CopierNeeds, Machines
from decube.backups.copies.holder import Holder, RemoteCopy
from decube.backups.copies.records import read_copies
from decube.backups.server.records import BackupRecords
from decube.keyring.snapshots import SnapshotKeys
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kube.errors import StatusError
from decube.kube.kinds import NODES
from decube.kube.nodes import is_node_ready
from decube.offsite_copies.inspector import ResticInspector
from decube.offsite_copies.snapshots import EncryptingSnapshotCopier

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from decube.backups.agent_link import AgentLink
    from decube.backups.copies.holder import Files
    from decube.offsite_copies.needs import CopiesNeeds

_POLL_S: Final = 3.0
_PASS_INTERVAL_S: Final = 1800.0
"""Without a change, a pass still finds what a node has lost."""
_RETRIES: Final = BackoffPolicy(initial_s=10.0, max_s=300.0)
_log = structlog.get_logger("decube.backups")


class CopyService:
    """The copies as one server sees them."""

    def __init__(self, needs: CopiesNeeds) -> None:
        self.needs = needs
        self.directories: Sequence[RemoteCopy] = ()
        self._clock = SystemClock()
        self.records = BackupRecords(needs.store, self._clock)
        self._disk = DirectoryLocation(needs.data_directory)
        self._holders: dict[str, Holder] = {}
        self._snapshots = EncryptingSnapshotCopier(
            SnapshotKeys(needs.keyring), needs.node.settings.snapshot
        )
        self.copier = Copier(
            CopierNeeds(
                store=needs.store,
                clock=self._clock,
                holder=self._holder,
                machines=self.machines,
                snapshots=self._snapshots,
                inspector=ResticInspector(needs),
            )
        )

    async def run(self) -> None:
        """Work until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._follow(), name="backup-copies-follow")
            group.create_task(self._lead(), name="backup-copies-lead")

    def close(self) -> None:
        """Close the links to agents."""
        for holder in self._holders.values():
            holder.close()

    async def machines(self, holders: Collection[str]) -> Machines:
        """Return the machines, among them the nodes `holders`. Raises `DecubeError`."""
        node, control_plane = self.needs.node, self.needs.control_plane
        disks: dict[str, Files] = {node.settings.node.id: self._disk}
        disks |= {peer.name: peer for peer in node.peer_directories()}
        connected = control_plane.agents.nodes
        others = islice((name for name in sorted(connected) if name not in disks), CANDIDATES_MAX)
        ready, gone = [], []
        for name in dict.fromkeys((*sorted(holders), *disks, *others)):
            if (found := await control_plane.listers.get_from_store(NODES, "", name)) is None:
                gone.append(name)
            elif name in connected and is_node_ready(found):
                ready.append(name)
        servers = {*disks, *(node.servers.names if node.servers else ())}
        return Machines(disks, servers, ready, gone)

    async def refresh(self) -> None:
        """Update `directories`. Raises `DecubeError`."""
        copies = (await read_copies(self.needs.store)).copies
        ready = (await self.machines({copy.node for copy in copies})).ready if copies else ()
        self.directories = [
            RemoteCopy(self._holder(copy.node), copy.origin)
            for copy in copies
            if copy.node in ready
        ]

    async def _follow(self) -> None:
        while True:
            try:
                await self.refresh()
            except (DecubeError, StatusError) as error:
                _log.debug("cannot read the list of copies", error=error.message)
            await self._clock.sleep(_POLL_S)

    async def _lead(self) -> None:
        retries, copied, due_s = Backoff(_RETRIES), object(), 0.0
        while True:
            await self._clock.sleep(_POLL_S)
            if not (self.needs.node.leadership.is_leader and self._has_work()):
                copied = object()
                continue
            try:
                state = await self._read_state()
                if state == copied and self._clock.monotonic_s() < due_s:
                    continue
                copied, errors = state, (await self.copier.copy_all()).errors
                await self.refresh()
                await self._refresh_catalogue()
            except (DecubeError, StatusError) as error:
                errors = {"": error.message}
            if errors:
                _log.warning("cannot copy to another machine", error=next(iter(errors.values())))
            else:
                retries.reset()
            delay_s = retries.next_delay_s() if errors else _PASS_INTERVAL_S
            due_s = self._clock.monotonic_s() + delay_s

    async def _refresh_catalogue(self) -> None:
        """Let the rows show what only a copy has, so that it is reported, and expires."""
        if any(copy.manifests for copy in (await read_copies(self.needs.store)).copies):
            from decube.backups.server.catalogue import Catalogue  # noqa: PLC0415 - only with backups

            await Catalogue(self.needs.backups().context).refresh()

    def _has_work(self) -> bool:
        """With a location, only the copies from before it are kept up, until they have expired."""
        node = self.needs.node
        return bool(self.directories) or (node.has_default_backups() and not node.location.url)

    async def _read_state(self) -> object:
        """Return what a pass depends on."""
        backups = await self.records.backups()
        machines = await self.machines({copy.holder.node for copy in self.directories})
        return (
            {(backup.namespace, backup.id) for backup in backups if not backup.is_active},
            await self._snapshots.ids(self._disk),
            {*machines.disks},
            {*machines.ready},
            {*machines.servers},
        )

    def _holder(self, node: str) -> Holder:
        if node not in self._holders:
            self._holders[node] = Holder(node, self._dial, self._clock)
        return self._holders[node]

    async def _dial(self, node: str) -> AgentLink | None:
        return await self.needs.dial(node, protocol.FOLDER)
