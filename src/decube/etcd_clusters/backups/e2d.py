"""Compatibility with e2d: its snapshot file as a read-only backup, and its encryption key.

The first bytes of the file identify its format:

    database                                              plain: a bbolt file
    1f 8b ...                                             gzip, of either of the others
    "ENCRYPTED:" size iv[16] ciphertext[size] mac[32]     AES-256-CTR, then HMAC-SHA-512/256

`size` is a signed varint, as in protobuf's `sint64`. The MAC covers the plain text, with the same
key. e2d overwrites a longer file without truncating it, so the rest of an earlier one can follow.
The database is yielded before the MAC and the gzip checksum are verified: it must not be used
before the stream ends.

e2d's key is the hash of the CA's private key. DeCube's own backups are encrypted with age, with a
key pair derived from the same hash, so every machine that has the CA's key can read them.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import re
import zlib
from typing import TYPE_CHECKING, Final

from decube.archives.encryption import DecryptionKeys, Recipients
from decube.archives.secret_keys import derive_identity
from decube.etcd_clusters.backups.database import HEAD_BYTES, TRAILER_BYTES, database_bytes
from decube.etcd_clusters.backups.manifest import Backup
from decube.kit.errors import Damaged, Denied, Invalid, NotFound, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Iterator

    from decube.archives.location.protocol import Location, StoredObject

E2D_ID: Final = "e2d"
_SUBJECT: Final = "e2d's snapshot"
PIECE_BYTES: Final = 1 << 20
_GZIP: Final = b"\x1f\x8b"
_GZIP_WINDOW: Final = 31
_ENCRYPTED: Final = b"ENCRYPTED:"
_IV_BYTES: Final = 16
_MAC_BYTES: Final = 32
_VARINT_BYTES_MAX: Final = 10
_PEM: Final = re.compile(rb"-----BEGIN [A-Z ]*PRIVATE KEY-----(.*?)-----END ", re.DOTALL)
_PURPOSE: Final = b"decube etcd backup, age"


class E2dFile:
    """The snapshot file of the etcd manager e2d, presented as a read-only backup."""

    def __init__(self, location: Location, name: str, key: bytes | None) -> None:
        self._location = location
        self._name = name
        self._key = key

    async def find(self) -> Backup | None:
        """Return e2d's snapshot file as a backup, or None if the file does not exist."""
        try:
            return self._describe_as_backup(await self._location.find(self._name))
        except NotFound:
            return None

    def _describe_as_backup(self, stored: StoredObject) -> Backup:
        return Backup(
            id=E2D_ID,
            created_at=stored.modified_at,
            revision=0,
            cluster_id="",
            etcd_version="",
            size_bytes=stored.size_bytes,
            checksum="",
            location=f"{self._location.url}/{self._name}",
        )

    async def database(self, backup: Backup) -> AsyncGenerator[bytes]:
        """Stream the etcd database and its SHA-256. Raises `Unavailable` if the file changes.

        The bytes must not be used before the end of the stream.
        """
        loop = asyncio.get_running_loop()

        def pieces() -> Iterator[bytes]:
            offset = 0
            length = self._location.range_bytes
            while True:
                reading = self._location.read(self._name, offset, length)
                piece = asyncio.run_coroutine_threadsafe(reading, loop).result()
                if not piece:
                    return
                offset += len(piece)
                yield piece

        decoded = decode_e2d_snapshot(pieces(), self._key)
        await self._require_file_unchanged(backup)
        while (piece := await asyncio.to_thread(next, decoded, None)) is not None:
            yield piece
        await self._require_file_unchanged(backup)

    async def _require_file_unchanged(self, backup: Backup) -> None:
        """Raise `Unavailable` if the file was replaced: range reads could mix two versions."""
        if self._describe_as_backup(await self._location.find(self._name)) != backup:
            raise Unavailable(f"{_SUBJECT} in {backup.location} has changed: try again")


def decode_e2d_snapshot(pieces: Iterator[bytes], key: bytes | None) -> Iterator[bytes]:
    """Yield the database, and then its SHA-256 as etcd writes it.

    Raises `Damaged`, and `Denied` without the right key.
    """
    source = _ByteReader(pieces)
    is_plain = True
    if source.peek(len(_GZIP)) == _GZIP:
        source, is_plain = _ByteReader(_decompress_stream(source)), False
    is_encrypted = source.peek(len(_ENCRYPTED)) == _ENCRYPTED
    if is_encrypted:
        if key is None:
            raise Denied(
                f"{_SUBJECT} is encrypted, and there is no key to decrypt it",
                hint="set caKey to the private key of the CA that e2d used",
            )
        source, is_plain = _ByteReader(_decrypt_stream(source, key)), False
    remaining = database_bytes(source.peek(HEAD_BYTES))
    if remaining is None and is_encrypted:
        raise Denied(f"the private key of the CA does not decrypt {_SUBJECT}")
    if remaining is None:
        raise Damaged(f"{_SUBJECT} is damaged: it does not begin as a database of etcd")
    digest = hashlib.sha256()
    while remaining:
        piece = source.read_some(remaining)
        remaining -= len(piece)
        digest.update(piece)
        yield piece
    if not is_plain:
        # Reaching the end verifies the gzip checksum and the MAC.
        source.expect_end(TRAILER_BYTES)
    yield digest.digest()


