"""The conditions that the updater waits for between the steps of a plan."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from decube.installation.layout import UNITS
from decube.installation.services import is_server_waiting
from decube.installation.upgrade import checks
from decube.installation.upgrade.health import find_problem, responding_server
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from decube.installation.local_server import LocalServer
    from decube.installation.updater.state import Context

PREPARATION_S_MAX: Final = 20.0
"""Before anything has changed, the operator should hear soon about a broken machine."""


async def wait_until_healthy(context: Context, timeout_s: float) -> None:
    """Wait until all services of this machine work. Raises `Unavailable`."""
    await context.wait_until_fine(partial(_find_service_problem, context), timeout_s)


async def wait_until_dispensable(
    context: Context, timeout_s: float, *, may_be_broken: bool = False
) -> None:
    """Wait until the cluster keeps its quorum without this machine. Raises `Unavailable`.

    With `may_be_broken`, a server that does not respond counts as lost already.
    """

    def find_quorum_problem() -> str:
        layout, installation = context.layout, context.installation
        server = responding_server(layout, installation) if may_be_broken else own_server(context)
        if server is not None:
            checks.check_quorum(server)
        return ""

    await context.wait_until_fine(find_quorum_problem, timeout_s)


def own_server(context: Context) -> LocalServer | None:
    """Return this machine's server, unless it is a spare or absent. Raises `Unavailable`.

    One that does not respond may only be slow, while the quorum depends on its etcd member.
    """
    if "server" not in context.installation.roles or is_server_waiting(context.layout):
        return None
    if server := responding_server(context.layout, context.installation):
        return server
    raise Unavailable("its server does not respond, and the cluster may still need it")


def is_server_broken(context: Context) -> bool:
    """Return whether this machine has a server that should work, and does not."""
    layout, installation = context.layout, context.installation
    has_server = "server" in installation.roles and not is_server_waiting(layout)
    return has_server and bool(find_problem(layout, installation, "server"))


def _find_service_problem(context: Context) -> str:
    problems = checks.find_troubled_services(context.layout, context.installation)
    if is_server_waiting(context.layout):
        problems.pop("server", None)
    return "; ".join(f"{UNITS[role]} does not work: {text}" for role, text in problems.items())
