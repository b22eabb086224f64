"""The error for a single failing receiver on a host that works for other receivers."""

from __future__ import annotations

from typing import Final

from decube.kit.errors import Unavailable

RETRY_S: Final = 300.0
"""Greylisting mail servers accept an unknown sender after this time."""


class ReceiverUnavailable(Unavailable):
    """One receiver rejects notifications for now. Other receivers on its host need not back off."""

    def __init__(self, message: str, **details: object) -> None:
        super().__init__(message, retry_after_s=RETRY_S, **details)
