"""Makes the rows agree with the location: on new machines, or after a restore of the store."""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from decube.backups.server.manifest import read_manifest
from decube.backups.types import LABEL, Backup
from decube.kit.errors import DecubeError, NotFound

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.backups.server.context import BackupContext

INCOMPLETE: Final = "the location has not been read completely: try again"
_TIME_S_MAX: Final = 20.0
_FRESH_S: Final = 30.0


class Catalogue:
    """Any server may refresh the rows: it only reads the location.

    The backups that only the holders in `given_up` have become `Missing`.
    """

    def __init__(self, context: BackupContext, given_up: Collection[str] = ()) -> None:
        self._context, self._given_up = context, given_up
        self._lock = asyncio.Lock()
        self._fresh_until_s: dict[str, float] = {}
        self._servers: list[str] = []
        self._superseded: set[str] = set()
        """The manifests of repeated attempts, whose backup has another one."""

    async def refresh(
        self, namespace: str = "", *, time_s_max: float | None = _TIME_S_MAX
    ) -> list[str]:
        """Refresh a namespace or all, for a limited time. Return why backups may lack a row."""
        warnings: list[str] = []
        try:
            async with asyncio.timeout(time_s_max), self._lock:
                if self._servers != (servers := self._holders()):
                    self._servers, self._fresh_until_s = servers, {}
                for name in [namespace] if namespace else await self._namespaces(warnings):
                    now_s, count = self._context.clock.monotonic_s(), len(warnings)
                    if now_s >= self._fresh_until_s.get(name, 0):
                        is_used = await self._refresh(name, warnings)
                        if is_used and len(warnings) == count:
                            self._fresh_until_s[name] = now_s + _FRESH_S
        except TimeoutError:
            warnings.append(INCOMPLETE)
        return list(dict.fromkeys(warnings))

    def _holders(self) -> list[str]:
        return [holder for holder in self._context.servers() if holder not in self._given_up]

    async def _namespaces(self, warnings: list[str]) -> list[str]:
        context = self._context
        names = {backup.namespace for backup in await context.records.backups()}
        for server in self._holders():
            try:
                names.update(await context.namespaces(server))
            except DecubeError as error:
                warnings.append(error.message)
        return sorted(name for name in names if re.fullmatch(LABEL, name))

    async def _refresh(self, namespace: str, warnings: list[str]) -> bool:
        """Return whether the namespace has backups."""
        context, servers = self._context, dict[str, str]()
        # Before the listing, so that each finished row has its manifest in it.
        backups = await context.records.backups(namespace)
        is_complete = True
        for server in reversed(self._holders()):
            try:
                listed = await context.manifests(namespace, server)
            except DecubeError as error:
                warnings.append(error.message)
                is_complete = False
            else:
                servers |= dict.fromkeys(listed, server)
        for backup in backups:
            holder = servers.pop(backup.manifest, None)
            is_finished = backup.is_restorable or backup.phase == "Missing"
            if is_finished and (holder is not None or is_complete):
                await self._locate(backup, holder)
        for snapshot in servers.keys() - self._superseded:
            try:
                await self._import(namespace, snapshot, servers[snapshot])
            except DecubeError as error:
                warnings.append(error.message)
        return bool(backups or servers)

    async def _locate(self, backup: Backup, server: str | None) -> None:
        changes: dict[str, object] = {"phase": "Missing"}
        if server is not None:
            phase = "Partial" if backup.errors else "Succeeded"
            changes = {"phase": phase, **self._context.fields_of(server)}
        if replace(backup, **changes) != backup:
            with suppress(NotFound):
                await self._context.records.update(
                    backup, lambda current: current.phase == backup.phase, **changes
                )

    async def _import(self, namespace: str, snapshot: str, server: str) -> None:
        context = self._context
        repository = context.repository(namespace, "objects", server)
        backup = (await read_manifest(context, repository, snapshot)).backup
        backup = replace(
            backup, namespace=namespace, manifest=snapshot, **context.fields_of(server)
        )
        if await context.records.create(backup):
            with suppress(NotFound):  # An earlier cluster's secret may not be supplied for long.
                volumes = context.repository(namespace, "volumes", server)
                await volumes.unlock(context.secrets(), context.clock.now(), creates=False)
            return
        fields = msgspec.structs.asdict(backup)
        del fields["updated_at"]
        try:
            # The leader was killed between the manifest and the row.
            await context.records.update(backup, lambda row: row.phase == "Failed", **fields)
        except NotFound:
            current = await context.records.get(namespace, backup.id)
            if isinstance(current, Backup) and current.manifest not in ("", snapshot):
                self._superseded.add(snapshot)