class _ByteReader:
    """A buffered reader over an iterator of byte chunks."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._buffer = b""

    def peek(self, size: int) -> bytes:
        """Return up to `size` bytes without consuming them."""
        while len(self._buffer) < size and (piece := next(self._pieces, None)) is not None:
            self._buffer += piece
        return self._buffer[:size]

    def read_some(self, size_max: int) -> bytes:
        """Consume between one and `size_max` bytes. Raises `Damaged` at the end of the stream."""
        if not self.peek(1):
            raise Damaged(f"{_SUBJECT} is damaged: it ends too early")
        taken, self._buffer = self._buffer[:size_max], self._buffer[size_max:]
        return taken

    def read_exactly(self, size: int) -> bytes:
        """Consume exactly `size` bytes. Raises `Damaged` if the stream ends first."""
        if len(self.peek(size)) < size:
            raise Damaged(f"{_SUBJECT} is damaged: it ends too early")
        return self.read_some(size)

    def expect_end(self, rest_bytes_max: int) -> None:
        """Read to the end of the stream. Raises `Damaged` if too many bytes remain."""
        if len(self.peek(rest_bytes_max + 1)) > rest_bytes_max:
            raise Damaged(f"{_SUBJECT} is damaged: it is longer than its database")


def _decompress_stream(source: _ByteReader) -> Iterator[bytes]:
    decompressor = zlib.decompressobj(_GZIP_WINDOW)
    try:
        while not decompressor.eof:
            # Bound the output, because a few compressed bytes can expand to many.
            piece = decompressor.unconsumed_tail or source.read_some(PIECE_BYTES)
            yield decompressor.decompress(piece, PIECE_BYTES)
    except zlib.error as error:
        raise Damaged(f"{_SUBJECT} is damaged: it does not decompress") from error


def _decrypt_stream(source: _ByteReader, key: bytes) -> Iterator[bytes]:
    from cryptography.exceptions import InvalidSignature  # noqa: PLC0415 - only where it is used
    from cryptography.hazmat.primitives import hashes  # noqa: PLC0415
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes  # noqa: PLC0415
    from cryptography.hazmat.primitives.hmac import HMAC  # noqa: PLC0415

    source.read_exactly(len(_ENCRYPTED))
    remaining = _read_varint_size(source)
    iv = source.read_exactly(_IV_BYTES)
    decryptor = Cipher(algorithms.AES256(key), modes.CTR(iv)).decryptor()
    mac = HMAC(key, hashes.SHA512_256())
    while remaining:
        piece = decryptor.update(source.read_some(min(remaining, PIECE_BYTES)))
        remaining -= len(piece)
        mac.update(piece)
        yield piece
    try:
        mac.verify(source.read_exactly(_MAC_BYTES))
    except InvalidSignature as error:
        raise Damaged(f"{_SUBJECT} is damaged: its authentication code is wrong") from error


def _read_varint_size(source: _ByteReader) -> int:
    """Read a signed varint, which must not be negative."""
    value = 0
    for position in range(_VARINT_BYTES_MAX):
        byte = source.read_exactly(1)[0]
        value |= (byte & 0x7F) << 7 * position
        if byte < 0x80:  # noqa: PLR2004 - the mark of the last byte
            if value & 1:
                break
            return value >> 1
    raise Damaged(f"{_SUBJECT} is damaged: its size is wrong")


def e2d_key(ca_key: bytes) -> bytes:
    """Return e2d's key for snapshots: the SHA-512/256 of a private key in PEM. Raises `Invalid`."""
    match = _PEM.search(ca_key)
    if match is None:
        raise Invalid("the key of the CA is not a private key in PEM")
    try:
        content = base64.b64decode(b"".join(match[1].split()), validate=True)
    except ValueError:
        # Drop the cause, because its message can contain part of the key.
        raise Invalid("the key of the CA is not a valid PEM file") from None
    return hashlib.new("sha512_256", content).digest()


def age_keys(key: bytes) -> tuple[Recipients, DecryptionKeys]:
    """Derive the age key pair for DeCube's own backups from e2d's key."""
    identity = derive_identity(key, _PURPOSE)
    return Recipients([identity.to_public()]), DecryptionKeys([identity], "the CA's private key")
