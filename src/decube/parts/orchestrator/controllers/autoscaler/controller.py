"""Looks at each HorizontalPodAutoscaler every 15 seconds, and changes the size of its workload.

What was recommended before is only in memory: a new leader starts with the size that it finds, so
it removes no pods in the first stabilization window.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Compacted
from decube.model.selector_text import parse_selector
from decube.parts.orchestrator.controllers.autoscaler.behavior import History
from decube.parts.orchestrator.controllers.autoscaler.decision import (
    Decision,
    Moment,
    Workload,
    decide,
)
from decube.parts.orchestrator.controllers.autoscaler.replica_calculator import Sample
from decube.parts.orchestrator.controllers.runtime.plan import MANAGER
from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
from decube.parts.orchestrator.events import EventRecord, EventRecorder, InvolvedObject
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import HORIZONTAL_POD_AUTOSCALERS, PODS
from decube.parts.orchestrator.model.metadata import key_of, uid_of
from decube.parts.orchestrator.model.pods import is_record
from decube.parts.orchestrator.registry.event_sink import RegistryEventSink
from decube.parts.orchestrator.registry.options import WriteOptions
from decube.parts.orchestrator.registry.scale import scale_of, with_replicas
from decube.reconcile.loop import ReconcileLoop

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.model.selector import Selector
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
    from decube.parts.orchestrator.registry.service import Registry
    from decube.parts.orchestrator.usage.reports import UsageCache
    from decube.reconcile.supervisor import ControllerStatus

_PERIOD_S: Final = 15.0
_WORKERS: Final = 5
_NAME: Final = "horizontal-pod-autoscaler"


class Autoscaling:
    """All running autoscalers."""

    def __init__(
        self,
        resources: Registry,
        feeds: WatchCaches,
        usage: UsageCache,
        clock: Clock,
        status: ControllerStatus | None = None,
    ) -> None:
        self._resources = resources
        self._feeds = feeds
        self._usage = usage
        self._clock = clock
        self._histories: dict[ObjectKey, History] = {}
        self._selectors: dict[ObjectKey, Selector] = {}
        self._events = EventRecorder(RegistryEventSink(resources, clock, _NAME), clock)
        self._controller: ReconcileLoop[ObjectKey] = ReconcileLoop(
            _NAME, self.reconcile, workers=_WORKERS, clock=clock, status=status
        )

    async def run(self) -> None:
        """Run until cancelled."""
        await self._feeds.of(PODS).cache.wait_until_loaded()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow(), name=f"{_NAME}-feed")
            tasks.create_task(self._events.run(), name=f"{_NAME}-events")
            tasks.create_task(self._controller.run(), name=_NAME)

    async def _follow(self) -> None:
        """Look at once at autoscalers that are new or gone."""
        cache = self._feeds.of(HORIZONTAL_POD_AUTOSCALERS).cache
        while True:
            await cache.wait_until_loaded()
            seen = cache.revision
            for present in list(cache.entries()):
                self._controller.add(HORIZONTAL_POD_AUTOSCALERS.parse_key(present.row.key))
            try:
                async for events in cache.watch(seen):
                    for event in events:
                        if event.before is not None and event.after is not None:
                            continue  # its status, or a new spec that can wait
                        entry = event.after if event.before is None else event.before
                        if entry is not None:
                            self._controller.add(
                                HORIZONTAL_POD_AUTOSCALERS.parse_key(entry.row.key)
                            )
            except Compacted:
                continue

    async def reconcile(self, place: ObjectKey) -> float | None:
        """Do what one autoscaler needs now. Returns after how many seconds to look again."""
        world = Snapshot(lambda kind: self._feeds.of(kind).cache, self._clock.now())
        if world.is_unreadable(HORIZONTAL_POD_AUTOSCALERS, *place):
            return _PERIOD_S
        item = world.get(HORIZONTAL_POD_AUTOSCALERS, *place)
        if item is None:
            self._histories.pop(place, None)
            self._selectors.pop(place, None)
            return None
        decision = await self._decide(item, world)
        for reason, message in decision.warnings:
            self._note(item, reason, message, is_warning=True)
        if decision.status != item.get("status"):
            await self._write_status(item, decision)
        return _PERIOD_S

    async def _decide(self, item: Object, world: Snapshot) -> Decision:
        """Return what becomes of an autoscaler, after its workload has its new size."""
        place, moment = key_of(item), Moment(world.now, self._clock.monotonic_s())
        history = self._histories.setdefault(place, History())
        reference = item["spec"]["scaleTargetRef"]
        decision = Decision(item, world.now)
        try:
            kind = self._kind_of(reference)
            target = await self._resources.get(kind, place[0], reference["name"])
        except StatusError as error:
            text = "the HPA controller was unable to get the target's current scale: "
            event = ("FailedGetScale", error.message)
            decision.fail("AbleToScale", "FailedGetScale", f"{text}{error.message}", event)
            return decision
        scale = scale_of(target, kind.custom)
        replicas = scale["spec"]["replicas"]
        if history.is_empty:
            history.recommend(moment.now_s, replicas)
        selector = parse_selector(scale["status"].get("selector", ""), "selector")
        pods = [pod for pod in world.selected(PODS, place[0], selector) if not is_record(pod)]
        problem = self._problem_of(place, selector, pods)
        workload = Workload(replicas, pods, lambda *part: self._samples(pods, *part))
        decision = decide(item, workload, history, moment, problem)
        if decision.recommended is not None:
            history.recommend(moment.now_s, decision.recommended)
        if decision.size is not None:
            await self._resize(item, kind, replicas, decision)
        return decision

    def _kind_of(self, reference: Object) -> ResourceKind:
        """Return the kind of a workload. Raises `StatusError`."""
        group = reference.get("apiVersion", "").rpartition("/")[0]
        kind = self._feeds.catalogue.find_by_kind(group, reference["kind"])
        if kind is None:
            text = f'no matches for kind "{reference["kind"]}" in group "{group}"'
            raise StatusError("NotFound", text)
        if "scale" not in kind.subresources:
            raise StatusError("NotFound", "the server could not find the requested resource")
        return kind

    def _problem_of(
        self, place: ObjectKey, selector: Selector, pods: list[Object]
    ) -> tuple[str, str]:
        """Return the reason and text why the pods cannot be scaled, "" if they can."""
        self._selectors[place] = selector
        if selector.is_everything:
            return "InvalidSelector", "the HPA target's scale is missing a selector"
        labels = [pod["metadata"].get("labels", {}) for pod in pods]
        others = [
            other
            for other, found in self._selectors.items()
            if other != place and other[0] == place[0] and any(map(found.matches, labels))
        ]
        if not others:
            return "", ""
        names = " ".join(f"{{{name} {namespace}}}" for namespace, name in (place, others[0]))
        text = f"pods by selector {selector} are controlled by more than one HPA (e.g. [{names}])"
        return "AmbiguousSelector", text

    def _samples(self, pods: list[Object], resource: str, container: str) -> dict[str, Sample]:
        """Return what pods or one container of each use, by the names of the pods."""
        found = {}
        for pod in pods:
            namespace, name = key_of(pod)
            measured = self._usage.of_pod(pod["spec"].get("nodeName", ""), namespace, name)
            parts = [
                part
                for part in (measured.consumers if measured else ())
                if container in ("", part.name)
            ]
            if measured and parts:
                total = sum(part.milli(resource) for part in parts)
                found[name] = Sample(total, measured.time, measured.window_s)
        return found

    async def _resize(
        self, item: Object, kind: ResourceKind, replicas: int, decision: Decision
    ) -> None:
        """Write the new size of a workload, unless somebody changed it since."""
        size, place = decision.size or 0, key_of(item)

        def change(target: Object) -> Object:
            now = scale_of(target, kind.custom)["spec"]["replicas"]
            return with_replicas(target, size, kind.custom) if now == replicas else target

        where = (place[0], item["spec"]["scaleTargetRef"]["name"])
        try:
            await self._resources.update(kind, where, change, WriteOptions(manager=MANAGER))
        except StatusError as error:
            text = f"New size: {size}; reason: {decision.reason}; error: {error.message}"
            condition = "the HPA controller was unable to update the target scale: "
            event = ("FailedRescale", text)
            decision.fail("AbleToScale", "FailedUpdateScale", f"{condition}{error.message}", event)
            decision.status["desiredReplicas"] = item.get("status", {}).get("desiredReplicas", 0)
            return
        text = f"the HPA controller was able to update the target scale to {size}"
        decision.condition("AbleToScale", "SucceededRescale", text)
        decision.status["lastScaleTime"] = self._resources.timestamp
        self._histories[place].resize(self._clock.monotonic_s(), size - replicas)
        self._note(item, "SuccessfulRescale", f"New size: {size}; reason: {decision.reason}")

    async def _write_status(self, item: Object, decision: Decision) -> None:
        def change(current: Object) -> Object:
            is_same = uid_of(current) == uid_of(item)
            return {**current, "status": decision.status} if is_same else current

        options = WriteOptions(manager=MANAGER, subresource="status")
        try:
            await self._resources.update(HORIZONTAL_POD_AUTOSCALERS, key_of(item), change, options)
        except StatusError as error:
            if error.reason != "NotFound":
                self._note(item, "FailedUpdateStatus", error.message, is_warning=True)

    def _note(self, item: Object, reason: str, text: str, *, is_warning: bool = False) -> None:
        about = InvolvedObject(item["apiVersion"], item["kind"], *key_of(item), uid_of(item))
        kind = "Warning" if is_warning else "Normal"
        self._events.record(EventRecord(about, reason, text, type=kind))  # type: ignore[arg-type]
