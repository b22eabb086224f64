"""Carries the revocation of a user's tokens over to what acts for that user, such as a schedule.

Such an object stores the name and the groups that its owner had. Revoking a token deletes it, so a
row for its user remains. From then on, the user's other tokens decide which of those groups still
count. A token that merely expires takes nothing away.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.authentication.bearer_tokens.types import TOKENS, Token
from decube.kit.errors import Denied
from decube.objects.kind import ROOT
from decube.store.pages import read_all
from decube.store.table import Table, TableRow

if TYPE_CHECKING:
    from decube.access.users import User
    from decube.store.protocol import Store


REVOKED_USERS: Final = Table(
    f"{ROOT}access/revoked-users/".encode(),
    str,
    "revoked users",
    beyond_quota=True,
    withdraws_access=True,
)
"""When a token of each user was last revoked."""
_TOKEN_METHODS: Final = ("token", "signed-token")


def revocation_row(user: str) -> TableRow[str]:
    """Return the row of a user. A name can be long, and have any character."""
    return REVOKED_USERS.row(hashlib.sha256(user.encode()).hexdigest())


async def without_revoked_groups(store: Store, owner: User) -> User:
    """Return a stored owner with the groups that it still has.

    Raises `Denied` if all its tokens were revoked, and `Corrupt` if that cannot be known.
    """
    if owner.method not in _TOKEN_METHODS:
        return owner
    if (revoked_at := await revocation_row(owner.name).get(store)) is None:
        return owner
    groups: set[str] = set()
    async for row in read_all(store, TOKENS.scope()):
        token = _decode_token(row.value)
        if token is not None and token.spec.user == owner.name and _outlasts(token, revoked_at):
            groups.update(token.user.groups)
    if not groups:
        raise Denied(f"the tokens of its owner {owner.name} were revoked", user=owner.name)
    kept = tuple(group for group in owner.groups if group in groups)
    return msgspec.structs.replace(owner, groups=kept)


def _outlasts(token: Token, revoked_at: str) -> bool:
    """Return whether a token was still valid at a revocation, or is newer."""
    if token.metadata.deletion_timestamp is not None:
        return False
    return not token.spec.expires_at or token.spec.expires_at > revoked_at


def _decode_token(value: bytes) -> Token | None:
    """Return None for a damaged token, which lets nobody in."""
    try:
        return msgspec.json.decode(value, type=Token)
    except msgspec.DecodeError, UnicodeDecodeError:
        return None
