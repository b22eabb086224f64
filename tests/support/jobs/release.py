"""The workflow of `examples/release.yaml`, with commands that leave a trace, and its checks.

Each command appends a line to the file `$trace` when it begins and when it ends, and the test does
before it approves. The order of these lines is independent of what the servers record.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from tests.support.manual.pages import ROOT

from decube.cli.jobs.job_files import read_jobs

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

MACHINES: Final = tuple(f"web-{number}" for number in range(1, 6))
LABELS: Final = {"builder": "role=build", **dict.fromkeys(MACHINES, "role=web")}
OLD_VERSION, NEW_VERSION = "1", "2"
_PARALLEL_MAX: Final = 2
_TRACING: Final = """
note() { echo "$STEP_NAME $DECUBE_ATTEMPT $1" >> "$trace"; }
note begin; sleep "$seconds"; "$@"; code=$?; note end; exit $code
"""


class Event(NamedTuple):
    """A line of the trace."""

    step: str
    run: str
    attempt: int
    kind: str


def traced_release(*, approvers: str = "") -> dict[str, Any]:
    """Return the job. With `approvers`, that group decides, and the requester may too."""
    [(job, _)] = read_jobs(ROOT / "examples" / "release.yaml")
    job["env_vars"]["args"] += [{"name": "trace"}, {"name": "seconds", "default": "0"}]
    for step in job["steps"]:
        if "command" in step:
            step["command"] = ["sh", "-c", _TRACING, "sh", *step["command"]]
        elif approvers:
            step["approval"] |= {"groups": [approvers], "allow_requester": True}
    return job


class Sites:
    """The directories of all machines, which serve the old version, and the trace of one run."""

    def __init__(self, directory: Path, broken: str = "") -> None:
        self.broken = broken
        self._directory = directory
        self._trace = directory / "trace"
        for machine in MACHINES:
            (directory / machine / OLD_VERSION).mkdir(parents=True)
            (directory / machine / OLD_VERSION / "index.txt").write_text(f"shop {OLD_VERSION}\n")
            (directory / machine / "current").symlink_to(OLD_VERSION)
        if broken:
            (directory / broken / "broken").touch()
        self._trace.touch()

    def arguments(self) -> dict[str, str]:
        """Return the arguments of a run that deploys the new version here."""
        return {"version": NEW_VERSION, "sites": str(self._directory), "trace": str(self._trace)}

    def note_approval(self) -> None:
        """Record that the approval is about to be sent."""
        with self._trace.open("a") as trace:
            trace.write("approve .0 end\n")

    def check(self, run: dict[str, Any], steps: Sequence[dict[str, Any]]) -> None:
        """Check a finished run against the trace, and against the version of each machine."""
        lines = self._trace.read_text().splitlines()
        events = []
        for step, attempt, kind in map(str.split, lines):
            run_id, _, number = attempt.partition(".")
            events.append(Event(step, run_id, int(number), kind))
        try:
            check_order(steps, events)
            check_records(steps, events)
            if run["state"] != "CANCELLED":
                self._check_outcome(run, {step["name"]: step for step in steps})
        except AssertionError as error:
            error.add_note("\n".join(map(str, (run, *steps, *lines))))
            raise

    def _check_outcome(self, run: dict[str, Any], steps: dict[str, dict[str, Any]]) -> None:
        deployed = {entry["executor"] for entry in steps["deploy"]["runs"] if entry["id"]}
        has_failed = self.broken in deployed
        assert run["state"] == ("FAILED" if has_failed else "SUCCEEDED")
        assert steps["rollback"]["state"] == ("SUCCEEDED" if has_failed else "SKIPPED")
        assert len(steps["build"]["runs"]) == 1
        for machine in MACHINES:
            version = NEW_VERSION if machine in deployed and not has_failed else OLD_VERSION
            served = (self._directory / machine / "current" / "index.txt").read_text()
            assert served == f"shop {version}\n", machine


def check_order(steps: Sequence[dict[str, Any]], events: Sequence[Event]) -> None:
    """Check that no step began before its needs had ended, and few machines ran at once."""
    ancestors: dict[str, set[str]] = {}
    for step in steps:
        ancestors[step["name"]] = set(step["needs"]).union(
            *map(ancestors.__getitem__, step["needs"])
        )
    ended, active = set(), set()
    last_events = {event.run: index for index, event in enumerate(events)}
    for index, event in enumerate(events):
        late = {later.step for later in events[index:]} & ancestors[event.step]
        assert not late, f"{event} came before the end of {late}"
        assert ancestors[event.step] <= ended, f"{event} came without its needs"
        if event.kind == "end":
            ended.add(event.step)
        if event.step == "deploy":
            active.add(event.run)
            assert len(active) <= _PARALLEL_MAX, f"{active} ran at once"
            if index == last_events[event.run]:
                active.remove(event.run)


def check_records(steps: Sequence[dict[str, Any]], events: Sequence[Event]) -> None:
    """Check that each start of a command is a recorded attempt, and each result is true."""
    commands = [event for event in events if event.run]
    assert max(Counter(commands).values(), default=1) == 1, "an attempt started twice"
    recorded = {(step["name"], entry["id"]): entry for step in steps for entry in step["runs"]}
    unknown = {(event.step, event.run) for event in commands} - recorded.keys()
    assert not unknown, f"{unknown} ran without a record"
    for step in steps:
        assert step["state"] not in ("WAITING", "AWAITING_APPROVAL", "RUNNING"), step["name"]
        machines = [entry["executor"] for entry in step["runs"]]
        assert len(machines) == len(set(machines)), f"{step['name']} repeated on a machine"
    for (_, run_id), entry in recorded.items():
        written = [(event.attempt, event.kind) for event in commands if event.run == run_id]
        assert written == sorted(written), f"two attempts of {run_id} ran at once"
        assert all(number <= entry["attempt"] for number, _ in written), (
            f"{run_id} hides an attempt"
        )
        if entry["state"] in ("SUCCEEDED", "FAILED"):
            assert written[-1:] == [(entry["attempt"], "end")], f"{run_id} has a false result"
