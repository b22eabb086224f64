"""`decube store` reads the files of a stopped store."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

from tests.support.cli import Cli
from tests.support.store.backends import Scene, embedded

if TYPE_CHECKING:
    from pathlib import Path

USAGE = 2
UNAVAILABLE = 7
CORRUPT = 12
MOMENT = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z")

cli = Cli(reason="`decube store` reads the files of a stopped server")


async def test_dump_log_prints_entries_as_text_or_json(tmp_path: Path) -> None:
    async with embedded(tmp_path) as store:
        scene = Scene(store, "embedded", b"")
        await scene.put("a", b"one")
        await scene.put("b", b"\xff")
        await scene.delete("a")
        await store.lease_grant(60)
    output = cli("store", "dump-log", "--data-dir", str(tmp_path), "-o", "json").stdout
    put, binary, delete, grant = (json.loads(line) for line in output.splitlines())
    assert (put["sequence"], put["revision"], put["kind"]) == (1, 2, "write")
    (change,) = put["changes"]
    assert (change["type"], change["key"], change["value"]) == ("put", "a", "one")
    assert binary["changes"][0]["value_base64"] == "/w=="
    assert delete["changes"] == [{"type": "delete", "key": "a"}]
    assert (grant["kind"], grant["revision"], grant["ttl_s"]) == ("lease_grant", 4, 60)
    moments = (put["written_at"], grant["written_at"], grant["expires_at"])
    assert all(MOMENT.fullmatch(moment) for moment in moments), moments
    lines = cli("store", "dump-log", "--data-dir", str(tmp_path)).stdout.splitlines()
    assert lines[0] == f"1 {put['written_at']} revision=2 write put 'a'"


async def test_dump_log_rejects_a_store_that_is_in_use(tmp_path: Path) -> None:
    async with embedded(tmp_path):
        rejected = cli("store", "dump-log", "--data-dir", str(tmp_path))
    assert (rejected.returncode, rejected.stdout) == (UNAVAILABLE, "")
    assert "is in use" in rejected.stderr
    assert "--address" not in rejected.stderr


async def test_dump_log_rejects_missing_and_foreign_files(tmp_path: Path) -> None:
    async with embedded(tmp_path) as store:
        await Scene(store, "embedded", b"").put("a")
    dump, data_dir = ("store", "dump-log"), ("--data-dir", str(tmp_path))
    for arguments in ((), (*data_dir, "--file", "x.frames")):
        rejected = cli(*dump, *arguments)
        assert rejected.returncode == USAGE
        assert "--data-dir or --file" in rejected.stderr
    absent = cli(*dump, "--file", str(tmp_path / "absent.frames"))
    assert absent.returncode == USAGE
    assert "there is no file" in absent.stderr
    segment = tmp_path / "00000000000000000001.log"
    another = cli(*dump, "--file", str(segment))
    assert another.returncode == CORRUPT
    assert "a file of another kind" in another.stderr
    for name, content in (("words.txt", b"some words " * 20), ("empty", b"")):
        foreign = tmp_path / name
        foreign.write_bytes(content)
        rejected = cli(*dump, "--file", str(foreign))
        assert rejected.returncode == USAGE
        assert "is not a file of writes that were not replicated" in rejected.stderr
        assert "restore" not in rejected.stderr
