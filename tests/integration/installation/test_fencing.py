"""Under random faults, no two writers acknowledge at once, and no more is lost than is reported.

Under overload, no writer is replaced. `TEST_SEED` chooses other faults, and `-s` shows each result.
"""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING

import pytest
from tests.support.effort import tries
from tests.support.failover.faults import injected, plan_faults
from tests.support.failover.writer import running_writer

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.failover.history import Acknowledgement
    from tests.support.failover.writer import Protection, Writer
    from tests.support.installation.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.effort, pytest.mark.timeout(7200)]

SEED = int(os.environ.get("TEST_SEED", "1"))


class LossChecker:
    """Compares the database with the acknowledgements and the reports, after each fault."""

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self._lost: set[Acknowledgement] = set()
        self._reports: set[str] = set()

    def check(self) -> None:
        writer = self._writer
        lost = set(writer.history.lost(*writer.read_database())) - self._lost
        reports = writer.reported_losses_s()
        reported_s = sum(reports[name] for name in reports.keys() - self._reports)
        times_s = [write.received_s for write in lost]
        lost_s = max(times_s, default=0) - min(times_s, default=0)
        print(f"  lost {len(lost)} writes of {lost_s:.1f} s, reported {reported_s} s")  # noqa: T201
        assert lost_s <= reported_s
        assert reported_s or not lost
        self._lost |= lost
        self._reports |= reports.keys()


@pytest.mark.parametrize("protection", ["singleton", "replicated"])
def test_no_two_writers_acknowledge_at_once(
    tmp_path: Path, release: Release, protection: Protection
) -> None:
    with running_writer(tmp_path, release, protection) as writer:
        history, machines = writer.history, writer.wait_until_recovered()
        losses = LossChecker(writer)
        for number, fault in enumerate(plan_faults(SEED, tries(quick=4, slow=30)), 1):
            print(f"{time.strftime('%X')} {number}. {fault} at {machines[fault.machine].name}")  # noqa: T201
            writers, began_s = history.writers(), time.monotonic()
            with injected(fault, machines):
                time.sleep(fault.duration_s)  # noqa: TID251 - the length of the fault
            machines = writer.wait_until_recovered()
            successors = len(history.writers()) - len(writers)
            gap_s = history.longest_gap_s(began_s)
            print(f"  {successors} successors, silent for {gap_s:.1f} s")  # noqa: T201
            history.assert_one_writer_at_a_time()
            if fault.kind == "outage of the servers":
                assert not successors
            if protection == "replicated":
                losses.check()


@pytest.mark.parametrize("protection", ["singleton", "replicated"])
def test_twice_the_cpu_capacity_replaces_no_writer(
    tmp_path: Path, release: Release, protection: Protection
) -> None:
    with running_writer(tmp_path, release, protection) as writer:
        writer.wait_until_recovered()
        history, began_s = writer.history, time.monotonic()
        writers = history.writers()
        writer.overload(2 * (os.cpu_count() or 1))
        time.sleep(tries(quick=120, slow=1800))  # noqa: TID251 - the length of the overload
        history.wait_for_next()
        print(f"silent for {history.longest_gap_s(began_s):.1f} s")  # noqa: T201 - shown with -s
        assert history.writers() == writers
        assert not writer.reported_losses_s()
        reasons = {event["reason"] for event in writer.list_objects("events")}
        assert reasons.isdisjoint({"Fenced", "FailedFence", "SingletonFailover"})
