"""Encrypts the secrets of jobs with their keys in the cluster's keyring."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from decube.keyring.keys import SecretMissing
from decube.kit.encryption import UnknownSecret, secret_id
from decube.kit.errors import Invalid, Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.keyring.service import Keyring


class KeyMissing(Unavailable):
    """This server cannot encrypt or decrypt until it has the cluster secret, or a key file."""


class SecretKeys:
    """Encrypts and decrypts. Every method can raise `KeyMissing`."""

    def __init__(self, keyring: Keyring) -> None:
        self._keyring = keyring

    async def ensure_stored(self) -> None:
        """Make sure that the store has a key. Call it before `encrypt`."""
        with _as_key_missing():
            await self._keyring.ensure_jobs_key()

    async def refresh(self) -> None:
        """Learn the current keys, without creating one."""
        with _as_key_missing():
            await self._keyring.refresh()
        if self._keyring.stored.jobs:
            await self.ensure_stored()

    def encrypt(self, value: bytes, purpose: str, owner: str) -> str:
        """Encrypt with the current key. The result is only valid for its purpose and owner."""
        return self._keyring.jobs.encrypt(value, purpose, owner.encode())

    def decrypt(self, text: str, purpose: str, owner: str) -> bytes:
        """Decrypt. Raises `Corrupt` for a changed text."""
        try:
            return self._keyring.jobs.decrypt(text, purpose, owner.encode())
        except UnknownSecret as error:
            raise KeyMissing(
                f"{owner or purpose} was encrypted with the key {secret_id(text)}, which this "
                "server does not have",
                reason="key_missing",
                hint="give it the cluster secret of the other servers, or add the key as a line "
                f"to {self._keyring.sources.jobs_file}",
            ) from error

    def is_current(self, text: str) -> bool:
        """Return whether a text was encrypted with the current key."""
        return self._keyring.jobs.is_current(text)


@contextmanager
def _as_key_missing() -> Iterator[None]:
    """Report a problem of the server's files as such, not as a mistake of the client."""
    try:
        yield
    except (SecretMissing, Invalid) as error:
        hint = error.details.get("hint", "")
        raise KeyMissing(error.message, reason="key_missing", hint=hint) from error
