"""Shows the steps of a workflow's run as a tree: once, redrawn on a terminal, or change by change.

STEP      STATE      TIME  DETAILS
build     SUCCEEDED  4s    on builder
deploy    RUNNING    2s    1 of 2 machines succeeded
├─ web-1  SUCCEEDED  1s
└─ web-2  RUNNING    2s
"""

from collections.abc import Sequence
from datetime import datetime
from typing import Final, NamedTuple, TextIO

from decube.cli.jobs.approval_requests import approval_requests
from decube.cli.jobs.workflow import Workflow, has_several_runs, run_label
from decube.cli.resources import Object
from decube.cli.terminal.errors import report
from decube.cli.terminal.live_region import LiveRegion
from decube.cli.terminal.output import can_stdout_encode
from decube.cli.terminal.table import Columns, escape_controls, format_table, print_table, truncate
from decube.kit.durations import Duration
from decube.model.runs import FAILED_RUN_STATES

_COLUMNS: Final = Columns(("STEP", "STATE", "TIME", "DETAILS"), required=2, free_text="DETAILS")
_COLOURS: Final = {
    "SUCCEEDED": "32",
    "RUNNING": "36",
    "AWAITING_APPROVAL": "1;33",
    "WAITING": "2",
    "SKIPPED": "2",
    **dict.fromkeys(FAILED_RUN_STATES, "1;31"),
}
_QUIET_STATES: Final = frozenset({"WAITING", "SUCCEEDED", "SKIPPED"})
"""Rows in these states are the first to be hidden on a terminal that is too low."""


class _Branches(NamedTuple):
    middle: str
    last: str
    trunk: str


class TreeRow(NamedTuple):
    """A step, or its run for one machine or item. `label` is its name, with the branches."""

    path: str
    label: str
    state: str
    time: str
    details: str

    def cells(self) -> tuple[str, ...]:
        """Return the cells of the table."""
        return self.label, self.state, self.time, self.details


def tree_rows(workflow: Workflow, now: datetime) -> list[TreeRow]:
    """Return a row for each step, followed by its machines, items or nested steps."""
    return [row for step in workflow.steps for row in _step_rows(step, now)]


def print_tree(workflow: Workflow) -> None:
    """Print the tree once, and what the run waits for."""
    print_table(_COLUMNS, [row.cells() for row in tree_rows(workflow, _now())])
    for message, hint in _obstacles(workflow):
        report(message, hint)


def _now() -> datetime:
    from decube.kit.clock import SystemClock

    return SystemClock().now()


def _step_rows(step: Object, now: datetime) -> list[TreeRow]:
    name = step["name"]
    subtrees = [_step_rows(nested, now) for nested in step.get("steps", ())]
    if has_several_runs(step):
        subtrees = [_run_rows(run_label(step, run), run, now) for run in step["runs"]]
    root = TreeRow(name, name, _state_of(step), _elapsed(step, now), _describe_step(step))
    return _with_subtrees(root, subtrees)


def _with_subtrees(root: TreeRow, subtrees: Sequence[Sequence[TreeRow]]) -> list[TreeRow]:
    is_unicode = can_stdout_encode("├")
    branches = _Branches("├─ ", "└─ ", "│  ") if is_unicode else _Branches("|- ", "`- ", "|  ")
    rows, name = [root], root.path
    for number, subtree in enumerate(subtrees, start=1):
        is_last = number == len(subtrees)
        first, rest = (branches.last, "   ") if is_last else (branches.middle, branches.trunk)
        rows += [
            row._replace(path=f"{name}/{row.path}", label=(rest if index else first) + row.label)
            for index, row in enumerate(subtree)
        ]
    return rows


def _run_rows(label: str, run: Object, now: datetime) -> list[TreeRow]:
    machine = f"on {run['executor']}" if run.get("item") and run["executor"] else ""
    details = _join(machine, *_run_details(run))
    root = TreeRow(label, label, run["state"], _elapsed(run, now), details)
    return _with_subtrees(root, [_step_rows(nested, now) for nested in run.get("steps", ())])


def _state_of(step: Object) -> str:
    """Return the state of a step, which is PENDING as long as its only run is."""
    is_pending = [run["state"] for run in step["runs"]] == ["PENDING"] and not has_several_runs(
        step
    )
    return "PENDING" if is_pending and step["state"] == "RUNNING" else str(step["state"])


def _elapsed(span: Object, now: datetime) -> str:
    if not span["started_at"] or span["state"] == "SKIPPED":
        return ""
    end = datetime.fromisoformat(span["finished_at"]) if span["finished_at"] else now
    seconds = (end - datetime.fromisoformat(span["started_at"])).total_seconds()
    return Duration.of_seconds(max(0, int(seconds))).short


