"""Repositories are copied to a real `CopyStore` over a pair of sockets."""

from __future__ import annotations

import asyncio
import hashlib
import socket
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest

from decube.agent.backups.copies import CopyStore
from decube.archives.location.directory import DirectoryLocation
from decube.backups.copies import protocol
from decube.backups.copies.holder import Holder, RemoteCopy
from decube.backups.copies.repositories import copy_repositories
from decube.kit.clock import SystemClock
from decube.kit.errors import Corrupt, Exhausted, Unavailable
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path


class Link:
    """The server's end of a link."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.read, self.close = partial(reader.read, 1 << 16), writer.close
        self._writer = writer

    async def read_response_headers(self) -> tuple[int, Any, bool]:
        return protocol.ACCEPTED, [], False

    async def write(self, data: bytes) -> None:
        self._writer.write(data)


class Disks:
    """A server's directory, and the copy of it. It also stands for restic as the inspector."""

    def __init__(self, top: Path, target: RemoteCopy) -> None:
        self.original, self.copy = top / "server", top / "node" / "copies" / "server"
        self.target, self.is_sound, self.is_needed = target, True, True
        for content in ("objects", "volumes"):
            self.add(f"{content}/snapshots", content.encode())
            (self.original / "backups/shop" / content / "config").write_text(content)

    def add(self, folder: str, content: bytes) -> str:
        name = hashlib.sha256(content).hexdigest()
        key = f"backups/shop/{folder}/{name[:2] + '/' if 'data' in folder else ''}{name}"
        (self.original / key).parent.mkdir(parents=True, exist_ok=True)
        (self.original / key).write_bytes(content)
        return key

    async def run(self) -> None:
        await copy_repositories(DirectoryLocation(self.original), self.target, "shop", self)

    async def check(self, *_: object, **__: object) -> None:
        if not self.is_sound:
            raise Corrupt("a pack is missing")

    async def are_needed(self, *_: object, **__: object) -> bool:
        return self.is_needed

    def is_due(self, sha256: str) -> bool:
        return bool(sha256)


@pytest.fixture
async def disks(tmp_path: Path) -> AsyncIterator[Disks]:
    store, tasks = CopyStore(tmp_path / "node"), list[asyncio.Task[None]]()

    async def serve(link: Link, reader: asyncio.StreamReader) -> None:
        try:
            with suppress(OSError):
                await store.serve(reader, link.write)
        finally:
            link.close()

    async def dial(_node: str) -> Any:  # noqa: ANN401 - an AgentLink
        ours, theirs = [await asyncio.open_connection(sock=end) for end in socket.socketpair()]
        tasks.append(asyncio.create_task(serve(Link(*theirs), theirs[0])))
        return Link(*ours)

    holder = Holder("one", dial, SystemClock())
    yield Disks(tmp_path, RemoteCopy(holder, "server"))
    holder.close()
    await cancel_and_wait(*tasks)


async def test_a_damaged_file_and_what_needs_it_are_not_copied(disks: Disks) -> None:
    (disks.original / disks.add("volumes/data", b"pack")).write_bytes(b"rot!")
    with pytest.raises(Corrupt, match="SHA-256"):
        await disks.run()
    assert [path.name for path in disks.copy.rglob("*") if path.is_file()] == ["config"]


async def test_a_file_that_has_changed_on_the_node_is_replaced(disks: Disks) -> None:
    pack = disks.copy / disks.add("volumes/data", b"pack")
    await disks.run()
    pack.write_bytes(b"rot!")
    await disks.run()
    assert pack.read_bytes() == b"pack"


async def test_a_missing_file_leaves_the_copy_only_if_nothing_needs_it(disks: Disks) -> None:
    keys = disks.add("volumes/data", b"pack"), disks.add("volumes/snapshots", b"failed")
    await disks.run()
    for key in keys:
        (disks.original / key).unlink()
    await disks.run()
    disks.is_needed = disks.is_sound = False
    with pytest.raises(Corrupt):
        await disks.run()
    assert all((disks.copy / key).exists() for key in keys)
    disks.is_sound = True
    await disks.run()
    assert not any((disks.copy / key).exists() for key in keys)


async def test_a_lost_manifest_keeps_all_files(disks: Disks) -> None:
    keys = disks.add("volumes/data", b"pack"), disks.add("objects/snapshots", b"lost")
    await disks.run()
    for key in keys:
        (disks.original / key).unlink()
    disks.is_needed = False
    await disks.run()
    assert all((disks.copy / key).exists() for key in keys)


async def test_a_node_keeps_its_reserve_and_its_other_files(disks: Disks) -> None:
    with pytest.raises(Exhausted, match="node one: the copy needs"):
        await disks.target.require_room("the copy", 1 << 52)
    with pytest.raises(Unavailable, match="not a request"):
        await disks.target.read("../../kubeconfig", 0, 1)
