"""A line that another part adds to the status of an application."""

from __future__ import annotations

import msgspec


class Note(msgspec.Struct, frozen=True, kw_only=True):
    """A fact about a part of an application, such as the age of a volume's copy."""

    subject: str
    text: str
    is_ok: bool = True