def _describe_step(step: Object) -> str:
    runs, details = step["runs"], [step["reason"]]
    if step["state"] == "WAITING" and not step["reason"] and step["needs"]:
        when = "" if step["when"] == "success" else f"when: {step['when']}"
        details = [f"after {', '.join(step['needs'])}", when]
    elif step["approval"]:
        details = [_describe_approval(step)]
    elif has_several_runs(step) and runs and not step["reason"]:
        succeeded = sum(run["state"] == "SUCCEEDED" for run in runs)
        units = "machines" if step["is_fan_out"] else "items"
        details = [f"{succeeded} of {len(runs)} {units} succeeded"]
    elif runs and not has_several_runs(step):
        run = {**runs[0], "reason": runs[0]["reason"] or step["reason"]}
        details = [run["executor"] and f"on {run['executor']}", *_run_details(run)]
    if step["allow_failure"] and step["state"] in FAILED_RUN_STATES:
        details.append("allowed to fail")
    return _join(step["reused_from"] and f"reused from {step['reused_from']}", *details)


def _describe_approval(step: Object) -> str:
    approval = step["approval"]
    if approval["decided_by"]:
        verb = "approved" if step["state"] == "SUCCEEDED" else "rejected"
        comment = f": {approval['comment']}" if approval["comment"] else ""
        values = " ".join(map("=".join, approval.get("values", {}).items()))
        return f"{verb} by {approval['decided_by']}{values and f' with {values}'}{comment}"
    if step["state"] != "AWAITING_APPROVAL":
        return str(step["reason"])
    deadline = approval["expires_at"] and f"until {approval['expires_at'].partition('.')[0]}Z"
    return _join(f"by {' or '.join(approval['groups'])}", deadline)


def _run_details(run: Object) -> tuple[str, str]:
    attempt = f"attempt {run['attempt']}" if run["attempt"] > 1 else ""
    return attempt, run["reason"] or (f"exit code {run['exit_code']}" if run["exit_code"] else "")


def _join(*details: str) -> str:
    return ", ".join(filter(None, details))


def _obstacles(workflow: Workflow) -> Sequence[tuple[str, str | None]]:
    """Return what a run waits for, such as approvals or a limit, as messages with hints."""
    run, requests = workflow.run, list(approval_requests(workflow))
    if requests or run["finished_at"] or not run["reason"]:
        return requests
    return [(f"it waits: {escape_controls(run['reason'])}", None)]


def format_live_tree(rows: Sequence[TreeRow], width: int, height: int | None) -> list[str]:
    """Return coloured lines for a terminal. If rows do not fit, active and failed ones stay."""
    hidden = 0
    if height is not None and len(rows) >= height:
        ranked = sorted(rows, key=lambda row: (row.state in _QUIET_STATES, "/" in row.path))
        kept = set(ranked[: max(0, height - 2)])
        hidden, rows = len(rows) - len(kept), [row for row in rows if row in kept]
    header, *body = format_table(_COLUMNS, [row.cells() for row in rows], width)[0]
    lines = [f"\x1b[1m{truncate(header, width)}\x1b[0m"]
    for row, line in zip(rows, body, strict=True):
        text, start = truncate(line, width), len(row.label)
        coloured = f"\x1b[{_COLOURS.get(row.state, '0')}m{row.state}\x1b[0m"
        lines.append(text[:start] + text[start:].replace(row.state, coloured, 1))
    return [*lines, truncate(f"({hidden} more)", width)] if hidden else lines


class StepProgress:
    """Shows how a run proceeds: as a tree that `is_live`, or else as a line for each change."""

    def __init__(self, output: TextIO, *, is_live: bool) -> None:
        self.region = LiveRegion(output)
        self._output = output
        self._is_live = is_live
        self._states: dict[str, tuple[str, str]] = {}
        self._reported: set[str] = set()

    def update(self, workflow: Workflow) -> None:
        """Show the current state of the run."""
        rows = tree_rows(workflow, _now())
        if self._is_live:
            width, height = self.region.size()
            is_final = bool(workflow.run["finished_at"])
            self.region.show(format_live_tree(rows, width, None if is_final else height))
        else:
            self._print_changes(rows)
        for message, hint in _obstacles(workflow):
            if message not in self._reported:
                self._reported.add(message)
                self.notify(message, hint)

    def notify(self, message: str, hint: str | None = None) -> None:
        """Report something above the tree."""
        with self.region.suspended():
            report(message, hint)

    def _print_changes(self, rows: Sequence[TreeRow]) -> None:
        for row in rows:
            shown = (row.state, row.details)
            if row.state in ("WAITING", "ASSIGNED") or self._states.get(row.path) == shown:
                continue
            self._states[row.path] = shown
            details = f" ({escape_controls(row.details)})" if row.details else ""
            with self.region.suspended():
                print(f"{row.path}: {row.state}{details}", file=self._output, flush=True)
