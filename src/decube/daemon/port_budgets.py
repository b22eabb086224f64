"""The memory budget of a port, from the settings and the limits of the process."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.net.port_budget import PortBudget, default_port_bytes, divide_budget
from decube.kit.process.memory_limit import memory_limit_bytes
from decube.kit.process.open_files import open_file_limit

if TYPE_CHECKING:
    from decube.config.settings import Settings


def port_budget(
    settings: Settings, *, request_bytes_max: int = 0, has_watches: bool = False
) -> PortBudget:
    """Return the budget of a port; see `divide_budget`."""
    port_bytes = settings.api.port_memory_bytes or default_port_bytes(memory_limit_bytes())
    return divide_budget(
        port_bytes, open_file_limit(), request_bytes_max=request_bytes_max, has_watches=has_watches
    )
