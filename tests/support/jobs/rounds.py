"""Rounds of short jobs while servers and executors are killed and paused at random.

Each job appends its attempt to a file when it begins and when it ends. The order of these lines
shows whether an attempt still ran when the next one had started.
"""

from __future__ import annotations

import time
from collections import Counter
from typing import TYPE_CHECKING, Any, Final

from tests.support.jobs.faults import Faults
from tests.support.waiting import WAIT_S_MAX

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path
    from random import Random  # noqa: TID251 - with a seed

    from tests.support.jobs.fleet import Fleet

JOBS: Final = 100
RUNNING_MAX: Final = 60
FINAL: Final = frozenset({"SUCCEEDED", "FAILED", "CANCELLED", "TIMED_OUT", "LOST"})
_FAULTS_MAX: Final = 6
_POLL_S: Final = 0.25
_SCRIPT: Final = (
    'echo "$DECUBE_ATTEMPT begin" >> $file; sleep $seconds; echo "$DECUBE_ATTEMPT end" >> $file'
)
_JOB: Final = {
    "name": "append",
    "command": ["sh", "-c", _SCRIPT],
    "env_vars": {"args": [{"name": "file"}, {"name": "seconds"}]},
    "max_running": RUNNING_MAX,
    "retries": {"lost_max": 0, "delay_seconds_max": 1},
}


class Rounds:
    """Runs rounds on a fleet, in which `random` selects the faults."""

    def __init__(self, fleet: Fleet, directory: Path, random: Random) -> None:
        self._fleet = fleet
        self._directory = directory
        self._random = random
        self.taken_max = 0
        fleet.request("POST", "jobs", _JOB)

    def run(self, number: int) -> None:
        """Run a round and check its result."""
        file = self._directory / f"round-{number}"
        file.touch()
        faults = Faults(self._fleet, self._random)
        batch = [self._request(file, number, index) for index in range(JOBS)]
        ids = self._fleet.request("POST", "runs/batch", {"runs": batch})["ids"]
        try:
            runs = self._wait(ids, faults)
            assert self._fleet.taken_slots() == 0
            check(runs, file.read_text().splitlines())
        except AssertionError as error:
            error.add_note("\n".join((f"round {number}", *faults.log)))
            raise

    def _request(self, file: Path, number: int, index: int) -> dict[str, Any]:
        seconds = self._random.choice(("0", "0", "0.1", "0.5", "2"))
        return {
            "job": "append",
            "arguments": {"file": str(file), "seconds": seconds},
            "idempotency_key": f"{number} {index}",
        }

    def _wait(self, ids: Sequence[str], faults: Faults) -> list[dict[str, Any]]:
        """Cause faults until all runs have ended, and return the runs."""
        left = self._random.randint(1, _FAULTS_MAX)
        deadline = time.monotonic() + 2 * WAIT_S_MAX
        while True:
            faults.end()
            if left and self._random.random() < 0.5:
                left -= 1
                faults.begin()
            listed = self._fleet.request("GET", f"runs?job=append&limit={JOBS}")["runs"]
            assert sorted(run["id"] for run in listed) == sorted(ids)
            taken = self._fleet.taken_slots()
            assert taken <= RUNNING_MAX, f"{taken} ran at once"
            self.taken_max = max(self.taken_max, taken)
            unfinished = [run for run in listed if run["state"] not in FINAL]
            if not unfinished:
                faults.end(all_now=True)
                return listed
            assert time.monotonic() < deadline, f"{len(unfinished)} left, such as {unfinished[0]}"
            time.sleep(_POLL_S)  # noqa: TID251 - polls other processes


def check(runs: Sequence[dict[str, Any]], lines: Sequence[str]) -> None:
    """Check the runs of a round against what their jobs wrote."""
    written: dict[str, list[tuple[int, str]]] = {run["id"]: [] for run in runs}
    for line in lines:
        attempt, event = line.split()
        run_id, number = attempt.split(".")
        written[run_id].append((int(number), event))
    for run in runs:
        events, last = written[run["id"]], run["attempt"]
        details = f"{run} wrote {events}"
        assert run["state"] == "SUCCEEDED", details
        assert events[-2:] == [(last, "begin"), (last, "end")], details
        assert max(Counter(events).values()) == 1, f"an attempt started twice: {details}"
        assert events == sorted(events), f"two attempts ran at once: {details}"
        assert [attempt["number"] for attempt in run["attempts"]] == list(range(1, last)), details
