"""Encrypts single fields, each with a key of its table and field; see `kit.encryption`.

The primary key is authenticated with the value, so a value cannot be copied to another row.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.db.errors import SecretNeeded, UnreadableRow
from decube.kit.crypto import encryption
from decube.kit.crypto.encryption import UnknownSecret, UnreadableValue

if TYPE_CHECKING:
    from collections.abc import Sequence


class Encryption:
    """The secrets of a database. Without any, encrypted fields cannot be written or read."""

    def __init__(self, secrets: Sequence[str | bytes] = ()) -> None:
        """Accept secrets. Raises `Invalid` for one that can be guessed."""
        self._encryption = encryption.Encryption(secrets, "decube.db")

    def encrypt(self, value: bytes, field: str, key: bytes) -> str:
        """Encrypt the value of a field, such as `default/user/token`, in the row with a key."""
        try:
            return self._encryption.encrypt(value, field, key)
        except UnknownSecret as error:
            raise SecretNeeded(
                f"{field} is encrypted: open the database with secrets=[...]"
            ) from error

    def decrypt(self, stored: object, field: str, key: bytes) -> bytes:
        """Decrypt the value of a field. Raises `SecretNeeded` and `UnreadableRow`."""
        try:
            return self._encryption.decrypt(stored, field, key)
        except UnknownSecret as error:
            raise SecretNeeded(f"{error.message}: add it to secrets=[...]") from error
        except UnreadableValue as error:
            raise UnreadableRow(error.message) from error
