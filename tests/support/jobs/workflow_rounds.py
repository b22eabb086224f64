"""Rounds of the release workflow while servers and executors are killed and paused at random.

A round has three runs at once: one succeeds, one meets a broken machine, and one is cancelled.
"""

from __future__ import annotations

import time
from collections import Counter
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from tests.support.jobs.faults import Faults
from tests.support.jobs.release import LABELS, MACHINES, Sites, traced_release
from tests.support.waiting import WAIT_S_MAX, wait_until

if TYPE_CHECKING:
    from pathlib import Path
    from random import Random  # noqa: TID251 - with a seed

    from tests.support.jobs.fleet import Fleet

_FAULTS_MAX: Final = 4
_FAULT_CHANCE: Final = 0.25
_CANCEL_CHANCE: Final = 0.1
_POLL_S: Final = 0.15


class WorkflowRounds:
    """Runs rounds on a fleet, in which `random` selects the faults. `counts` says what happened."""

    def __init__(self, fleet: Fleet, directory: Path, random: Random) -> None:
        self.counts: Counter[str] = Counter()
        self._fleet = fleet
        self._directory = directory
        self._random = random
        for name, label in LABELS.items():
            fleet.add_executor(random.choice(fleet.servers).rest_address, name, "--label", label)
        job = traced_release(approvers="system:masters")
        job["retries"] = {"lost_max": 0, "delay_seconds_max": 1}
        job["max_running"] = 0
        fleet.request("POST", "jobs", job)

    def run(self, number: int) -> None:
        """Run a round and check its results."""
        wait_until(self._are_all_connected, "all executors are connected")
        faults = Faults(self._fleet, self._random)
        broken = ("", self._random.choice(MACHINES), self._random.choice(("", *MACHINES)))
        runs = {}
        for index, machine in enumerate(broken):
            sites = Sites(self._directory / f"round-{number}-{index}", machine)
            runs[self._queue(sites, f"{number} {index}")] = sites
        try:
            self._wait(dict(runs), faults)
            for run_id, sites in runs.items():
                self._check(run_id, sites)
            listed = self._fleet.request("GET", f"runs?job=release&limit={len(runs)}")["runs"]
            assert {run["id"] for run in listed} == runs.keys()
        except AssertionError as error:
            error.add_note("\n".join((f"round {number}", *faults.log)))
            raise

    def _are_all_connected(self) -> bool:
        return len(self._fleet.request("GET", "executors")["executors"]) == len(LABELS)

    def _queue(self, sites: Sites, key: str) -> str:
        arguments = {**sites.arguments(), "seconds": self._random.choice(("0", "0.2", "0.6"))}
        body = {"job": "release", "arguments": arguments, "idempotency_key": key}
        return str(self._fleet.request("POST", "runs", body)["run"]["id"])

    def _wait(self, unfinished: dict[str, Sites], faults: Faults) -> None:
        """Cause faults, approve, and cancel the last run, until all runs have ended."""
        left = self._random.randint(1, _FAULTS_MAX)
        *_, to_cancel = unfinished
        deadline = time.monotonic() + 3 * WAIT_S_MAX
        while unfinished:
            faults.end()
            if left and self._random.random() < _FAULT_CHANCE:
                left -= 1
                self.counts["faults"] += 1
                faults.begin()
            if to_cancel and self._random.random() < _CANCEL_CHANCE:
                self._fleet.request("POST", f"runs/{to_cancel}/cancel")
                to_cancel = ""
            for run_id, sites in list(unfinished.items()):
                found = self._fleet.request("GET", f"runs/{run_id}/steps")
                assert time.monotonic() < deadline, f"a run does not end: {found}"
                if found["run"]["finished_at"]:
                    del unfinished[run_id]
                elif any(step["state"] == "AWAITING_APPROVAL" for step in found["steps"]):
                    sites.note_approval()
                    # The request is repeated if a server fails, perhaps after executing it.
                    route = f"runs/{run_id}/steps/approve/approve"
                    self._fleet.request("POST", route, {}, tolerated=HTTPStatus.CONFLICT)
            time.sleep(_POLL_S)  # noqa: TID251 - polls other processes
        faults.end(all_now=True)

    def _check(self, run_id: str, sites: Sites) -> None:
        found = self._fleet.request("GET", f"runs/{run_id}/steps")
        run, steps = found["run"], found["steps"]
        assert run["state"] != "CANCELLED" or run["cancelled_by"], run
        sites.check(run, steps)
        self.counts[run["state"]] += 1
        for entry in (entry for step in steps for entry in step["runs"] if entry["id"]):
            child = self._fleet.run(entry["id"])
            assert child["finished_at"], f"a step outlives its workflow: {child}"
            assert (child["state"], child["attempt"]) == (entry["state"], entry["attempt"]), child
            earlier = [attempt["number"] for attempt in child["attempts"]]
            assert set(earlier) >= set(range(1, child["attempt"])), child
            self.counts["repeated attempts"] += max(0, child["attempt"] - 1)
