"""Reads the steps of a workflow's run from the server, with those of nested workflows."""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from decube.cli.resources import Object
from decube.cli.terminal.table import escape_controls
from decube.client.rest import RestClient
from decube.client.routes import RUNS
from decube.kit.errors import Exhausted, NotFound, NotLeader, Unavailable

_LABEL_LENGTH_MAX: Final = 40
_POLL_S_MIN: Final = 0.1
_POLL_S_MAX: Final = 1.0


class StepEntry(NamedTuple):
    """A step of the run `run_id`. In a nested workflow, its `path` is like `outer/inner`."""

    path: str
    run_id: str
    step: Object


class Workflow(NamedTuple):
    """A run and its steps, as the API returns them. A step that is a workflow also has `steps`.

    In a loop, each of its runs has them instead.
    """

    run: Object
    steps: list[Object]

    def entries(self) -> list[StepEntry]:
        """Return all steps, each followed by its nested ones."""
        return list(_walk(self.run["id"], self.steps, ""))

    def find(self, path: str) -> StepEntry:
        """Return the step with a path. Raises `NotFound`."""
        entries = {entry.path: entry for entry in self.entries()}
        if path not in entries:
            raise NotFound(
                f'run {self.run["id"]} has no step "{path}"',
                field="step",
                hint=f"its steps are {', '.join(entries)}",
            )
        return entries[path]


def _walk(run_id: str, steps: Sequence[Object], prefix: str) -> Iterator[StepEntry]:
    for step in steps:
        path = prefix + step["name"]
        yield StepEntry(path, run_id, step)
        if "steps" in step:
            yield from _walk(step["runs"][0]["id"], step["steps"], f"{path}/")
        for run in step["runs"]:
            yield from _walk(run["id"], run.get("steps", ()), f"{path}/{run_label(step, run)}/")


def has_several_runs(step: Object) -> bool:
    """Return whether a step is a fan-out or a loop."""
    return bool(step["is_fan_out"] or step.get("is_loop"))


def run_label(step: Object, run: Object) -> str:
    """Return the machine or the item of a step's run, short and safe for a terminal."""
    label = escape_controls(run["item"] if step.get("is_loop") else run["executor"])
    if len(label) <= _LABEL_LENGTH_MAX or not step.get("is_loop"):
        return label
    return f"{label[:_LABEL_LENGTH_MAX]}...#{step['runs'].index(run)}"


def read_workflow(client: RestClient, run_id: str) -> Workflow:
    """Read a run and its steps; a run of another job has none. Raises `DecubeError`."""
    response = client.call("GET", f"{RUNS}/{run_id}/steps")
    for step in response["steps"]:
        for run in step["runs"] if step["kind"] == "workflow" else ():
            if run["id"]:
                # The history can drop a step's run before the workflow's.
                with suppress(NotFound):
                    nested = read_workflow(client, run["id"]).steps
                    (run if step.get("is_loop") else step)["steps"] = nested
    return Workflow(response["run"], response["steps"])


def poll_workflow(
    client: RestClient, run_id: str, notify: Callable[[str], None]
) -> Iterator[Workflow]:
    """Yield an existing run again and again, the last time when it has finished.

    It is read less often while nothing changes. An outage of the server is reported once.
    """
    previous, interval_s, is_reported = None, _POLL_S_MIN, False
    while True:
        interval_s = min(2 * interval_s, _POLL_S_MAX)
        try:
            workflow = read_workflow(client, run_id)
        except (Unavailable, NotLeader, Exhausted) as error:
            if not is_reported:
                notify(f"{error.message}; trying again")
            is_reported = True
        else:
            yield workflow
            if workflow.run["finished_at"]:
                return
            if workflow != previous:
                interval_s = _POLL_S_MIN
            previous, is_reported = workflow, False
        threading.Event().wait(interval_s)
