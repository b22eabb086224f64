"""The row that says whether access control is on. `access.state` reads and writes it."""

from __future__ import annotations

from typing import Final

import msgspec

KEY: Final = b"/decube/access/control"


class AccessState(msgspec.Struct, frozen=True, kw_only=True):
    """Whether access control is on, and who changed that when."""

    is_on: bool = False
    since: str = ""
    by: str = ""
    uid: str = ""
    """Chosen when the row is created. No command deletes it, so a new one shows lost data."""
    generation: int = 0
    """Orders changes also across a restore, unlike revisions. Older servers write neither field."""


DAMAGED: Final = AccessState(is_on=True, by="a damaged row")
"""The state for a row that cannot be read: it must neither open the server nor stop it."""


def decode_state(value: bytes | None) -> AccessState:
    """Decode whether access control is on. A missing key means off, and a corrupt value on."""
    try:
        return AccessState() if value is None else msgspec.json.decode(value, type=AccessState)
    except msgspec.DecodeError, RecursionError:
        return DAMAGED
