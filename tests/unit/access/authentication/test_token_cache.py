"""Tokens are cached only while their keys are trusted."""

from __future__ import annotations

from decube.access.authentication.token_cache import VerifiedToken, VerifiedTokenCache
from decube.access.users import ANONYMOUS


class Keys:
    """Trusts the keys that it contains."""

    def __init__(self, *keys: object) -> None:
        self.keys = set(keys)

    def trusts(self, key: object) -> bool:
        return key in self.keys


def test_a_token_is_forgotten_with_its_key() -> None:
    tokens, keys = VerifiedTokenCache(), Keys("one")
    tokens.add("a", VerifiedToken(ANONYMOUS, keys, "one"))
    assert tokens.user_of("a") is ANONYMOUS
    keys.keys.clear()
    assert tokens.user_of("a") is None
