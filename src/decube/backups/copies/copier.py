"""Gives the backups and snapshots on each server's disk a copy on another machine.

A pass reads the disks anew, and only adds what is missing, so any server may run one at any time.
A copy stays on its node while that is ready and has room. What only a copy still has, after the
retirement of its server, is copied again.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

import structlog

from decube.backups.copies.holder import Holder, RemoteCopy
from decube.backups.copies.records import (
    ID_LENGTH,
    SNAPSHOTS,
    Copies,
    Copy,
    read_copies,
    update_copies,
)
from decube.backups.copies.repositories import copy_repositories, list_manifests
from decube.backups.repositories import FOLDER
from decube.backups.types import LABEL
from decube.kit.errors import DecubeError, Exhausted

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence

    from decube.backups.copies.holder import Files
    from decube.backups.copies.protocol import Holdings
    from decube.backups.copies.repositories import Inspector
    from decube.kit.clock import Clock
    from decube.store.protocol import Store

CANDIDATES_MAX: Final = 8
_OUTAGE_S_MAX: Final = 180.0
"""A node that reboots keeps its part, instead of another one getting a whole new copy."""
_log = structlog.get_logger("decube.backups")


class SnapshotCopier(Protocol):
    """Copies the snapshots of the store. Its methods raise `DecubeError`."""

    async def ids(self, files: Files) -> set[str]:
        """Return the ids of the complete snapshots in a directory."""
        ...

    async def copy(self, source: Files, target: RemoteCopy) -> None:
        """Add the snapshots that the target lacks, and apply the retention there."""
        ...


class Machines(NamedTuple):
    """The cluster at one moment.

    `disks` are the directories of the running servers, and `servers` names the stopped ones too.
    `ready` has the nodes with copies that are ready, and some others. `gone` have left for good.
    """

    disks: Mapping[str, Files]
    servers: Collection[str]
    ready: Sequence[str]
    gone: Collection[str]


class _Source(NamedTuple):
    """A directory on `machine` with files that the server `origin` has written."""

    machine: str
    origin: str
    files: Files


@dataclass(frozen=True, kw_only=True)
class CopierNeeds:
    """The dependencies of a `Copier`. `machines` gets the nodes that have copies."""

    store: Store
    clock: Clock
    holder: Callable[[str], Holder]
    machines: Callable[[Collection[str]], Awaitable[Machines]]
    snapshots: SnapshotCopier
    inspector: Inspector


class Copier:
    """Runs passes. Its methods raise the `DecubeError` of the store."""

    def __init__(self, needs: CopierNeeds) -> None:
        self._needs = needs
        self._absent_since_s: dict[str, float] = {}

    async def copy_all(self) -> Copies:
        """Bring all copies up to date, and return the row with the errors."""
        known, machines, holdings = await self._survey()
        errors: dict[str, str] = {}
        for name, files in machines.disks.items():
            source = _Source(name, name, files)
            if node := self._awaited_holder(name, known, holdings):
                message = f"node {node}, which has the copies, does not respond"
                errors |= dict.fromkeys(await self._parts_of(files), message)
            else:
                errors |= await self._copy(source, known, holdings, self._needs.inspector)
        ages = {(copy.node, copy.origin): age for age, copy in enumerate(known.copies)}
        left: dict[str, _Source] = {}
        for source in sorted(self._copies_on(holdings), key=lambda s: ages.get(s[:2], len(ages))):
            if source.origin not in machines.servers and len(holdings) > 1:
                left.setdefault(source.origin, source)
        for source in left.values():
            errors |= await self._copy(source, known, holdings, None)
        return await self._record(holdings, machines.gone, errors)

    async def evacuate(self, machine: str) -> list[str]:
        """Copy all that a machine has to the others. Return why some of it is not copied."""
        known, machines, holdings = await self._survey()
        sources = [source for source in self._copies_on(holdings) if source.machine == machine]
        if machine in machines.disks:
            sources.append(_Source(machine, machine, machines.disks[machine]))
        errors: list[str] = []
        for source in sources:
            parts = await self._parts_of(source.files)
            if source.origin != machine and (disk := machines.disks.get(source.origin)):
                parts = [part for part in parts if await self._has_more(source.files, disk, part)]
            errors += (await self._copy(source, known, holdings, None, parts)).values()
        await self._record(holdings, machines.gone, None)
        return list(dict.fromkeys(errors))

    async def _survey(self) -> tuple[Copies, Machines, dict[str, Holdings]]:
        """Return the row, the machines, and what the nodes that respond have."""
        known = await read_copies(self._needs.store)
        machines = await self._needs.machines({copy.node for copy in known.copies})
        holdings = {}
        for node in machines.ready:
            try:
                holdings[node] = await self._needs.holder(node).survey()
            except DecubeError as error:
                _log.debug("a node cannot hold copies", node=node, error=error.message)
        now_s = self._needs.clock.monotonic_s()
        absent = {copy.node for copy in known.copies} - holdings.keys() - set(machines.gone)
        self._absent_since_s = {node: self._absent_since_s.get(node, now_s) for node in absent}
        return known, machines, holdings

    def _awaited_holder(self, origin: str, known: Copies, holdings: Collection[str]) -> str:
        """Return the node with the only copy of a server, if it has just stopped responding."""
        nodes = [copy.node for copy in known.copies if copy.origin == origin != copy.node]
        if any(node in holdings for node in nodes):
            return ""
        limit_s = self._needs.clock.monotonic_s() - _OUTAGE_S_MAX
        return next((n for n in nodes if self._absent_since_s.get(n, limit_s) > limit_s), "")

    def _copies_on(self, holdings: Mapping[str, Holdings]) -> list[_Source]:
        return [
            _Source(node, origin, RemoteCopy(self._needs.holder(node), origin))
            for node, held in holdings.items()
            for origin in held.copies
        ]

    async def _parts_of(self, files: Files) -> list[str]:
        """Return the namespaces with backups in a directory, after `SNAPSHOTS` if it has any."""
        with suppress(DecubeError):  # A server that does not respond is a problem of its own.
            snapshots = [SNAPSHOTS] if await self._needs.snapshots.ids(files) else []
            return [*snapshots, *await _namespaces_of(files)]
        return []

    async def _has_more(self, files: Files, other: Files, part: str) -> bool:
        with suppress(DecubeError):
            if part == SNAPSHOTS:
                return not await self._needs.snapshots.ids(other)
            return bool(await list_manifests(files, part) - await list_manifests(other, part))
        return True

    async def _copy(
        self,
        source: _Source,
        known: Copies,
        holdings: Mapping[str, Holdings],
        inspector: Inspector | None,
        parts: Sequence[str] | None = None,
    ) -> dict[str, str]:
        """Copy to the best node, and what does not fit there to the next. Return the errors."""
        remaining = await self._parts_of(source.files) if parts is None else parts
        errors = dict.fromkeys(remaining, "no other machine has an agent that can hold a copy")
        for node in _rank(source, known, holdings):
            target, too_large = RemoteCopy(self._needs.holder(node), source.origin), []
            for part in remaining:
                try:
                    if part == SNAPSHOTS:
                        await self._needs.snapshots.copy(source.files, target)
                    else:
                        await copy_repositories(source.files, target, part, inspector)
                    del errors[part]
                except DecubeError as error:
                    errors[part] = error.message
                    too_large += [part] if isinstance(error, Exhausted) else []
            remaining = too_large
        return errors

    async def _record(
        self, nodes: Collection[str], gone: Collection[str], errors: dict[str, str] | None
    ) -> Copies:
        """Store what the nodes have now. One that does not respond keeps its entries."""
        found: dict[str, list[Copy]] = {}
        for node in nodes:
            with suppress(DecubeError):
                found[node] = await self._read_copies_on(self._needs.holder(node))

        def change(row: Copies) -> Copies:
            new = {(copy.node, copy.origin): copy for own in found.values() for copy in own}
            old = [
                new.pop((copy.node, copy.origin), None) if copy.node in found else copy
                for copy in row.copies
            ]
            copies = (copy for copy in (*old, *new.values()) if copy and copy.node not in gone)
            return Copies(copies=tuple(copies), errors=row.errors if errors is None else errors)

        return await update_copies(self._needs.store, change)

    async def _read_copies_on(self, holder: Holder) -> list[Copy]:
        holdings, copies = await holder.survey(), []
        for origin in holdings.copies:
            files, manifests = RemoteCopy(holder, origin), set[str]()
            for namespace in await _namespaces_of(files):
                manifests.update(id_[:ID_LENGTH] for id_ in await list_manifests(files, namespace))
            copy = Copy(
                node=holder.node,
                origin=origin,
                directory=f"{holdings.directory}/{origin}",
                manifests=frozenset(manifests),
                snapshots=frozenset(await self._needs.snapshots.ids(files)),
            )
            copies.append(copy)
        return copies


async def _namespaces_of(files: Files) -> list[str]:
    return sorted(name for name in await files.list_folders(FOLDER) if re.fullmatch(LABEL, name))


def _rank(source: _Source, known: Copies, holdings: Mapping[str, Holdings]) -> list[str]:
    """Return the nodes for a copy: those that have one, the oldest first, and then by room."""
    holders = [copy.node for copy in known.copies if copy.origin == source.origin]

    def order(node: str) -> tuple[int, bool, int]:
        age = holders.index(node) if node in holders else len(holders)
        return age, source.origin not in holdings[node].copies, -holdings[node].spare_bytes

    return sorted(holdings.keys() - {source.machine}, key=order)
