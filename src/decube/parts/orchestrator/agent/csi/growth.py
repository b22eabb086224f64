"""When a mounted volume has to grow on its node.

A program of the driver enlarges the storage, notes the new size in the persistent volume, and says
in the claim that the node has to do the rest, such as growing the file system.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model import conditions
from decube.parts.orchestrator.model.quantities import parse_quantity

if TYPE_CHECKING:
    from decube.parts.orchestrator.agent.references import Claimed

_WAITS_FOR_NODE: Final = ("NodeResizePending", "NodeResizeInProgress")


def size_to_reach(claimed: Claimed) -> str:
    """Return the size that a volume must have on this node, "" if nothing is left to do."""
    status = claimed.claim["status"]
    pending = conditions.find_condition(status.get("conditions"), "FileSystemResizePending")
    progress = status.get("allocatedResourceStatuses", {}).get("storage")
    if pending.get("status") != "True" and progress not in _WAITS_FOR_NODE:
        return ""
    size: str = claimed.volume["spec"]["capacity"]["storage"]
    reached = status.get("capacity", {}).get("storage", "0")
    return size if parse_quantity(size).nano > parse_quantity(reached).nano else ""
