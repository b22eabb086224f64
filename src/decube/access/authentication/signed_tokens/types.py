"""The request for a signed token, its result, and its limits."""

from __future__ import annotations

from typing import Final, NamedTuple

import msgspec

from decube.access.users import AUTHENTICATED, User, user_name_error
from decube.kit.errors import Invalid

AUDIENCE: Final = "decube"
"""The audience of tokens for DeCube's own APIs."""
TTL_S_DEFAULT: Final = 3600
TTL_S_MIN: Final = 10
TTL_S_MAX: Final = 24 * 3600
"""A signing key exists at least this time after its last signature."""


class SignedTokenRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of a token. `origin` is the user whose credential is exchanged for it."""

    user: str
    groups: tuple[str, ...] = ()
    audience: str = AUDIENCE
    ttl_s: int = TTL_S_DEFAULT
    origin: User | None = None


class NewSignedToken(NamedTuple):
    """A token that was issued. `ttl_s` can be shorter than requested."""

    text: str
    id: str
    ttl_s: int
    ends_at_s: int

    def __repr__(self) -> str:
        return f"NewSignedToken({self.id})"


def validate_request(request: SignedTokenRequest) -> None:
    """Validate the names and the TTL of a request. Raises `Invalid`."""
    names = [("user", request.user), ("audience", request.audience)]
    names += [("groups", group) for group in request.groups if group != AUTHENTICATED]
    for field, name in names:
        if error := user_name_error(name):
            raise Invalid(f"{field} {error}", field=field)
    if not TTL_S_MIN <= request.ttl_s <= TTL_S_MAX:
        raise Invalid(
            f"a signed token lives {TTL_S_MIN} to {TTL_S_MAX} seconds, not {request.ttl_s}",
            field="expires_in_seconds",
        )
