"""Looks into repositories with restic, before anything is deleted from their copies."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.backups.copies.repositories import list_manifests
from decube.kit.clock import SystemClock

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.backups.copies.holder import Files
    from decube.offsite_copies.needs import CopiesNeeds

_HOUR_S: Final = 3600
_HOURS_OF_A_WEEK: Final = 168


class ResticInspector:
    """The `Inspector` of a server."""

    def __init__(self, needs: CopiesNeeds) -> None:
        self._needs = needs

    async def check(self, files: Files, folder: str) -> None:
        """Raise unless a repository has all that its snapshots need."""
        await self._run_restic(files, folder, "check")

    async def are_needed(self, files: Files, folder: str, keys: Collection[str]) -> bool:
        """Return whether a backup has the tag of one of these snapshots, or lacks its row."""
        namespace = folder.split("/")[1]
        backups = await self._needs.backups().context.records.backups(namespace)
        if await list_manifests(files, namespace) - {backup.manifest for backup in backups}:
            return True
        ids, names = {backup.id for backup in backups}, {key.rpartition("/")[2] for key in keys}
        listed = msgspec.json.decode(await self._run_restic(files, folder, "snapshots"))
        return any(ids & {*(entry.get("tags") or ())} for entry in listed if entry["id"] in names)

    def is_due(self, sha256: str) -> bool:
        """Give each file one hour of the week. A pass runs at least once in an hour."""
        return (int(sha256, 16) - int(SystemClock().unix_s()) // _HOUR_S) % _HOURS_OF_A_WEEK == 0

    async def _run_restic(self, files: Files, folder: str, command: str) -> bytes:
        from decube.backups.server.repository import Repository  # noqa: PLC0415 - only with backups

        context = self._needs.backups().context
        return await context.restic(Repository(files, None, folder), "read", command)
