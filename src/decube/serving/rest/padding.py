"""Reads whose query has spaces around a value, which earlier releases ignored.

Keys and names can have such spaces, so the exact value comes first. Only if it matches nothing is
the read repeated without them. That is decided from the first page on, so that all pages of a list
use the same value. Writes, deletions and access reviews are never repeated.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Any, Final

import structlog

from decube.kit.errors import Invalid, NotFound

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Mapping

WARNING: Final = (b"warning", b'299 - "spaces around a query parameter were ignored: remove them"')
_TOKEN: Final = "continue_token"  # noqa: S105 - the argument and field of a page
_PAGES_MAX: Final = 100
_log = structlog.get_logger("decube.api")


@cache
def warn_once(route: str) -> None:
    """Tell the operator too, because few scripts show the header."""
    _log.warning("a client has spaces around a query parameter, which were ignored", route=route)


def trimmed_arguments(arguments: Mapping[str, object], keywords: Collection[str]) -> dict[str, str]:
    """Return the padded arguments without their spaces. A blank filter must not select all."""
    return {
        keyword: value.strip()
        for keyword in keywords
        if isinstance(value := arguments.get(keyword), str) and value.strip() not in ("", value)
    }


async def has_exact_match(
    handler: Callable[..., Awaitable[Any]],
    arguments: Mapping[str, object],
    is_match: Callable[[Any], object],
) -> bool:
    """Return whether a read finds something on any page; True if there are too many to tell."""
    query = {name: value for name, value in arguments.items() if name not in (_TOKEN, "limit")}
    for _ in range(_PAGES_MAX):
        try:
            result = await handler(**query)
        except (NotFound, Invalid):
            return False
        if is_match(result):
            return True
        if not (token := getattr(result, _TOKEN, "")):
            return False
        query[_TOKEN] = token
    return True
