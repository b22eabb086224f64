"""Prints the status of applications, which the server computes."""

from typing import TYPE_CHECKING, Final

import msgspec

from decube.applications.status.types import HELD_DETAIL
from decube.cli.terminal.output import print_line, print_list, print_object
from decube.cli.terminal.table import escape_controls, print_table

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.applications.status.types import ApplicationStatus, Survival

_COMMIT_LENGTH: Final = 12


def print_statuses(statuses: Sequence[ApplicationStatus], output: str) -> None:
    """Print the result of `decube apps list`."""
    if output in ("json", "yaml"):
        print_list("applications", msgspec.to_builtins(statuses), output)
    elif output == "name":
        for status in statuses:
            print_line(status.name)
    elif statuses:
        rows = [(s.name, s.namespace, s.state, str(s.revision), " ".join(s.urls)) for s in statuses]
        print_table(("NAME", "NAMESPACE", "STATE", "REVISION", "URL"), rows)
    else:
        print_line("there are no applications; `decube deploy` starts one")


def print_status(status: ApplicationStatus, output: str) -> None:
    """Print the result of `decube apps status`."""
    if output in ("json", "yaml"):
        print_object(msgspec.to_builtins(status), output)
        return
    if output == "name":
        print_line(status.name)
        return
    print_line(" ".join((f"{status.name} is {status.state}", *status.urls)))
    if status.revisions:
        _print_services_and_revisions(status)
    if status.notes:
        print_line("")
    for note in status.notes:
        print_line(escape_controls(f"{note.subject}: {note.text}"))
    if status.survival:
        _print_survival(status.name, status.survival)
    for service in status.services:
        if not service.is_ready and service.detail != HELD_DETAIL:
            why = f"decube why {service.workload} -n {status.namespace}"
            print_line(escape_controls(f"`{why}` finds the cause"))
    for warning in status.warnings:
        print_line(escape_controls(f"warning: {warning}"))


def _print_services_and_revisions(status: ApplicationStatus) -> None:
    print_line("")
    services = [(s.name, s.detail, s.workload, s.image) for s in status.services]
    print_table(("SERVICE", "STATE", "WORKLOAD", "IMAGE"), services)
    print_line("")
    revisions = [
        (str(r.number), r.state, r.time, r.author, _abbreviate(r.commit), r.note)
        for r in status.revisions
    ]
    print_table(("REVISION", "RESULT", "TIME", "AUTHOR", "COMMIT", "NOTE"), revisions)


def _print_survival(name: str, survival: Survival) -> None:
    print_line("")
    print_line(escape_controls(f"{name} {survival.summary}"))
    rows, remedies = [], dict[str, list[str]]()
    for loss in survival.machines:
        machine = loss.machine or "any other"
        rows += [(machine, e.outcome, e.subject, e.detail) for e in loss.effects]
        rows += [] if loss.effects else [(machine, loss.outcome, "", "")]
        for effect in loss.effects:
            remedies.setdefault(effect.remedy, []).append(effect.subject)
    print_table(("LOST MACHINE", "RESULT", "FOR", "WHY"), rows)
    for remedy, subjects in remedies.items():
        if remedy:
            print_line(escape_controls(f"for {', '.join(dict.fromkeys(subjects))}: {remedy}"))
    for condition in survival.conditions if survival.outcome != "fails" else ():
        print_line(escape_controls(f"provided that {condition}"))


def _abbreviate(commit: str) -> str:
    """Shorten the hash, and keep a suffix such as `-dirty`."""
    digest, separator, suffix = commit.partition("-")
    return digest[:_COMMIT_LENGTH] + separator + suffix
