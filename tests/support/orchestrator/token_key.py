"""The key for service account tokens of control planes in the process of a test."""

from __future__ import annotations

from functools import cache

from decube.apiserver.identity.token_key import TokenSigningKey, derive_token_signing_key


@cache
def shared_token_key() -> TokenSigningKey:
    """Return the same key for all tests, because deriving one is slow on purpose."""
    return derive_token_signing_key("x" * 32)
