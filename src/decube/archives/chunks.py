"""Encodes and decodes chunks: optionally compressed with zstd, then encrypted with age.

Both classes take pieces as they arrive, from any thread, one call at a time. Compression needs a
few MiB of memory. Encryption needs the whole chunk, so encrypted chunks are smaller.
"""

from __future__ import annotations

import hashlib
from compression import zstd
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube.archives.manifest import CHUNK_BYTES_MAX, ChunkEntry
from decube.kit.errors import Damaged

if TYPE_CHECKING:
    from decube.archives.encryption import DecryptionKeys, Recipients
    from decube.archives.manifest import Compression, Encryption

ENCRYPTED_CHUNK_BYTES: Final = 16 << 20
_LEVEL: Final = 3
_DECODED_PIECE_BYTES: Final = 1 << 20


@dataclass(frozen=True, slots=True)
class ChunkFormat:
    """The compression, encryption and size of chunks."""

    compression: Compression = "none"
    recipients: Recipients | None = None
    chunk_bytes: int = CHUNK_BYTES_MAX

    @property
    def is_plain(self) -> bool:
        """Whether chunks are stored without compression and encryption."""
        return self.compression == "none" and self.recipients is None

    @property
    def encryption(self) -> Encryption:
        """The value of `encryption` in the manifest."""
        return "none" if self.recipients is None else "age"

    @property
    def plain_bytes_max(self) -> int:
        """The maximum size of a chunk before compression and encryption."""
        chunk_bytes_max = ENCRYPTED_CHUNK_BYTES if self.recipients else CHUNK_BYTES_MAX
        return min(self.chunk_bytes, chunk_bytes_max)


class ChunkEncoder:
    """Compresses, encrypts and hashes one chunk, and creates its manifest entry."""

    def __init__(self, form: ChunkFormat) -> None:
        self._recipients = form.recipients
        # The caller already has the hash of an unchanged part.
        self._hash = None if form.is_plain else hashlib.sha256()
        self._to_encrypt: list[bytes] = []
        self._compressor = None
        if form.compression == "zstd":
            # zstd's own checksum finds damage even if a restore skips the hashes.
            options: dict[int, int] = {
                zstd.CompressionParameter.compression_level: _LEVEL,
                zstd.CompressionParameter.checksum_flag: 1,
            }
            self._compressor = zstd.ZstdCompressor(options=options)
        self.plain_bytes = 0
        self.stored_bytes = 0

    def add(self, piece: bytes) -> list[bytes]:
        """Encode a piece of the dump, and return any output that is ready to store."""
        self.plain_bytes += len(piece)
        return self._encrypt_or_hash_pieces(
            [self._compressor.compress(piece) if self._compressor else piece]
        )

    def finish(self) -> list[bytes]:
        """Flush the encoder, and return the chunk's last bytes to store."""
        last = self._encrypt_or_hash_pieces([self._compressor.flush()] if self._compressor else [])
        if self._recipients is None:
            return last
        return self._hash_and_count_pieces(self._recipients.encrypt(self._to_encrypt))

    def manifest_entry(self, name: str, plain_sha256: str) -> ChunkEntry:
        """Return the finished chunk's entry; `plain_sha256` is the hash of its part of the dump."""
        sha256 = plain_sha256 if self._hash is None else self._hash.hexdigest()
        return ChunkEntry(name, self.plain_bytes, self.stored_bytes, sha256)

    def _encrypt_or_hash_pieces(self, pieces: list[bytes]) -> list[bytes]:
        filled = [piece for piece in pieces if piece]
        if self._recipients is None:
            return self._hash_and_count_pieces(filled)
        self._to_encrypt += filled
        return []

    def _hash_and_count_pieces(self, pieces: list[bytes]) -> list[bytes]:
        for piece in pieces:
            if self._hash is not None:
                self._hash.update(piece)
            self.stored_bytes += len(piece)
        return pieces


class ChunkDecoder:
    """Verifies, decrypts and decompresses one chunk. `title` identifies it in errors.

    Without `check_hash`, most damage is still found by zstd's checksum, by age and by the length.
    """

    def __init__(
        self,
        title: str,
        entry: ChunkEntry,
        compression: Compression,
        keys: DecryptionKeys | None,
        *,
        check_hash: bool,
    ) -> None:
        self._title = title
        self._entry = entry
        self._keys = keys
        self._hash = hashlib.sha256() if check_hash else None
        self._encrypted: list[bytes] = []
        self._decompressor = zstd.ZstdDecompressor() if compression == "zstd" else None
        self._plain_bytes = 0

    def add(self, piece: bytes) -> list[bytes]:
        """Decode a stored piece, and return any output that is ready. Raises `Damaged`."""
        if self._hash is not None:
            self._hash.update(piece)
        if self._keys is not None:
            self._encrypted.append(piece)
            return []
        return self._decode_to_plain_bytes(piece)

    def finish(self) -> list[bytes]:
        """Return the remaining plain bytes after all checks. Raises `Damaged` and `Denied`."""
        if self._hash is not None and self._hash.hexdigest() != self._entry.sha256:
            raise Damaged(f"{self._title} is damaged: its SHA-256 differs from the manifest's")
        rest: list[bytes] = []
        if self._keys is not None:
            for piece in self._keys.decrypt(self._encrypted, self._title):
                rest += self._decode_to_plain_bytes(piece)
        is_complete = self._decompressor is None or self._decompressor.eof
        if not is_complete or self._plain_bytes != self._entry.plain_bytes:
            raise Damaged(f"{self._title} is damaged: it ends too early")
        return rest

    def _decode_to_plain_bytes(self, piece: bytes) -> list[bytes]:
        pieces = [piece] if self._decompressor is None else self._decompress_piece(piece)
        self._plain_bytes += sum(map(len, pieces))
        if self._plain_bytes > self._entry.plain_bytes:
            raise Damaged(f"{self._title} is damaged: it is longer than the manifest says")
        return pieces

    def _decompress_piece(self, piece: bytes) -> list[bytes]:
        pieces: list[bytes] = []
        decompressor = self._decompressor
        try:
            while decompressor is not None and not decompressor.eof:
                part = decompressor.decompress(piece, _DECODED_PIECE_BYTES)
                pieces.append(part)
                if sum(map(len, pieces)) > self._entry.plain_bytes:
                    break  # a few bytes can expand to terabytes
                piece = b""
                if decompressor.needs_input:
                    break
        except zstd.ZstdError as error:
            raise Damaged(f"{self._title} is damaged: it does not decompress") from error
        return pieces
