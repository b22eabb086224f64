"""Adds machine plans to a server. Their code is loaded only once an updater or a command asks."""

from __future__ import annotations

from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Final

from decube.access.permissions import Permission
from decube.access.users import ANONYMOUS
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kube.version import parse_decube_agent_version
from decube.model.recovery import decode_object, key_suffix
from decube.model.reserved_keys import MACHINE_PLAN_KEY, RELEASES_FOLDER
from decube.serving.part import Part, Task
from decube.serving.problem_source import ProblemSource
from decube.store.pages import has_rows, read_all
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.daemon.node_state import NodeState
    from decube.machine_plans.service import MachinePlans
    from decube.machine_plans.types import Machine
    from decube.model.problems import Problem
    from decube.orchestrator.part import KubernetesControlPlanePart
    from decube.store.protocol import Store

_NODES: Final = b"/decube/kubernetes/core/nodes/"
_EXECUTORS: Final = b"/decube/executors/"
_CLEANUP_S: Final = 60.0
_UNREPORTED_VERSION: Final = "0.1.0"
"""That of the agents and executors that report none."""


class MachinePlansPart(Part):
    """The plans' service for the Kubernetes port, the removal of their files, and their problem."""

    def __init__(
        self,
        node: NodeState,
        store: Store,
        data_directory: Path,
        control_plane: KubernetesControlPlanePart,
    ) -> None:
        self._node = node
        self._store = store
        self._data_directory = data_directory
        self._control_plane = control_plane
        self._clock = SystemClock()
        control_plane.serve_machine_plans(lambda: self._service)

    @cached_property
    def _service(self) -> MachinePlans:
        from decube.machine_plans import files, service  # noqa: PLC0415 - only with updaters

        chunks = files.ReleaseChunks(self._data_directory, self._node.peer_directories)
        return service.MachinePlans(self._store, chunks, self._list_machines, self._clock)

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

    async def remove_machine(self, name: str) -> None:
        """Take a retired machine out of an unfinished plan. Raises `DecubeError`."""
        if await has_rows(self._store, KeyRange(MACHINE_PLAN_KEY), serializable=False):
            await self._service.remove_machine(name)

    async def find_running_action(self) -> str:
        """Return what the machines are doing, such as `reboot`, or "". Raises `DecubeError`."""
        has_plan = await has_rows(self._store, KeyRange(MACHINE_PLAN_KEY), serializable=False)
        plan = await self._service.find_running() if has_plan else None
        return plan.work.action if plan else ""

    async def _remove_files(self) -> None:
        while True:
            await self._clock.sleep(_CLEANUP_S)
            if (self._data_directory / RELEASES_FOLDER).exists():
                with suppress(DecubeError):  # The store's failure has its own reports.
                    await self._service.remove_unneeded_files()

    async def _find_problems(self) -> list[Problem]:
        try:
            has_plan = await has_rows(self._store, KeyRange(MACHINE_PLAN_KEY), serializable=True)
        except DecubeError:
            return []  # As above.
        return await self._service.find_problems() if has_plan else []

    async def _list_machines(self) -> list[Machine]:
        """Return the running servers, the nodes and the connected executors, by their names."""
        from decube.machine_plans.types import Machine  # noqa: PLC0415 - only with updaters

        versions, nodes = dict[str, str](), set[str]()
        async for row in read_all(self._store, KeyRange.prefix(_EXECUTORS)):
            version = decode_object(row.value).get("spec", {}).get("version")
            versions[key_suffix(row.key, _EXECUTORS)] = version or _UNREPORTED_VERSION
        async for row in read_all(self._store, KeyRange.prefix(_NODES)):
            info = decode_object(row.value).get("status", {}).get("nodeInfo", {})
            if (version := parse_decube_agent_version(info.get("kubeletVersion", ""))) is not None:
                nodes.add(name := key_suffix(row.key, _NODES))
                versions[name] = version or _UNREPORTED_VERSION
        servers = {server.name for server in self._control_plane.servers.cached_running_servers()}
        return [
            Machine(
                name=name,
                is_server=name in servers,
                is_node=name in nodes,
                version=versions.get(name, ""),
            )
            for name in sorted({*servers, *versions})
        ]
