"""The tokens that a restore on a new machine makes valid again."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from decube.access.authentication.bearer_tokens.service import BearerTokens
from decube.access.authentication.revocation import end_all_tokens
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.objects.unreadable import UnreadableRows

if TYPE_CHECKING:
    from decube.store.protocol import Store


async def restored_tokens(store: Store, *, end: bool) -> dict[str, Any]:
    """Return the tokens in a store, or with `end` revoke all of them and return their number."""
    if end:
        return {"revoked_tokens": await end_all_tokens(store)}
    tokens = BearerTokens(store, UnreadableRows(), clock=SystemClock(), ids=RandomIds())
    found: list[dict[str, Any]] = []
    following = ""
    while True:
        page = await tokens.list(continue_token=following)
        found += [
            {
                "id": token.metadata.name,
                "user": token.spec.user,
                "groups": list(token.spec.groups),
                "expires_at": token.spec.expires_at,
            }
            for token in page.items
        ]
        following = page.continue_token
        if not following:
            return {"tokens": found}
