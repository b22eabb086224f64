"""The error for a single failing receiver on a host that works for other receivers."""

from __future__ import annotations

from typing import Final

from decube.kit.errors import DecubeError, Unavailable

RETRY_S: Final = 300.0
"""Greylisting mail servers accept an unknown sender after this time."""
_CONTENT_STATUSES: Final = frozenset({400, 403, 406, 409, 413, 415, 422, 451, 500})
"""Filters respond with 403 or 406, and a program that cannot handle a message with 500."""
_PERMANENT_SMTP_CODES: Final = range(500, 600)


def may_be_about_content(error: DecubeError) -> bool:
    """Return whether a receiver that has rejected a message may accept another one."""
    details = error.details
    return (
        details.get("status") in _CONTENT_STATUSES
        or details.get("smtp_code") in _PERMANENT_SMTP_CODES
    )


class ReceiverUnavailable(Unavailable):
    """One receiver rejects notifications for now. Other receivers on its host need not back off."""

    def __init__(self, message: str, **details: object) -> None:
        super().__init__(message, retry_after_s=RETRY_S, **details)
