"""The failure of one receiver at a host that works for others."""

from __future__ import annotations

from typing import Final

from decube.kit.errors import Unavailable

RETRY_S: Final = 300.0
"""Mail servers that refuse unknown senders at first accept them after this time."""


class ReceiverRefuses(Unavailable):
    """This receiver accepts nothing now. Others at the same host need not wait."""

    def __init__(self, message: str, **details: object) -> None:
        super().__init__(message, retry_after_s=RETRY_S, **details)
