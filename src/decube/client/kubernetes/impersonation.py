"""The headers with which a client acts as another user, like `kubectl --as`."""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import quote

if TYPE_CHECKING:
    from collections.abc import Iterable


def impersonation_headers(
    name: str, groups: Iterable[str], extra: Iterable[tuple[str, Iterable[str]]], uid: str = ""
) -> tuple[tuple[str, str], ...]:
    """Return the value of `ClientConfig.headers` for a user."""
    headers = [("impersonate-user", name)]
    if uid:
        headers.append(("impersonate-uid", uid))
    headers += [("impersonate-group", group) for group in groups]
    for key, values in extra:
        headers += [(f"impersonate-extra-{quote(key, safe='')}", value) for value in values]
    # Heads are encoded as Latin-1, and the server reads UTF-8.
    return tuple((header, value.encode().decode("latin-1")) for header, value in headers)
