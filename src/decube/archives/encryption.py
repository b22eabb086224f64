"""Encryption of chunks with age. `age --decrypt -i KEY chunk-0` reads them as well.

Recipients are public keys (`age1...`, ssh-ed25519 or ssh-rsa), so a server that creates snapshots
needs no secret. Only a restore reads the file with the private keys. pyrage holds the interpreter
for one whole call, so it gets its input in small pieces through Python: the event loop then runs
every few milliseconds.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.kit.errors import Damaged, Denied, Invalid, system_reason
from decube.kit.text import decode, expand_home

if TYPE_CHECKING:
    from collections.abc import Sequence
    from io import BufferedIOBase
    from pathlib import Path

    import pyrage

    Recipient = pyrage.x25519.Recipient | pyrage.ssh.Recipient
    PrivateKey = pyrage.x25519.Identity | pyrage.ssh.Identity

_KEY_FILE_BYTES_MAX: Final = 1 << 20
_WRONG_KEY: Final = "no matching keys"


class Recipients:
    """The public keys that chunks are encrypted for."""

    def __init__(self, recipients: Sequence[Recipient]) -> None:
        self._recipients = tuple(recipients)

    @classmethod
    def parse(cls, texts: Sequence[str]) -> Recipients:
        """Read public keys. Raises `Invalid`."""
        import pyrage  # noqa: PLC0415 - only where snapshots are encrypted

        recipients: list[Recipient] = []
        for text in texts:
            kind = pyrage.ssh if text.startswith("ssh-") else pyrage.x25519
            try:
                recipients.append(kind.Recipient.from_str(text.strip()))
            except pyrage.RecipientError as error:
                raise Invalid(
                    f'"{text}" is not a recipient: write an age public key (age1...) or an SSH one',
                    field="snapshot.encryption.recipients",
                ) from error
        return cls(recipients)

    def encrypt(self, pieces: Sequence[bytes]) -> list[bytes]:
        """Encrypt a chunk. Slow: call it in a thread."""
        import pyrage  # noqa: PLC0415

        encrypted = _PiecesWriter()
        pyrage.encrypt_io(
            _cast_to_file(_PiecesReader(pieces)), _cast_to_file(encrypted), self._recipients
        )
        return encrypted.pieces


class DecryptionKeys:
    """The private keys that decrypt chunks. `origin` is their file, for messages."""

    def __init__(self, keys: Sequence[PrivateKey], origin: str) -> None:
        self._keys = tuple(keys)
        self.origin = origin

    @classmethod
    def load(cls, path: Path) -> DecryptionKeys:
        """Read a file made by `age-keygen`, or an SSH private key.

        Raises `Invalid`, whose text contains nothing of the file.
        """
        import pyrage  # noqa: PLC0415 - only where snapshots are encrypted

        try:
            with expand_home(path).open("rb") as file:
                content = file.read(_KEY_FILE_BYTES_MAX)
        except OSError as error:
            reason = system_reason(error)
            raise Invalid(f"cannot read the identity file {path}: {reason}") from error
        identities: list[PrivateKey] = []
        try:
            # Editors and copies add white space, and Windows saves UTF-16.
            lines = [line.strip() for line in decode(content).splitlines()]
            if any("PRIVATE KEY-----" in line for line in lines):
                identities.append(pyrage.ssh.Identity.from_buffer("\n".join([*lines, ""]).encode()))
            else:
                keys = [line for line in lines if line and line[0] != "#"]
                identities += [pyrage.x25519.Identity.from_str(key) for key in keys]
        except pyrage.IdentityError, ValueError:
            identities = []
        if not identities:
            # Without a cause: its text can contain a part of the key.
            raise Invalid(f"the identity file {path} contains no usable age or SSH private key")
        return cls(identities, str(path))

    def merged_with(self, other: DecryptionKeys) -> DecryptionKeys:
        """Return the union of two sets of keys."""
        return DecryptionKeys([*self._keys, *other._keys], f"{self.origin} and {other.origin}")

    def decrypt(self, pieces: Sequence[bytes], name: str) -> list[bytes]:
        """Decrypt a chunk. Slow: call it in a thread. Raises `Denied` and `Damaged`."""
        import pyrage  # noqa: PLC0415

        decrypted, wrong_key = _PiecesWriter(), f"none of the keys in {self.origin} decrypts {name}"
        if not self._keys:
            raise Denied(wrong_key)
        try:
            pyrage.decrypt_io(
                _cast_to_file(_PiecesReader(pieces)), _cast_to_file(decrypted), self._keys
            )
        except (pyrage.DecryptError, OSError) as error:
            # Damage after the header is an OSError.
            if _WRONG_KEY in str(error).lower():
                raise Denied(wrong_key) from error
            raise Damaged(f"{name} is damaged: it does not decrypt") from error
        return decrypted.pieces


def missing_key_error(name: str) -> Denied:
    """Return the error for an encrypted archive when no decryption key is configured."""
    return Denied(
        f"{name} is encrypted, and there is no key to decrypt it",
        hint="set snapshot.encryption.identity_file to the file with the private key; commands "
        "that need no server have --identity-file",
    )


class _PiecesReader:
    """A readable file object over a sequence of byte strings, for pyrage."""

    def __init__(self, pieces: Sequence[bytes]) -> None:
        self._pieces = iter(pieces)
        self._piece = memoryview(b"")

    def read(self, size: int) -> bytes:
        while not self._piece:
            next_piece = next(self._pieces, None)
            if next_piece is None:
                return b""
            self._piece = memoryview(next_piece)
        part, self._piece = self._piece[:size], self._piece[size:]
        return bytes(part)


class _PiecesWriter:
    """A file that keeps the pieces that pyrage writes."""

    def __init__(self) -> None:
        self.pieces: list[bytes] = []

    def write(self, piece: bytes) -> int:
        self.pieces.append(bytes(piece))
        return len(piece)

    def flush(self) -> None:
        """Do nothing, because writes are not buffered."""


def _cast_to_file(stream: _PiecesReader | _PiecesWriter) -> BufferedIOBase:
    """Cast to the file type that pyrage declares; it calls only the methods above."""
    return cast("BufferedIOBase", stream)
