"""Databases of etcd in miniature, and e2d's snapshot file as its documentation describes it."""

from __future__ import annotations

import gzip
import hashlib
import os
import struct
from typing import TYPE_CHECKING, Any

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.hmac import HMAC
from tests.support.store.snapshots import noise, stream

from decube.etcd_clusters.backups.locations import open_backups
from decube.etcd_clusters.backups.settings import BackupSettings
from decube.kit.durations import Duration

if TYPE_CHECKING:
    from pathlib import Path

    from decube.etcd_clusters.backups.manifest import Backup
    from decube.etcd_clusters.backups.service import BackupService

PAGE_BYTES = 4096
CA_HASH = bytes(range(32))
CLUSTER_ID = "cdf818194e3a8c32"


def database(pages: int = 100, seed: int = 1) -> bytes:
    """Return a file that begins as bbolt's: a page header, and the `meta` with its checksum."""
    meta = struct.pack("<IIIIQQQQQ", 0xED0CDAED, 2, PAGE_BYTES, 0, 3, 0, 2, pages, seed)
    digest = 0xCBF29CE484222325
    for byte in meta:
        digest = ((digest ^ byte) * 0x100000001B3) & (2**64 - 1)
    head = struct.pack("<QHHI", 0, 4, 0, 0) + meta + struct.pack("<Q", digest)
    return head + noise(pages * PAGE_BYTES - len(head), seed)


def sent(content: bytes) -> bytes:
    """Return a database as etcd's Snapshot call sends it."""
    return content + hashlib.sha256(content).digest()


def e2d_file(content: bytes, *, compressed: bool = False, key: bytes | None = None) -> bytes:
    """Return e2d's snapshot file: encrypted, then compressed."""
    if key is not None:
        size, varint = 2 * len(content), b""
        while size > 127:
            varint, size = varint + bytes([size % 128 + 128]), size // 128
        iv = os.urandom(16)
        mac = HMAC(key, hashes.SHA512_256())
        mac.update(content)
        sealed = Cipher(algorithms.AES(key), modes.CTR(iv)).encryptor().update(content)
        content = b"ENCRYPTED:" + varint + bytes([size]) + iv + sealed + mac.finalize()
    return gzip.compress(content, 0 if key else 9) if compressed else content


def backups_in(directory: Path, key: bytes | None = None, **settings: Any) -> BackupService:  # noqa: ANN401
    """Open backups on the local disk, or where the settings say."""
    return open_backups(BackupSettings(**settings), directory, key)


async def create(backups: BackupService, content: bytes, revision: int = 7) -> Backup:
    """Create a backup of a database."""
    return await backups.create(
        stream(sent(content)), revision=revision, cluster_id=CLUSTER_ID, etcd_version="3.7.1"
    )


def seconds(number: float) -> Duration:
    """Return a duration."""
    return Duration.of_seconds(number)
