"""Connects the controllers of snapshots to `agent/backups/volume_snapshots.py` on the nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.apiserver.streaming.agent_calls import call_agent
from decube.kube.volume_snapshots import AGENT_TASK
from decube.kube.volume_snapshots.messages import NodeSnapshot

if TYPE_CHECKING:
    from decube.apiserver.streaming.agent_connections import AgentConnectionBroker
    from decube.kube.volume_snapshots.messages import Request

_RESPONSE_S_MAX: Final = 60.0
"""The agent continues after it, and the next request finds the result."""


async def ask_agent(
    links: AgentConnectionBroker, node: str, request: Request
) -> list[NodeSnapshot]:
    """Send a request, and return the response. Raises `StatusError`."""
    task = {"kind": AGENT_TASK, "method": "POST", "query": msgspec.json.encode(request).decode()}
    return await call_agent(links, node, task, list[NodeSnapshot], _RESPONSE_S_MAX)
