"""Finds out which part of a rejected transaction nft or the kernel does not accept.

`nft --check` sends a transaction to the kernel without committing it, so nothing changes here.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeVar

from decube.kit.errors import Unavailable
from decube.parts.orchestrator.service_proxy.programs import commit
from decube.parts.orchestrator.service_proxy.table import Feature, empty_table

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

Item = TypeVar("Item")
_CHECKS_MAX: Final = 200


async def rejection_of(text: str) -> str:
    """Return why a transaction would fail, "" if it would succeed."""
    try:
        await commit([text], is_dry_run=True)
    except Unavailable as error:
        return error.message
    return ""


async def find_missing_features() -> dict[Feature, str]:
    """Return the features whose rules do not load here, with the reasons.

    Raises `Unavailable` if not even the table without them loads.
    """
    if not await rejection_of(empty_table()):
        return {}
    await commit([empty_table(set(Feature))], is_dry_run=True)
    reasons = {
        feature: await rejection_of(empty_table(set(Feature) - {feature})) for feature in Feature
    }
    return {feature: reason for feature, reason in reasons.items() if reason}


async def find_rejected(
    items: Sequence[Item], transaction_of: Callable[[Sequence[Item]], str]
) -> dict[Item, str]:
    """Return the items that make a transaction fail, with the reasons, by bisection.

    After too many checks, the items of each group that still fails all count as rejected.
    """
    rejected: dict[Item, str] = {}
    groups, checks = [items] if items else [], 0
    while groups:
        group = groups.pop(0)
        checks += 1
        if not (reason := await rejection_of(transaction_of(group))):
            continue
        if len(group) == 1 or checks + len(groups) >= _CHECKS_MAX:
            rejected |= dict.fromkeys(group, reason)
        else:
            middle = len(group) // 2
            groups += (group[:middle], group[middle:])
    return rejected
