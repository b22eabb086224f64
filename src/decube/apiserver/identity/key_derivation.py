"""Precomputes the CA and token signing keys, which are derived from the servers' shared secrets."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.apiserver.identity.cluster import derive_cluster_ca
from decube.apiserver.identity.token_key import derive_token_signing_key
from decube.keyring.rotation import versions_of

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.keyring.phases import KeyName
    from decube.keyring.rotation import Rotation


def precompute_ca_and_token_keys(secret: str, rotations: Mapping[KeyName, Rotation]) -> None:
    """Derive and cache the CA keys and the token signing keys. Can run in a background thread."""
    for version in versions_of(rotations.get("ca"), secret).trusted:
        derive_cluster_ca(version)
    for version in versions_of(rotations.get("tokens"), secret).trusted:
        derive_token_signing_key(version)
