"""The connection on which a server talks to an agent about backups and copies."""

from __future__ import annotations

from typing import Any, Protocol


class AgentLink(Protocol):
    """A connection that an agent has opened on request."""

    async def read_response_headers(self) -> tuple[int, Any, bool]:
        """Return the status of the agent's response first."""

    async def read(self) -> bytes:
        """Return the next bytes, b"" at the end."""

    async def write(self, data: bytes) -> None:
        """Send bytes."""

    def close(self) -> None:
        """Close it."""
