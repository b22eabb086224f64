"""Runs the plan of a command, with its progress on stderr and its result on stdout."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from decube.cli.installation.summary import format_summary, summarize
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object
from decube.installation import systemd
from decube.installation.layout import Layout
from decube.installation.plan import Plan
from decube.installation.steps import Step, exclusive_changes, require_root, run_steps
from decube.kit.errors import Conflict


@contextmanager
def changing_machine(command: str, without_systemd: str) -> Iterator[Layout]:
    """Yield the paths of this machine's installation, which no other command changes meanwhile."""
    if not systemd.is_booted():
        raise Conflict(
            f"`decube {command}` needs systemd, which does not run on this machine",
            hint=without_systemd,
        )
    require_root(command)
    with exclusive_changes(Layout()):
        yield Layout()


def execute_plan(layout: Layout, plan: Plan, output: str, *, dry_run: bool) -> None:
    """Apply a plan, and print how to use the installation. A dry run prints the steps."""
    print_result(layout, plan, apply_plan(plan, output, dry_run=dry_run), output)


def apply_plan(plan: Plan, output: str, *, dry_run: bool) -> dict[str, Any]:
    """Apply a plan, and return the fields that describe it in JSON."""
    for warning in plan.warnings:
        report(f"warning: {warning.problem}", warning.remedy)
    result = execute_steps(plan.steps, output, dry_run=dry_run)
    installation = plan.installation
    result |= {"name": installation.name, "host": installation.host, "roles": [*installation.roles]}
    result["warnings"] = [str(warning) for warning in plan.warnings]
    return result


def print_result(layout: Layout, plan: Plan, result: dict[str, Any], output: str) -> None:
    """Print the result of `apply_plan`, with how to use the installation."""
    if not (dry_run := result["dry_run"]):
        result |= summarize(layout, plan)
    if output != "table":
        print_object(result, output)
    elif not dry_run:
        print_line(format_summary(result))


def execute_steps(steps: Sequence[Step], output: str, *, dry_run: bool) -> dict[str, Any]:
    """Apply or only list steps, and return the fields that describe them in JSON."""

    def announce(title: str) -> None:
        if not dry_run:
            print(f"  {title}", file=sys.stderr, flush=True)
        elif output == "table":
            print_line(f"would {title}")

    results = run_steps(steps, announce, dry_run=dry_run)
    has_changes = any(result.result != "unchanged" for result in results)
    if output == "table" and not has_changes:
        print_line("nothing to change")
    return {
        "dry_run": dry_run,
        "changed": has_changes,
        "steps": [result._asdict() for result in results],
    }


def report_wait(reason: str) -> None:
    """Say why a step takes longer."""
    print(f"  waiting: {reason}", file=sys.stderr, flush=True)
