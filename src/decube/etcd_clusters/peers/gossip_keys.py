"""Derives the gossip encryption keys from secrets, and reloads them when their files change.

Every machine derives the same key from the same secret. There is no default key: without a secret,
gossip is plain text, and the manager warns.
"""

from __future__ import annotations

import binascii
import hashlib
import re
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError, Invalid, system_reason
from decube.kit.text import read_text

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from decube.etcd_clusters.peers.gossip import Gossip
    from decube.kit.clock import Clock

SECRET_LENGTH_MIN: Final = 16
_PURPOSE: Final = b"decube gossip v1"
_PEM_BODY: Final = re.compile(r"-----BEGIN [A-Z ]+-----(.*?)-----END [A-Z ]+-----", re.DOTALL)
_POLL_S: Final = 5.0
_log = structlog.get_logger("decube.cluster")


def derive_gossip_key(secret: str) -> bytes:
    """Derive a 32-byte gossip key from a secret. Raises `Invalid` if the secret is too short."""
    if len(secret.strip()) < SECRET_LENGTH_MIN:
        raise Invalid(
            f"a secret of gossip needs {SECRET_LENGTH_MIN} characters or more",
            field="gossip.keys",
            hint="`openssl rand -hex 32` makes one",
        )
    return _derive_key(secret.strip().encode())


def _keys_from_file(path: Path) -> Sequence[bytes]:
    """Derive gossip keys from a file with one secret per line. Raises `Invalid`."""
    lines = _read_file(path).splitlines()
    keys = [derive_gossip_key(line) for line in lines if line.strip() and not line.startswith("#")]
    if not keys:
        raise Invalid(f"there is no secret in {path}", field="gossip.keyFile")
    return keys


def _keys_from_ca_key(path: Path) -> Sequence[bytes]:
    """Derive gossip keys from the CA's private key, which e2d has on all machines.

    During a CA rotation, the file holds two private keys.
    """
    try:
        private_keys = [binascii.a2b_base64(body) for body in _PEM_BODY.findall(_read_file(path))]
    except binascii.Error:
        private_keys = []
    if not private_keys or not all(private_keys):
        raise Invalid(f"{path} is not a private key in PEM", field="caKey")
    return [_derive_key(content) for content in private_keys]


class GossipKeySource:
    """The source of the gossip keys: secrets, a file of secrets, or else the CA's private key."""

    def __init__(
        self, secrets: Sequence[str], key_file: Path | None, ca_key_file: Path | None
    ) -> None:
        self._secrets = secrets
        self._key_file = key_file
        self._ca_key_file = None if secrets or key_file else ca_key_file

    def read(self) -> tuple[bytes, ...]:
        """Derive the keys from the current content of the files. Raises `Invalid`."""
        keys = [derive_gossip_key(secret) for secret in self._secrets]
        if self._key_file is not None:
            keys += _keys_from_file(self._key_file)
        if self._ca_key_file is not None:
            keys += _keys_from_ca_key(self._ca_key_file)
        return tuple(keys)


def _derive_key(secret: bytes) -> bytes:
    return hashlib.blake2b(secret, digest_size=32, person=_PURPOSE).digest()


def _read_file(path: Path) -> str:
    try:
        return read_text(path)
    except OSError as error:
        raise Invalid(f"cannot read {path}: {system_reason(error)}") from error
    except ValueError as error:
        raise Invalid(f"{path}: {error}") from error


class GossipKeyReloader:
    """Reloads the gossip keys when their files change. An unusable file changes nothing."""

    def __init__(
        self, gossip: Gossip, source: GossipKeySource | None, keys: Sequence[bytes], clock: Clock
    ) -> None:
        self._gossip = gossip
        self._source = source
        self._keys = tuple(keys)
        self._clock = clock
        self._problem = ""

    async def run(self) -> None:
        """Poll the key files every few seconds, until cancelled."""
        while self._source is not None:
            await self._clock.sleep(_POLL_S)
            try:
                keys = self._source.read()
                if keys != self._keys:
                    self._gossip.set_keys(keys)
                    self._keys = keys
                    _log.info("gossip uses changed keys", keys=len(keys))
                self._problem = ""
            except DecubeError as error:
                if error.message != self._problem:
                    _log.error("gossip keeps its keys", error=error.message)
                self._problem = error.message
