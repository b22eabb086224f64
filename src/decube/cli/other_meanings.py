"""Words with several meanings, and pointers from each meaning to the others.

A user who finds nothing may be looking in the wrong place: "jobs" are DeCube's or Kubernetes'. So
empty lists and errors name the other command. Pointers go to stderr, and never change an exit code.
"""

from collections.abc import Sequence
from typing import Final

from decube.cli.terminal.errors import hint_for_error, report
from decube.kit.errors import DecubeError, NotFound

_KUBERNETES_JOBS: Final = "`decube get jobs` shows Kubernetes' Jobs"
_NAMED_LEASES: Final = "`decube leases list` shows named leases"
_STORE_LEASES: Final = "`decube kv lease list` shows the leases of etcd clients"
_KUBERNETES_LEASES: Final = "`decube get leases -A` shows Kubernetes' Leases"
_BY_COMMAND: Final = {
    "pods": "`decube get pods` shows the pods of the orchestrator",
    "jobs list": _KUBERNETES_JOBS,
    "jobs describe": _KUBERNETES_JOBS,
    "jobs delete": _KUBERNETES_JOBS,
    "jobs run": "`decube run IMAGE` runs an image in a pod",
    "jobs logs": "`decube logs POD` prints the output of a pod",
    "run": "`decube jobs run NAME` runs a job",
    "logs": "`decube jobs logs RUN` prints the output of a job's run",
    "leases": f"{_STORE_LEASES}; {_KUBERNETES_LEASES}",
    "kv lease": f"{_NAMED_LEASES}; {_KUBERNETES_LEASES}",
}
_BY_RESOURCE: Final = {
    "job": "`decube jobs list` shows the jobs that executors run",
    "cronjob": "`decube jobs schedule list` shows the schedules of the jobs that executors run",
    "lease": f"{_NAMED_LEASES}; {_STORE_LEASES}",
    "node": "`decube nodes token create` lets a machine join",
    # Kubernetes has no such resources.
    "run": "`decube jobs runs` shows the runs of jobs",
    "schedule": "`decube jobs schedule list` shows schedules",
    "executor": "`decube executor list` shows executors",
    "snapshot": "`decube snapshots list` shows snapshots",
}
_POD_RECORDS: Final = "`decube pods list` shows pod records, which need no orchestrator"


def pointer_for_command(command: str) -> str:
    """Return the pointer of a command such as `jobs list`, or of its group; "" if there is none."""
    while command and command not in _BY_COMMAND:
        command = command.rpartition(" ")[0]
    return _BY_COMMAND.get(command, "")


def pointer_for_resource(resource: str) -> str:
    """Return the pointer of an argument of `decube get`, such as `jobs` or `job/backup`, or ""."""
    return _BY_RESOURCE.get(_singular(resource), "")


def _singular(resource: str) -> str:
    return resource.partition("/")[0].lower().removesuffix("s")


def report_empty_list(what: str, command: str) -> None:
    """Tell the user that a list is empty, and which other command has such a list."""
    report(f"there are no {what}", pointer_for_command(command))


def add_pointer(error: DecubeError, pointer: str) -> DecubeError:
    """Append a pointer to the hint of a `NotFound` error, and return the error."""
    if pointer and isinstance(error, NotFound):
        error.details = {**error.details, "hint": join_hints(hint_for_error(error), pointer)}
    return error


def add_pointer_for_arguments(error: DecubeError, arguments: Sequence[str]) -> None:
    """Append the pointer for the command line that has failed."""
    if "field" in error.details:  # the object exists, but an option names no part of it
        return
    pointer = pointer_for_command(" ".join(arguments[:2]))
    if arguments and arguments[0] in ("get", "describe", "delete"):
        resources = [_singular(word) for word in arguments[1:]]
        pointers = {**_BY_RESOURCE, "pod": _POD_RECORDS}
        pointer = next((pointers[name] for name in resources if name in pointers), "")
    add_pointer(error, pointer)


def join_hints(*hints: str | None) -> str:
    """Return hints as one line."""
    return "; ".join(filter(None, hints))
