"""Publishes and follows the runbooks of `examples/runbooks`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from tests.support.tools import ROOT

from decube.client.routes import RUNS

if TYPE_CHECKING:
    from tests.support.jobs.runbooks import Member

RUNBOOKS: Final = ROOT / "examples" / "runbooks"
_LINES_MAX: Final = 39


def succeed(member: Member, *arguments: str, typed: str = "") -> str:
    """Run a command of `decube`, which must succeed, and return its output."""
    done = member.cli(*arguments, typed=typed)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


def publish(member: Member, name: str, *options: str) -> str:
    """Apply a runbook, which must be short, and return the output."""
    file = RUNBOOKS / f"{name}.yaml"
    assert len(file.read_text().splitlines()) <= _LINES_MAX
    return succeed(member, "apply", "-f", str(file), *options)


def step_states(member: Member, run_id: str) -> list[tuple[str, str]]:
    """Return the name and state of each step that has run a command, in order."""
    runs = member.call("GET", RUNS, query={"parent": run_id})["runs"]
    return [(run["step"], run["state"]) for run in sorted(runs, key=lambda run: int(run["id"]))]
