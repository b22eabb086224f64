"""Remembered tokens and certificates: bounded, and only while their keys are trusted."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.access.authentication import token_cache
from decube.access.authentication.token_cache import VerifiedToken, VerifiedTokenCache
from decube.access.users import ANONYMOUS

if TYPE_CHECKING:
    import pytest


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


def test_memory_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(token_cache, "TOKENS_MAX", 2)
    tokens = VerifiedTokenCache()
    for text in ("a", "b", "c"):
        tokens.add(text, VerifiedToken(ANONYMOUS, Keys("one"), "one"))
    assert [tokens.user_of(text) for text in ("a", "b", "c")] == [None, ANONYMOUS, ANONYMOUS]
