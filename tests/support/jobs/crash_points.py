"""Runs a workflow with a loop, and kills servers or executors with SIGKILL at a random point of it.

Every step appends a line to a trace when it starts and when it ends. A point is a number of those
lines and a short delay, so the points fall within steps and between them.

To check more, change `CrashPoints.job` before `publish`, and inspect what `run` returns.
"""

from __future__ import annotations

import json
import time
from collections import Counter
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.waiting import WAIT_S_MAX, wait_until

if TYPE_CHECKING:
    from pathlib import Path
    from random import Random  # noqa: TID251 - with a seed

    from tests.support.jobs.fleet import Fleet
    from tests.support.node import NodeProcess

EXECUTOR_TTL_S: Final = 120
"""Longer than any restart: the steps of a lost executor are started again on purpose."""
ITEMS: Final = ("a", "b", "c", "d", "e", "f")
EXECUTIONS: Final = ("list", *(f"each/{item}" for item in ITEMS), "gather", "clean")
_EXECUTORS: Final = 2
_DELAY_S_MAX: Final = 0.08
_POLL_S: Final = 0.005


def _traced(script: str = ":") -> list[str]:
    note = 'echo "{} $STEP_NAME${{ITEM:+/$ITEM}}" >> "$directory/trace"'
    script = f'echo "$DECUBE_TOKEN" > "$directory/token-$EXECUTION_ID"; {script}'
    return ["sh", "-ec", f"{note.format('start')}; sleep 0.1; {script}; {note.format('end')}"]


def looping_workflow() -> dict[str, Any]:
    """Return a workflow that lists items, loops over them, asks for a value, and cleans up."""
    asked = [{"name": "ticket", "required": True}]
    steps: list[dict[str, Any]] = [
        {
            "name": "list",
            "outputs": ["ITEMS"],
            "command": _traced(f"""echo 'ITEMS={json.dumps(ITEMS)}' >> "$DECUBE_OUTPUTS\""""),
        },
        {
            "name": "each",
            "needs": ["list"],
            "for_each": {"step": "list", "value": "ITEMS", "parallel_max": 2},
            "outputs": ["INDEX"],
            "command": _traced('echo "INDEX=$ITEM_INDEX" >> "$DECUBE_OUTPUTS"'),
        },
        {
            "name": "ask",
            "needs": ["each"],
            "approval": {
                "groups": ["system:masters"],
                "allow_requester": True,
                "parameters": asked,
            },
        },
        {
            "name": "gather",
            "needs": ["ask"],
            "inputs": [{"step": "each", "value": "INDEX"}, {"step": "ask", "value": "ticket"}],
            "command": _traced('echo "$ticket $INDEX" > "$directory/gathered"'),
        },
        {"name": "clean", "when": "always", "command": _traced()},
    ]
    for step in steps:
        if "command" in step:
            # An assignment can die with its executor. By default, that step would end as LOST.
            step["on_lost"] = "retry"
    return {"name": "looping", "env_vars": {"args": [{"name": "directory"}]}, "steps": steps}


class CrashedRun(NamedTuple):
    """A finished run with its steps, the directory that these wrote to, and what was killed."""

    run: dict[str, Any]
    steps: list[dict[str, Any]]
    directory: Path
    crash: str

    def trace(self) -> list[str]:
        """Return the starts and ends of the steps' processes, in their order."""
        return _read_trace(self.directory)

    def tokens(self) -> dict[str, str]:
        """Return the token that each step's run had, by its id; "" without a ServiceAccount."""
        files = self.directory.glob("token-*")
        return {file.name.removeprefix("token-"): file.read_text().strip() for file in files}


class CrashPoints:
    """Runs `job` on a fleet, with one crash in each run. `counts` says what was killed."""

    def __init__(self, fleet: Fleet, directory: Path, random: Random) -> None:
        self.job = looping_workflow()
        self.counts: Counter[str] = Counter()
        self._fleet = fleet
        self._directory = directory
        self._random = random

    def publish(self) -> None:
        """Publish the job, and start the executors."""
        self._fleet.request("POST", "jobs", self.job)
        for number in range(_EXECUTORS):
            server = self._fleet.servers[number % len(self._fleet.servers)]
            self._fleet.add_executor(server.rest_address, f"e{number}")

    def run(self, number: int) -> CrashedRun:
        """Run the workflow once, with a crash before its last step has ended."""
        directory = self._directory / f"run-{number}"
        directory.mkdir()
        directory.chmod(0o777)
        lines = self._random.randrange(2 * len(EXECUTIONS) - 1)
        delay_s = self._random.uniform(0, _DELAY_S_MAX)
        name, victims = self._choose_victims()
        crash = f"{name}, {delay_s:.3f} s after {lines} lines of the trace"
        body = {"job": self.job["name"], "arguments": {"directory": str(directory)}}
        run_id = self._fleet.request("POST", "runs", body)["run"]["id"]
        deadline_s = time.monotonic() + WAIT_S_MAX
        while len(trace := _read_trace(directory)) < lines:
            assert time.monotonic() < deadline_s, f"the run stalls before its crash: {trace}"
            if len(trace) == 2 * (1 + len(ITEMS)):
                self._advance(run_id)
            time.sleep(_POLL_S)  # noqa: TID251 - polls other processes
        time.sleep(delay_s)  # noqa: TID251 - part of the point
        self._crash(victims)
        self.counts[name] += 1
        wait_until(lambda: self._advance(run_id), f"run {run_id} ends after killing {crash}")
        found = self._fleet.request("GET", f"runs/{run_id}/steps")
        return CrashedRun(found["run"], found["steps"], directory, crash)

    def _choose_victims(self) -> tuple[str, list[NodeProcess | ExecutorProcess]]:
        servers, executors = self._fleet.servers, self._fleet.executors
        choices: dict[str, list[NodeProcess | ExecutorProcess]] = {
            "a server": [self._random.choice(servers)],
            "all servers": [*servers],
            "an executor": [self._random.choice(executors)],
            "all executors": [*executors],
            "everything": [*servers, *executors],
        }
        return self._random.choice(list(choices.items()))

    def _crash(self, victims: list[NodeProcess | ExecutorProcess]) -> None:
        for process in victims:
            process.kill()
        for process in victims:
            if isinstance(process, ExecutorProcess):
                self._fleet.start(process)
            else:
                process.start()
        for server in self._fleet.servers:
            server.wait_until_ready()

    def _advance(self, run_id: str) -> bool:
        """Give the approval if it is awaited, and return whether the run has ended."""
        run = self._fleet.run(run_id)
        for step in run["awaiting_approval"]:
            route, body = f"runs/{run_id}/steps/{step}/approve", {"values": {"ticket": "007"}}
            self._fleet.request("POST", route, body, tolerated=HTTPStatus.CONFLICT)
        return bool(run["finished_at"])


def _read_trace(directory: Path) -> list[str]:
    trace = directory / "trace"
    return trace.read_text().splitlines() if trace.exists() else []
