"""All entries of a copied log count as committed, except one that a crash cut off."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.etcd_clusters.backups import wal
from decube.kit.errors import Damaged

if TYPE_CHECKING:
    from pathlib import Path

ENTRY, STATE = 2, 3
BLANK = bytes(4096)


def entry(term: int, index: int, data: bytes = b"a write") -> tuple[int, bytes]:
    return ENTRY, bytes([0x10, term, 0x18, index, 0x22, len(data)]) + data


def state(term: int, vote: int, commit: int) -> tuple[int, bytes]:
    return STATE, bytes([0x08, term, 0x10, vote, 0x18, commit])


def log(*records: tuple[int, bytes]) -> bytes:
    """Return a log as etcd writes it."""
    content, crc = b"", 0
    for kind, data in records:
        crc = wal._crc32c(crc, data)
        content += wal._encode_wal_frame(kind, crc, data)
    return content


def committed(directory: Path) -> tuple[int, int, int]:
    """Return term, vote and commit index of the last state in a log."""
    records = wal._read_wal_file(max(directory.glob("*.wal")))
    fields = [
        dict(wal._parse_protobuf_fields(entry.data)) for entry in records if entry.kind == STATE
    ]
    return fields[-1][1], fields[-1][2], fields[-1][3]  # type: ignore[return-value]


def test_the_checksum_is_that_of_etcd() -> None:
    assert wal._crc32c(0, b"123456789") == 0xE3069283


def test_the_last_entry_is_committed(tmp_path: Path) -> None:
    content = log(state(2, 9, 1), entry(2, 1), entry(3, 2))
    (tmp_path / "1.wal").write_bytes(content + BLANK)
    assert wal.commit_all(tmp_path) == 2
    assert committed(tmp_path) == (3, 9, 2)
    assert (tmp_path / "1.wal").stat().st_size == len(content) + len(BLANK)
    assert (tmp_path / "1.wal").read_bytes().startswith(content)


def test_an_entry_that_was_cut_off_is_dropped(tmp_path: Path) -> None:
    content = log(state(2, 9, 1), entry(2, 1), entry(2, 2), entry(2, 3, b"x" * 100))
    torn = content[:-50] + bytes(50)
    (tmp_path / "1.wal").write_bytes(torn + BLANK)
    assert wal.commit_all(tmp_path) == 2
    assert committed(tmp_path) == (2, 9, 2)
    records = wal._read_wal_file(tmp_path / "1.wal")
    assert [entry.kind for entry in records] == [STATE, ENTRY, ENTRY, STATE]


def test_a_new_file_continues_the_one_before(tmp_path: Path) -> None:
    (tmp_path / "1.wal").write_bytes(log(entry(2, 7)))
    (tmp_path / "2.wal").write_bytes(log(state(2, 9, 6)) + BLANK)
    assert wal.commit_all(tmp_path) == 7
    assert committed(tmp_path) == (2, 9, 7)


def test_a_directory_without_a_log_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(Damaged, match="there is no log"):
        wal.commit_all(tmp_path)
    (tmp_path / "1.wal").write_bytes(BLANK)
    with pytest.raises(Damaged, match="cannot be read"):
        wal.commit_all(tmp_path)
