"""Keeps the Node of this machine: it registers, renews its lease, and reports its status."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import structlog

from decube.client.kubernetes.node_leases import RENEWAL_S, ensure_lease, lease_of, renew
from decube.client.kubernetes.objects import Resource
from decube.kit.errors import AlreadyExists, DecubeError
from decube.parts.orchestrator.resources.conditions import readiness
from decube.parts.orchestrator.resources.provisioning import OFFERS_LOCAL

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.client.kubernetes.objects import Kubernetes
    from decube.client.kubernetes.sharing import SharedFollower
    from decube.containers.client import ContainerRuntime
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.agent.machine import Machine
    from decube.parts.orchestrator.resources.kinds import Object

_NODES: Final = Resource("v1", "nodes")
_LOOK_S: Final = 0.5
"""The time between looks while the container runtime has a problem, such as no network yet."""
_STATUS_S: Final = 300.0
"""An unchanged status is written again after this time."""
_log = structlog.get_logger("decube.agent")


class Registration:
    """The node in the API."""

    def __init__(
        self,
        api: Kubernetes,
        runtime: ContainerRuntime,
        machine: Machine,
        nodes: SharedFollower,
        clock: Clock,
    ) -> None:
        """`nodes` has the node as others see it."""
        self._api = api
        self._nodes = nodes
        self._runtime = runtime
        self._machine = machine
        self._clock = clock
        self._said: Any = None
        self._said_s = 0.0
        self._lease: Object | None = None
        self._is_well = self._was_well = False
        self._is_known = False

    async def register(self) -> Object:
        """Create the node, or take over the one with this name. Raises `DecubeError`."""
        machine = self._machine
        annotations = {OFFERS_LOCAL: "local"}
        metadata = {"name": machine.name, "labels": machine.labels(), "annotations": annotations}
        status = machine.status(await self._problems(), self._clock.now())
        node = {"metadata": metadata, "spec": {}, "status": status}
        try:
            found: Object = await self._api.call("POST", _NODES.path(), node)
        except AlreadyExists:
            found = await self._write_status(status)
        self._is_known = True
        return found

    def allocatable(self) -> dict[str, str]:
        """Return what pods can have, with the resources that others have added to the Node."""
        seen = self._nodes.objects.get(("", self._machine.name), {})
        return {**seen.get("status", {}).get("allocatable", {}), **self._machine.allocatable()}

    async def run(self, ready: Callable[[], None]) -> None:
        """Renew the lease and report changes until cancelled. Says when pods can come."""
        is_lost = False
        while True:
            try:
                if not self._is_known:
                    await self.register()
                await self._renew()
                await self._report()
                is_lost = False
                if self._is_well and not self._was_well:
                    self._was_well = True
                    ready()
            except DecubeError as error:
                if not is_lost:
                    _log.warning("the server does not hear this node", error=error.message)
                is_lost, self._lease = True, None
            await self._clock.sleep(RENEWAL_S if self._is_well else _LOOK_S)

    async def _renew(self) -> None:
        name, now = self._machine.name, self._clock.now()
        lease = self._lease or await ensure_lease(self._api, lease_of(name, now))
        self._lease = await renew(self._api, lease, now)

    async def _report(self) -> None:
        """Write the status if something but its times has changed, or after five minutes.

        The server may have marked the node as silent since then.
        """
        problems = await self._problems()
        self._is_well = not problems
        status = self._machine.status(problems, self._clock.now())
        said = [
            {name: value for name, value in one.items() if not name.endswith("Time")}
            for one in status["conditions"]
        ]
        now_s = self._clock.monotonic_s()
        seen = self._nodes.objects.get(("", self._machine.name), {})
        is_current = said == self._said and readiness(seen) != "Unknown"
        if not is_current or now_s - self._said_s >= _STATUS_S:
            await self._write_status(status)
            self._said, self._said_s = said, now_s

    async def _problems(self) -> dict[str, str]:
        """Return why no pod can start now."""
        try:
            return await self._runtime.problems()
        except DecubeError as error:
            return {"RuntimeReady": f"the container runtime does not answer: {error.message}"}

    async def _write_status(self, status: Object) -> Object:
        path = _NODES.path(name=self._machine.name, subresource="status")
        found: Object = await self._api.call(
            "PATCH",
            path,
            {"status": status},
            media_type="application/strategic-merge-patch+json",
        )
        return found
