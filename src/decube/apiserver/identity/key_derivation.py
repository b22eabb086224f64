"""Precomputes the CA and token signing keys, which are derived from the servers' shared secret."""

from __future__ import annotations

from decube.apiserver.identity.files import derive_cluster_ca
from decube.apiserver.identity.token_key import derive_token_signing_key


def precompute_ca_and_token_keys(secret: str) -> None:
    """Derive and cache the CA key and the token signing key. Can run in a background thread."""
    derive_cluster_ca(secret)
    derive_token_signing_key(secret)
