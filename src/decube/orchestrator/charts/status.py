"""Writes the status and the finalizer of a HelmChart."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.controllers.runtime.plan import FIELD_MANAGER, EventToRecord
from decube.kube.conditions import with_condition
from decube.kube.errors import ignore_status
from decube.kube.metadata import key_of, uid_of
from decube.model.timestamps import rfc3339
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.controllers.runtime.controller import ControllerContext
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object

FINALIZER: Final = "decube.io/helm-release"
_MESSAGE_LENGTH_MAX: Final = 1000


class ChartWriter:
    """Changes one HelmChart, and never a later one of the same name. Raises `StatusError`."""

    def __init__(self, context: ControllerContext, kind: ResourceKind, chart: Object) -> None:
        self._context = context
        self._kind = kind
        self._chart = chart

    async def set_finalizer(self, *, is_present: bool) -> bool:
        """Add or remove the finalizer. Return False if the chart was deleted in the meantime."""

        def change(chart: Object) -> Object:
            present = chart["metadata"].get("finalizers") or []
            finalizers = [name for name in present if name != FINALIZER] + [FINALIZER] * is_present
            return {**chart, "metadata": {**chart["metadata"], "finalizers": finalizers}}

        is_done = (FINALIZER in (self._chart["metadata"].get("finalizers") or ())) == is_present
        return is_done or await self._update(change, "")

    async def report(self, ready: str, reason: str, message: str, **fields: object) -> None:
        """Set the condition `Ready` and other fields, and record an event unless it is unknown."""
        generation, message = self._chart["metadata"]["generation"], message[:_MESSAGE_LENGTH_MAX]
        condition = {
            "type": "Ready",
            "status": ready,
            "reason": reason,
            "message": message,
            "observedGeneration": generation,
            "lastTransitionTime": rfc3339(self._context.clock.now()),
        }

        def change(chart: Object) -> Object:
            status = chart.get("status", {}) | fields | {"observedGeneration": generation}
            conditions = with_condition(status.get("conditions"), condition)
            return {**chart, "status": {**status, "conditions": conditions}}

        await self._update(change, "status")
        if ready != "Unknown":
            event = EventToRecord(reason, message, is_warning=ready == "False")
            self._context.record_event(self._chart, event)

    async def _update(self, change: Callable[[Object], Object], subresource: str) -> bool:
        uid = uid_of(self._chart)
        with ignore_status("NotFound"):
            written: Object = await self._context.registry.update(
                self._kind,
                key_of(self._chart),
                lambda current: change(current) if uid_of(current) == uid else current,
                WriteOptions(manager=FIELD_MANAGER, subresource=subresource),
            )
            return uid_of(written) == uid
        return False
