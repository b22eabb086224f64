"""The metrics of schedules, triggers and notifications, read when they are scraped.

Those of schedules come from their stored status, so every server reports the same values, they
survive restarts, and a schedule is overdue also if no server leads.
"""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple, get_args

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.registry import Collector

from decube.jobs.metrics.queues import gauge
from decube.jobs.schedules.types import SCHEDULES, next_times
from decube.jobs.triggers.types import Result
from decube.objects.cache import Cache
from decube.objects.codec import Codec

if TYPE_CHECKING:
    from collections.abc import Iterator

    from prometheus_client.metrics_core import Metric

    from decube.jobs.notifications.sender import NotificationSender
    from decube.jobs.triggers.receiver import DeliveryReceiver
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

_SCHEDULE_LABELS: Final = ("schedule", "job_name")


class _ScheduleSummary(NamedTuple):
    labels: tuple[str, ...]
    next_s: float | None
    is_failing: bool
    missed: int
    skipped: int


class AutomationMetrics(Collector):
    """Reports what starts runs without a user, and what tells users about their end."""

    def __init__(
        self,
        store: Store,
        unreadable: UnreadableRows,
        receiver: DeliveryReceiver,
        sender: NotificationSender,
    ) -> None:
        self._codec = Codec(SCHEDULES, unreadable)
        self._schedules = Cache(store, SCHEDULES.scope(), view=self._summarize)
        self._receiver = receiver
        self._sender = sender

    async def run(self) -> None:
        """Watch the schedules until cancelled."""
        await self._schedules.run()

    def describe(self) -> Iterator[Metric]:
        """Return nothing: schedules and triggers come and go."""
        return iter(())

    def collect(self) -> Iterator[Metric]:
        """Return the current values."""
        yield from self._collect_schedules()
        deliveries = CounterMetricFamily(
            "decube_trigger_deliveries", "Received webhooks", labels=("trigger", "result")
        )
        counts = self._receiver.counts
        for trigger in sorted({trigger for trigger, _ in counts}):
            for result in (*get_args(Result), "rejected"):
                deliveries.add_metric((trigger, result), counts[trigger, result])
        yield deliveries
        sender, help_text = self._sender, "Notifications that wait; 0 unless this server leads"
        yield GaugeMetricFamily("decube_job_notifications_pending", help_text, value=sender.pending)
        help_text = "Notifications that were given up"
        yield CounterMetricFamily(
            "decube_job_notifications_dropped", help_text, value=sender.dropped
        )

    def _collect_schedules(self) -> Iterator[Metric]:
        schedules = [entry.view for entry in self._schedules.entries()]
        yield gauge(
            "decube_schedule_next_timestamp_seconds",
            "The first time that has not been handled; absent during a pause",
            _SCHEDULE_LABELS,
            {summary.labels: summary.next_s for summary in schedules if summary.next_s is not None},
        )
        yield gauge(
            "decube_schedule_failing",
            "1 if the latest time was missed, and the schedule is not paused",
            _SCHEDULE_LABELS,
            {summary.labels: summary.is_failing for summary in schedules},
        )
        missed = CounterMetricFamily(
            "decube_schedule_missed", "Times that should have had a run", labels=_SCHEDULE_LABELS
        )
        skipped = CounterMetricFamily(
            "decube_schedule_skipped", "Times that `overlap` skipped", labels=_SCHEDULE_LABELS
        )
        for summary in schedules:
            missed.add_metric(summary.labels, summary.missed)
            skipped.add_metric(summary.labels, summary.skipped)
        yield from (missed, skipped)

    def _summarize(self, row: KeyValue) -> _ScheduleSummary:
        schedule = self._codec.decode(row)
        spec, status = schedule.spec, schedule.status
        upcoming = next_times(schedule, datetime.fromisoformat(status.decided_until), 1)
        is_missed = not status.last_run and "" < status.last_missed_time == status.last_time
        return _ScheduleSummary(
            labels=(schedule.metadata.name, spec.job),
            next_s=upcoming[0].timestamp() if upcoming else None,
            is_failing=is_missed and not spec.is_paused,
            missed=status.missed_count,
            skipped=status.skipped_count,
        )
