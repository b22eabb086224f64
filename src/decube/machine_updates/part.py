"""Adds machine plans to a server. Their code is loaded only once an updater or a command asks."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Final

from decube.access.permissions import Permission
from decube.access.users import ANONYMOUS
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kit.presence import path_exists
from decube.kube.version import parse_decube_agent_version
from decube.model.recovery import decode_object, key_suffix
from decube.model.reserved_keys import MACHINE_PLAN_KEY, RELEASES_FOLDER
from decube.serving.operation_source import Cancellation, OperationSource
from decube.serving.part import ClusterRoutes, Part, Task
from decube.serving.problem_source import ProblemSource
from decube.store.pages import has_rows, read_all
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from pathlib import Path

    from decube.archives.location.distributed import Peers
    from decube.machine_updates.service import MachinePlans
    from decube.machine_updates.types import Machine
    from decube.model.operations import OperationStatus
    from decube.model.problems import Problem
    from decube.model.servers import ServerInfo
    from decube.store.protocol import Store

_NODES: Final = b"/decube/kubernetes/core/nodes/"
_EXECUTORS: Final = b"/decube/executors/"
_CLEANUP_S: Final = 60.0
_UNREPORTED_VERSION: Final = "0.1.0"
"""That of the agents and executors that report none."""


@dataclass(frozen=True, kw_only=True)
class MachinePlansNeeds:
    """What machine plans need of their server."""

    store: Store
    data_directory: Path
    peers: Peers
    running_servers: Callable[[], Sequence[ServerInfo]]
    find_news: Callable[[], Awaitable[str]]


class MachinePlansPart(Part):
    """The plans' routes, the removal of their files, and their problem."""

    def __init__(self, needs: MachinePlansNeeds) -> None:
        self._needs = needs
        self._store = needs.store
        self._data_directory = needs.data_directory
        self._clock = SystemClock()

    @cached_property
    def service(self) -> MachinePlans:
        """The service, which is created on first use."""
        from decube.machine_updates import files, service  # noqa: PLC0415 - only with updaters

        chunks = files.ReleaseChunks(self._data_directory, self._needs.peers)
        return service.MachinePlans(
            self._store, chunks, self._list_machines, self._clock, find_news=self._needs.find_news
        )

    def cluster_routes(self) -> Sequence[ClusterRoutes]:
        """Return the routes of commands and updaters."""
        return (ClusterRoutes(("machine-plan",), self._load_routes),)

    def _load_routes(self) -> object:
        from decube.machine_updates import rest  # noqa: PLC0415 - only with updaters

        return rest.MachinePlanRoutes(lambda: self.service)

    def background_tasks(self) -> Sequence[Task]:
        """Return the task that deletes the releases of ended plans."""
        return (Task("machine-plans", self._remove_files),)

    def problem_sources(self) -> Sequence[ProblemSource]:
        """Return the source `machine-plans`."""
        source = ProblemSource(
            name="machine-plans",
            find=self._find_problems,
            permission=Permission("get", "machineplans"),
            admits=lambda user: user.name != ANONYMOUS.name,
            interval_s=5.0,
        )
        return (source,)

    def operation_sources(self) -> Sequence[OperationSource]:
        """Return the current or latest plan."""
        source = OperationSource(
            kinds=("upgrade", "rollback", "reboot"),
            find=lambda _namespace, _id: self.service.statuses(),
            permission=Permission("get", "machineplans"),
            cancellation=Cancellation(Permission("create", "machineplans"), self._cancel),
        )
        return (source,)

    async def _cancel(self, status: OperationStatus, user: str) -> None:
        from decube.machine_updates.types import PlanChange  # noqa: PLC0415 - only with updaters

        await self.service.change("cancel", PlanChange(id=status.id), user)

    async def remove_machine(self, name: str) -> None:
        """Take a retired machine out of an unfinished plan. Raises `DecubeError`."""
        if await has_rows(self._store, KeyRange(MACHINE_PLAN_KEY), serializable=False):
            await self.service.remove_machine(name)

    async def find_running_action(self) -> str:
        """Return what the machines are doing, such as `reboot`, or "". Raises `DecubeError`."""
        has_plan = await has_rows(self._store, KeyRange(MACHINE_PLAN_KEY), serializable=False)
        plan = await self.service.find_running() if has_plan else None
        return plan.work.action if plan else ""

    async def _remove_files(self) -> None:
        while True:
            await self._clock.sleep(_CLEANUP_S)
            if path_exists(self._data_directory / RELEASES_FOLDER):
                with suppress(DecubeError):  # The store's failure has its own reports.
                    await self.service.remove_unneeded_files()

    async def _find_problems(self) -> list[Problem]:
        try:
            has_plan = await has_rows(self._store, KeyRange(MACHINE_PLAN_KEY), serializable=True)
        except DecubeError:
            return []  # As above.
        return await self.service.find_problems() if has_plan else []

    async def _list_machines(self) -> list[Machine]:
        """Return the running servers, the nodes and the connected executors, by their names."""
        from decube.machine_updates.types import Machine  # noqa: PLC0415 - only with updaters

        versions, nodes = dict[str, str](), set[str]()
        async for row in read_all(self._store, KeyRange.prefix(_EXECUTORS)):
            version = decode_object(row.value).get("spec", {}).get("version")
            versions[key_suffix(row.key, _EXECUTORS)] = version or _UNREPORTED_VERSION
        async for row in read_all(self._store, KeyRange.prefix(_NODES)):
            info = decode_object(row.value).get("status", {}).get("nodeInfo", {})
            if (version := parse_decube_agent_version(info.get("kubeletVersion", ""))) is not None:
                nodes.add(name := key_suffix(row.key, _NODES))
                versions[name] = version or _UNREPORTED_VERSION
        servers = {server.name for server in self._needs.running_servers()}
        return [
            Machine(
                name=name,
                is_server=name in servers,
                is_node=name in nodes,
                version=versions.get(name, ""),
            )
            for name in sorted({*servers, *versions})
        ]
