"""Adds the copies on other machines to a server. A single machine loads none of their code."""

from __future__ import annotations

from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Final

from decube.access.permissions import Permission
from decube.access.users import ANONYMOUS
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kube.errors import StatusError
from decube.model.reserved_keys import BACKUP_COPIES_KEY
from decube.serving.part import Part, Task
from decube.serving.problem_source import ProblemSource
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.archives.location.distributed import PeerDirectory
    from decube.model.joining import OnlyCopies
    from decube.model.problems import Problem
    from decube.offsite_copies.needs import CopiesNeeds
    from decube.offsite_copies.service import CopyService

_POLL_S: Final = 5.0
_ROW: Final = RangeRequest(range=KeyRange(BACKUP_COPIES_KEY), count_only=True)


class CopiesPart(Part):
    """The task that makes copies, and the problems of data that has none."""

    def __init__(self, needs: CopiesNeeds) -> None:
        self._needs = needs
        self._is_used = False

    @cached_property
    def service(self) -> CopyService:
        """The service, which is created on first use."""
        from decube.offsite_copies import service  # noqa: PLC0415 - only with several machines

        self._is_used = True
        return service.CopyService(self._needs)

    def directories(self) -> Sequence[PeerDirectory]:
        """Return the copies on the nodes that are ready."""
        return self.service.directories if self._is_used else ()

    def background_tasks(self) -> Sequence[Task]:
        """Return the task that finds the copies, and makes them while this server leads."""
        return (Task("backup-copies", self._run),)

    def problem_sources(self) -> Sequence[ProblemSource]:
        """Return the source `copies`."""
        source = ProblemSource(
            name="copies",
            find=self.find_problems,
            permission=Permission("list", "backups"),
            admits=lambda user: user.name != ANONYMOUS.name,
            interval_s=_POLL_S,
            is_namespaced=True,
            needs_roles=True,
        )
        return (source,)

    async def find_problems(self) -> list[Problem]:
        """Return the data that has no copy off its machine."""
        if not self._needs.node.has_default_backups():
            return []
        from decube.offsite_copies import problems  # noqa: PLC0415 - only if somebody asks

        return await problems.find_problems(self._needs)

    async def find_news(self) -> str:
        """Return what an upgrade has turned on, or "". Raises `DecubeError`."""
        from decube.offsite_copies import problems  # noqa: PLC0415 - rare

        found = await problems.find_new_default(self._needs)
        return "".join(f"{problem.message}; {problem.next_step}" for problem in found)

    async def find_only_copies(self, machine: str) -> OnlyCopies:
        """Return the backups and images that only a machine has. Raises `DecubeError`."""
        from decube.offsite_copies import retirement  # noqa: PLC0415 - rare

        return await retirement.find_only_copies(self.service, machine)

    async def save_only_copies(self, machine: str) -> None:
        """Copy what a machine has to others. Raises `Conflict` if something would be lost."""
        from decube.offsite_copies import retirement  # noqa: PLC0415 - rare

        await retirement.save_only_copies(self.service, machine)

    async def close(self) -> None:
        """Close the links to agents."""
        if self._is_used:
            self.service.close()

    async def _run(self) -> None:
        await self._needs.control_plane.wait_until_ready()
        while not self._is_used and not await self._has_work():
            await SystemClock().sleep(_POLL_S)
        await self.service.run()

    async def _has_work(self) -> bool:
        if self._needs.node.has_default_backups() and self._needs.has_other_machines():
            return True
        with suppress(DecubeError, StatusError):  # The store's failure has its own reports.
            return (await self._needs.store.range(_ROW)).count > 0
        return False
