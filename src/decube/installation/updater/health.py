"""The conditions that the updater waits for between the steps of a plan."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from decube.installation.layout import UNITS
from decube.installation.services import is_server_waiting
from decube.installation.upgrade import checks
from decube.installation.upgrade.health import responding_server

if TYPE_CHECKING:
    from decube.installation.updater.state import Context

PREPARATION_S_MAX: Final = 20.0
"""Before anything has changed, the operator should hear soon about a broken machine."""


async def wait_until_healthy(context: Context, timeout_s: float) -> None:
    """Wait until all services of this machine work. Raises `Unavailable`."""
    await context.wait_until_fine(partial(_find_service_problem, context), timeout_s)


async def wait_until_dispensable(context: Context, timeout_s: float) -> None:
    """Wait until the cluster keeps its quorum without this machine. Raises `Unavailable`."""

    def find_problem() -> str:
        if server := responding_server(context.layout, context.installation):
            checks.check_quorum(server)
        return ""

    await context.wait_until_fine(find_problem, timeout_s)


def _find_service_problem(context: Context) -> str:
    problems = checks.find_troubled_services(context.layout, context.installation)
    if is_server_waiting(context.layout):
        problems.pop("server", None)
    return "; ".join(f"{UNITS[role]} does not work: {text}" for role, text in problems.items())
