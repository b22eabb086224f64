"""Databases are opened in a directory and on a server, with and without an event loop."""

from __future__ import annotations

import subprocess
import sys
import threading
from typing import TYPE_CHECKING

import pytest

from decube.db import AutoIncrement, Conflict, Indexed, Table, Unavailable, open_directory, sync
from decube.kit.errors import Invalid
from decube.store.embedded import EmbeddedOptions, EmbeddedStore

if TYPE_CHECKING:
    from pathlib import Path

HEAVY = ("grpc", "google", "cryptography", "litestar", "structlog", "prometheus_client")


class Note(Table):
    id: AutoIncrement = 0
    text: Indexed[str]


def test_the_import_is_light() -> None:
    program = (
        "import sys; import decube.db.sync; "
        f"print([name for name in {HEAVY} if name in sys.modules], 'decube.daemon' in sys.modules)"
    )
    printed = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True
    )
    assert printed.stdout.strip() == "[] False"


async def test_rows_are_in_the_directory(tmp_path: Path) -> None:
    async with open_directory(tmp_path / "data") as db:
        await db.insert(Note(text="kept"))
        with pytest.raises(Unavailable, match="in use by process"):
            await open_directory(tmp_path / "data")
    db = await open_directory(str(tmp_path / "data"))
    assert (await db.select(Note).one()).text == "kept"
    await db.close()


def fail(tx: sync.Transaction) -> None:
    tx.delete(Note, 1)
    raise ZeroDivisionError


def test_the_same_works_without_an_event_loop(tmp_path: Path) -> None:
    with sync.open_directory(tmp_path) as db:
        assert db.insert(Note(text="a")).id == 1
        db.insert_many([Note(text="b"), Note(text="c")])
        with db.lock("notes", timeout=5) as lock, db.transaction(lock=lock) as tx:
            assert tx.select(Note).where(Note.text == "a").one().id == 1
            tx.update(Note(id=1, text="changed"))
        assert [note.text for note in db.select(Note).order_by(Note.text)] == ["b", "c", "changed"]
        for note in db.select(Note):
            assert note.text == "changed"
            break
        with pytest.raises(ZeroDivisionError):
            db.retry(fail)
        assert db.select(Note).count() == 3


def test_threads_share_a_database(tmp_path: Path) -> None:
    def rename(tx: sync.Transaction) -> None:
        note = tx.get(Note, 1)
        assert note is not None
        tx.update(Note(id=1, text=note.text + "x"))

    with sync.open_directory(tmp_path) as db:
        db.insert(Note(text=""))
        threads = [threading.Thread(target=db.retry, args=(rename,)) for _ in range(5)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert db.select(Note).one().text == "x" * 5


def test_retries_have_a_limit(tmp_path: Path) -> None:
    tries = []

    def conflict(tx: sync.Transaction) -> None:
        tries.append(tx)
        raise Conflict("always")

    with sync.open_directory(tmp_path) as db:
        with pytest.raises(Conflict):
            db.retry(conflict, attempts=2)
        assert len(tries) == 2


async def test_an_invalid_argument_leaves_the_directory_free(tmp_path: Path) -> None:
    """It stayed locked until the program ended."""
    with pytest.raises(Invalid):
        await open_directory(tmp_path, secrets=["short"])
    await (await open_directory(tmp_path)).close()


async def test_short_programs_do_not_accumulate_history(tmp_path: Path) -> None:
    """Only a program that ran for five minutes removed any."""
    for _ in range(5):
        async with open_directory(tmp_path) as db:
            await db.delete(Note, (await db.insert(Note(text="x" * 10_000))).id)
    store = await EmbeddedStore.open(EmbeddedOptions(log_dir=tmp_path))
    size_bytes = (await store.status()).db_size_bytes
    await store.close()
    assert size_bytes < 70_000


def test_a_list_of_endpoints_is_rejected_with_the_right_call() -> None:
    """The error was "Invalid IPv6 URL"."""
    with pytest.raises(Invalid, match=r"connect\(\*urls\)"):
        sync.connect(["127.0.0.1:1"])


@pytest.mark.parametrize(
    "call", ["use()", "thread = Thread(target=use); thread.start(); thread.join()"]
)
def test_a_program_opens_one_database_after_another(tmp_path: Path, call: str) -> None:
    """Mimalloc crashed in a thread that reused the id of the one that had loaded it."""
    program = f"""
import sys, time
from threading import Thread
from decube.db import sync
def use():
    with sync.open_directory(sys.argv[1]):
        print("open")
for _ in range(4):
    {call}
    time.sleep(0.05)  # `join` returns before the thread has ended
"""
    output = subprocess.check_output([sys.executable, "-c", program, tmp_path], text=True)
    assert output.split() == ["open"] * 4
