"""Exactly the CronJobs whose times differ are marked, and these keep their times."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest
from tests.support.orchestrator.controllers import snapshot_of

from decube.controllers.cron_job import CronJobController
from decube.orchestrator.migrations.cron_rules import do_cron_rules_differ
from decube.registry.upgrade_marks import DEBIAN_CRON


@pytest.mark.parametrize(
    ("schedule", "zone"),
    [
        ("0 0 */2 * 1", ""),
        ("0 0 1 * */2", ""),
        ("* * */2 feb mon", ""),
        ("30 2 * * *", "Europe/Berlin"),
        ("30 2 31 3 *", "Europe/Berlin"),
        ("30 1 * * 0", "America/New_York"),
        ("@daily", "America/Havana"),
    ],
)
def test_schedules_with_other_times(schedule: str, zone: str) -> None:
    assert do_cron_rules_differ(schedule, zone, 2027)


@pytest.mark.parametrize(
    ("schedule", "zone"),
    [
        ("0 0 * * 1", ""),
        ("0 0 */2 * ?", ""),
        ("0 0 1,15 * 1", ""),
        ("0 0 29 2 *", ""),
        ("5/10 * * * *", "Europe/Berlin"),
        ("30 4 * * *", "Europe/Berlin"),
        ("30 2 * * 1", "Europe/Berlin"),
        ("30 2 * * *", "Asia/Tokyo"),
        ("@daily", ""),
        ("@every 1h", "Europe/Berlin"),
        ("0 0 L * *", ""),
        ("0 0 * * *", "Nowhere/Land"),
    ],
)
def test_schedules_with_the_same_times(schedule: str, zone: str) -> None:
    assert not do_cron_rules_differ(schedule, zone, 2027)


@pytest.mark.parametrize(("annotations", "days"), [({}, 2), ({DEBIAN_CRON: ""}, 4)])
def test_the_mark_selects_the_next_time(annotations: dict[str, str], days: int) -> None:
    now = datetime(2026, 1, 1, tzinfo=UTC)  # The 3rd is odd, and the 5th also a Monday.
    metadata = {"name": "c", "namespace": "default", "uid": "c", "annotations": annotations}
    cron_job: Any = {
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": {**metadata, "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"schedule": "0 0 */2 * 1"},
    }
    plan = CronJobController().plan(cron_job, snapshot_of(now, cron_job))
    assert plan.requeue_after_s == days * 24 * 3600
