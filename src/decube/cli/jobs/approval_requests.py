"""Describes the approvals that a run awaits: what they are about, and how to give them."""

import shlex
from collections.abc import Iterator
from typing import Final

from decube.cli.jobs.output import describe_constraints
from decube.cli.jobs.workflow import Workflow
from decube.cli.resources import Object
from decube.cli.terminal.table import escape_controls

_OUTPUTS_SHOWN_MAX: Final = 30


def approval_requests(workflow: Workflow) -> Iterator[tuple[str, str]]:
    """Yield a message and a hint for each step that waits for an approval."""
    for path, _, step in workflow.entries():
        if step["state"] != "AWAITING_APPROVAL":
            continue
        approval = step["approval"]
        message = escape_controls(approval["message"])
        words = [workflow.run["id"], path, *(f"{name}=..." for name in _required_names(approval))]
        groups, command = " or ".join(approval["groups"]), f"decube jobs approve {' '.join(words)}"
        lines = (
            *_subject_lines(approval),
            *_question_lines(approval),
            f"a member of {groups} decides: `{command}`, or `reject`",
        )
        yield (
            f"step {path} awaits approval{f': {message}' if message else ''}",
            "\n  ".join(map(escape_controls, lines)),
        )


def _required_names(approval: Object) -> Iterator[str]:
    for parameter in () if approval.get("values") else approval.get("parameters", ()):
        if parameter["required"] and parameter["default"] is None:
            yield parameter["name"]


def _subject_lines(approval: Object) -> Iterator[str]:
    """Yield the parameters, machines and outputs that an approval is for."""
    for name, value in approval.get("arguments", {}).items():
        yield f"parameter {name}={shlex.quote(value)}"
    if machines := approval.get("machines"):
        yield f"on the machines {', '.join(machines)}"
    outputs = approval.get("outputs", ())
    for output in outputs[:_OUTPUTS_SHOWN_MAX]:
        source = "/".join(filter(None, (output["step"], output["key"])))
        yield f"output of {source}: {output['name']}={shlex.quote(output['value'])}"
    if len(outputs) > _OUTPUTS_SHOWN_MAX:
        yield f"and {len(outputs) - _OUTPUTS_SHOWN_MAX} more outputs, which `-o yaml` shows"
    if not approval.get("has_all_outputs", True):
        yield "further outputs are only in the runs of the steps, which `-o name` lists"


def _question_lines(approval: Object) -> Iterator[str]:
    if values := approval.get("values"):
        yield from (f"keeps {name}={shlex.quote(value)}" for name, value in values.items())
        return
    for parameter in approval.get("parameters", ()):
        rules = ["required" * parameter["required"], describe_constraints(parameter)]
        details = "; ".join(filter(None, (parameter["description"], *rules)))
        yield f"asks for {parameter['name']}{details and f': {details}'}"
