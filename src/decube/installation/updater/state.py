"""What the updater remembers across its restarts and reboots, and what an order can use."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

import msgspec

from decube.installation.steps import write_file
from decube.installation.waiting import problem_or_error
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, Unavailable
from decube.machine_updates.types import Order, Result

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.installation.layout import Installation, Layout
    from decube.installation.updater.connection import ClusterConnection
    from decube.machine_updates.types import Action

POLL_S: Final = 2.0
CLOCK: Final = SystemClock()
_REMEMBERED_RELEASES: Final = 8


class State(msgspec.Struct, kw_only=True):
    """The latest order, and how far it is. The next release reads this file too."""

    order: Order | None = None
    result: Result | None = None
    message: str = ""
    checkpoint: str = ""
    """Set just before the change: the boot id, or the identity of the upgrade's old record."""
    installed: tuple[str, ...] = ()
    """The latest releases that the updater has installed. It rolls back no others."""

    def record_change(self, action: Action, origin: str, target: str) -> None:
        """Remember an installed release, or forget a rolled back one, which root may reinstall."""
        if action == "upgrade":
            self.installed = (*self.installed, target)[-_REMEMBERED_RELEASES:]
        else:
            self.installed = tuple(filter(origin.__ne__, self.installed))


def read_state(layout: Layout) -> State:
    """Return the saved state. A damaged one counts as none, which grants nothing."""
    try:
        return msgspec.json.decode((layout.updater_data / "state.json").read_bytes(), type=State)
    except FileNotFoundError, msgspec.DecodeError:
        return State()


@dataclass(kw_only=True)
class Context:
    """This machine, its connection to the cluster, and the updater's state."""

    layout: Layout
    installation: Installation
    cluster: ClusterConnection
    state: State
    log: Callable[[str], None]
    assigned_id: str = ""
    """The order in the cluster's latest response."""
    is_server_broken: bool = False
    """As of the preparation of a rollback."""
    responded: asyncio.Event = field(default_factory=asyncio.Event)

    def save(self) -> None:
        """Write the state durably. Raises `OSError`."""
        write_file(self.layout.updater_data / "state.json", msgspec.json.encode(self.state), 0o600)

    def say(self, message: str) -> None:
        """Log progress, which the next report also carries. Any thread may call it."""
        if message != self.state.message:
            self.state.message = message
            self.log(message)

    def require_assigned(self, order: Order) -> None:
        """Raise `Conflict` if the plan was stopped, cancelled or replaced."""
        if self.assigned_id != order.id:
            raise Conflict("has given up, because the plan no longer runs")

    async def confirm(self, order: Order) -> None:
        """Ask whether an order still holds, just before a change. Raises `DecubeError`."""
        try:
            async with asyncio.timeout(order.work.timeout_s):
                for _ in range(2):  # The first response may be to an earlier request.
                    self.responded.clear()
                    await self.responded.wait()
        except TimeoutError as error:
            raise Unavailable("has given up, because no server confirms the order") from error
        self.require_assigned(order)

    async def wait_until_fine(self, find_problem: Callable[[], str], timeout_s: float) -> None:
        """Repeat a blocking check until it returns "". Raises `Unavailable` with its problem."""
        deadline_s = CLOCK.monotonic_s() + timeout_s
        while problem := await asyncio.to_thread(problem_or_error, find_problem):
            if CLOCK.monotonic_s() > deadline_s:
                raise Unavailable(problem)
            self.say(f"waiting: {problem}")
            await CLOCK.sleep(POLL_S)
