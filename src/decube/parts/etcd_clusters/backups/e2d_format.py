"""Decodes e2d's snapshot file, whose form follows from its first bytes.

    database                                                  plain: a bbolt file
    1f 8b ...                                                 gzip, of either of the others
    "ENCRYPTED:" size iv[16] ciphertext[size] mac[32]         AES-256-CTR, then HMAC-SHA-512/256

`size` is a signed varint, as in protobuf's `sint64`. The MAC covers the plain text, with the same
key. e2d overwrites a longer file without shortening it, so the rest of an earlier one can follow.

The database is returned before the MAC and the checksum of gzip are known: it must not be used
before the end of the stream.
"""

from __future__ import annotations

import hashlib
import zlib
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Damaged, Denied
from decube.parts.etcd_clusters.backups.database import HEAD_BYTES, TRAILER_BYTES, database_bytes

if TYPE_CHECKING:
    from collections.abc import Iterator

E2D_SNAPSHOT: Final = "e2d's snapshot"
PIECE_BYTES: Final = 1 << 20
_GZIP: Final = b"\x1f\x8b"
_GZIP_WINDOW: Final = 31
_ENCRYPTED: Final = b"ENCRYPTED:"
_IV_BYTES: Final = 16
_MAC_BYTES: Final = 32
_VARINT_BYTES_MAX: Final = 10


def decode_e2d_snapshot(pieces: Iterator[bytes], key: bytes | None) -> Iterator[bytes]:
    """Yield the database, and then its SHA-256 as etcd writes it.

    Raises `Damaged`, and `Denied` without the right key.
    """
    source = _ByteReader(pieces)
    is_plain = True
    if source.peek(len(_GZIP)) == _GZIP:
        source, is_plain = _ByteReader(_decompressed(source)), False
    is_encrypted = source.peek(len(_ENCRYPTED)) == _ENCRYPTED
    if is_encrypted:
        if key is None:
            raise Denied(
                f"{E2D_SNAPSHOT} is encrypted, and there is no key to decrypt it",
                hint="set caKey to the private key of the CA that e2d used",
            )
        source, is_plain = _ByteReader(_decrypted(source, key)), False
    remaining = database_bytes(source.peek(HEAD_BYTES))
    if remaining is None and is_encrypted:
        raise Denied(f"the private key of the CA does not decrypt {E2D_SNAPSHOT}")
    if remaining is None:
        raise Damaged(f"{E2D_SNAPSHOT} is damaged: it does not begin as a database of etcd")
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
            raise Damaged(f"{E2D_SNAPSHOT} is damaged: it ends too early")
        taken, self._buffer = self._buffer[:size_max], self._buffer[size_max:]
        return taken

    def read_exactly(self, size: int) -> bytes:
        """Consume exactly `size` bytes. Raises `Damaged` if the stream ends first."""
        if len(self.peek(size)) < size:
            raise Damaged(f"{E2D_SNAPSHOT} is damaged: it ends too early")
        return self.read_some(size)

    def expect_end(self, rest_bytes_max: int) -> None:
        """Read to the end of the stream. Raises `Damaged` if too many bytes remain."""
        if len(self.peek(rest_bytes_max + 1)) > rest_bytes_max:
            raise Damaged(f"{E2D_SNAPSHOT} is damaged: it is longer than its database")


def _decompressed(source: _ByteReader) -> Iterator[bytes]:
    decompressor = zlib.decompressobj(_GZIP_WINDOW)
    try:
        while not decompressor.eof:
            # A few bytes can expand to many.
            piece = decompressor.unconsumed_tail or source.read_some(PIECE_BYTES)
            yield decompressor.decompress(piece, PIECE_BYTES)
    except zlib.error as error:
        raise Damaged(f"{E2D_SNAPSHOT} is damaged: it does not decompress") from error


def _decrypted(source: _ByteReader, key: bytes) -> Iterator[bytes]:
    from cryptography.exceptions import InvalidSignature  # noqa: PLC0415 - only where it is used
    from cryptography.hazmat.primitives import hashes  # noqa: PLC0415
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes  # noqa: PLC0415
    from cryptography.hazmat.primitives.hmac import HMAC  # noqa: PLC0415

    source.read_exactly(len(_ENCRYPTED))
    remaining = _read_size(source)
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
        raise Damaged(f"{E2D_SNAPSHOT} is damaged: its authentication code is wrong") from error


def _read_size(source: _ByteReader) -> int:
    """Read a signed varint, which must not be negative."""
    value = 0
    for position in range(_VARINT_BYTES_MAX):
        byte = source.read_exactly(1)[0]
        value |= (byte & 0x7F) << 7 * position
        if byte < 0x80:  # noqa: PLR2004 - the mark of the last byte
            if value & 1:
                break
            return value >> 1
    raise Damaged(f"{E2D_SNAPSHOT} is damaged: its size is wrong")
