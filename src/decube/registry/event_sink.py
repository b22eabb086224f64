"""Stores the Events of controllers and the scheduler, many in one transaction."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from decube.kube.errors import ignore_status
from decube.kube.kinds import EVENTS
from decube.kube.metadata import ObjectKey, name_of
from decube.registry.batches import WriteError, commit_in_batches
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kit.clock import Clock
    from decube.kube.api import Event
    from decube.registry.service import Registry


class RegistryEventSink:
    """Stores a controller's or the scheduler's Events in-process, like client-go's `EventSink`."""

    batch_size_max = 100
    aggregation_s = 3600.0

    def __init__(self, registry: Registry, clock: Clock, component: str) -> None:
        self._registry = registry
        self._component = component
        # As in client-go, names end with hexadecimal nanoseconds. Counting up keeps them unique.
        self._name_suffix = int(clock.unix_s() * 1e9)

    async def create(self, events: Sequence[Event]) -> list[str | WriteError]:
        """Create Events. Return the name of each, or why it was not created."""
        # They tell users that a quota is used up, so they must not depend on it.
        options = WriteOptions(is_validated=True, is_quota_exempt=True, is_best_effort=True)
        writes = [
            await self._registry.prepare_create(EVENTS, event, options)
            for event in map(self._with_generated_name_and_source, events)
        ]
        return [
            outcome if isinstance(outcome, Exception) else name_of(outcome.obj)
            for outcome in await commit_in_batches(self._registry, writes)
        ]

    async def update_count(self, key: ObjectKey, count: int, last_timestamp: str) -> bool:
        """Set `count` and `lastTimestamp` of an Event. Return False if it no longer exists."""

        def with_event_count(event: Event) -> Event:
            return {**event, "count": count, "lastTimestamp": last_timestamp}

        with ignore_status("NotFound"):
            await self._registry.update(
                EVENTS, key, with_event_count, WriteOptions(is_best_effort=True)
            )
            return True
        return False

    def _with_generated_name_and_source(self, event: Event) -> Event:
        """Return an Event with its name, source and default values filled in."""
        self._name_suffix += 1
        name = f"{event['involvedObject']['name']}.{self._name_suffix:x}"
        return {
            **event,
            "metadata": {"name": name, **event["metadata"]},
            "source": {"component": self._component},
            "eventTime": cast("str", None),  # Go writes a zero time as null
            "reportingComponent": self._component,
            "reportingInstance": "",
        }
