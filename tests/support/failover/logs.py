"""Prints the state and the logs of a lab's machines, which are erased when a test has failed."""

from __future__ import annotations

import subprocess
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.installation.machines import Lab, Machine

_OF_CLUSTER: Final = (
    "decube get nodes -o wide",
    "decube get pods -A -o wide",
    "decube volumes list",
    "decube status operations list",
    "decube top",
    "decube get events -A | tail -n 80",
)
_OF_MACHINE: Final = (
    "df -h /var/lib; systemctl --no-pager --failed",
    "journalctl --no-pager -o short-precise -n 400 -u 'decube*'",
)
_COMMAND_S_MAX: Final = 30.0


@contextmanager
def printing_logs_on_failure(lab: Lab) -> Iterator[None]:
    """Run a block, and call `print_logs` if it raises."""
    try:
        yield
    except BaseException:
        print_logs(lab)
        raise


def print_logs(lab: Lab) -> None:
    """Print the cluster's objects, and the latest log lines of each machine that runs."""
    running = [machine for machine in lab.machines if machine.is_on]
    for machine in running[:1]:
        _print_outputs(machine, _OF_CLUSTER)
    for machine in running:
        _print_outputs(machine, _OF_MACHINE)


def _print_outputs(machine: Machine, scripts: tuple[str, ...]) -> None:
    for script in scripts:
        print(f"--- {machine.name}: {script}")  # noqa: T201
        with suppress(subprocess.TimeoutExpired):
            done = machine.attempt(script, timeout_s=_COMMAND_S_MAX)
            print(done.stdout + done.stderr)  # noqa: T201
