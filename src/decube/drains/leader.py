"""Gives the steps of a drain to the leader's runner, and stores their progress in its record."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.own_api import connect, connect_as
from decube.drains.steps import NodeDrain
from decube.drains.types import Drain
from decube.kit.errors import DecubeError
from decube.operations.steps import OperationSteps

if TYPE_CHECKING:
    from decube.drains.service import DrainService
    from decube.drains.types import DrainProgress
    from decube.operations.steps import RunningOperation

_READ_AFTER_END: Final = timedelta(minutes=2)


class DrainSteps(OperationSteps[Drain]):
    """Runs each drain as the user who has asked for it."""

    running_max = 300
    """A drain mostly waits, and a plan can reboot this many machines at once."""

    def __init__(self, service: DrainService) -> None:
        self._service = service
        self._clock = service.records.clock

    async def run(self, running: RunningOperation[Drain]) -> Drain:
        """Continue a drain from its stored progress."""
        drain = running.record

        async def save(progress: DrainProgress) -> None:
            await running.save(progress=progress)

        kubeconfig = self._service.kubeconfig
        with (
            connect_as(kubeconfig, drain.user, drain.groups, drain.extra) as api,
            connect(kubeconfig) as own_api,
        ):
            steps = NodeDrain(api, drain.node, drain.request, save, self._clock)
            steps.volumes_api = own_api
            try:
                await steps.run(drain.progress)
            except DecubeError as error:
                return running.record.ended_with(error)
        return running.record.ended_with(None)

    def locks(self, operation: Drain) -> set[str]:  # noqa: ARG002
        """Return nothing: two drains of a node do no harm, and the second may allow more."""
        return set()

    def expires(self, ended: Drain) -> bool:
        """Keep a drain until its client has seen the result, also if many have ended since."""
        return self._clock.now() - ended.updated_at > _READ_AFTER_END
