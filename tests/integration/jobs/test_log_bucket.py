"""Servers share logs in a bucket."""

from __future__ import annotations

import asyncio
import hashlib
import os
from typing import TYPE_CHECKING

import pytest
from tests.support.clouds.s3 import BUCKET, S3Server, s3_server
from tests.support.jobs.logs import LOG, logs_in, running, text_of
from tests.support.waiting import WAIT_S_MAX

from decube.archives.location.factory import open_location
from decube.jobs.artifacts.storage import FileStorage
from decube.kit.errors import Conflict, Invalid, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from decube.jobs.logs.service import LogService


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch) -> Iterator[S3Server]:
    with s3_server() as server:
        for name, value in server.environment.items():
            monkeypatch.setenv(name, value)
        yield server


def server_of() -> LogService:
    return logs_in(open_location(f"s3://{BUCKET}/prefix", os.environ), is_shared=True)


async def follow(logs: LogService) -> bytes:
    async with asyncio.timeout(WAIT_S_MAX):
        log = await logs.reader.select(str(LOG.run), LOG.attempt)
        return b"".join([chunk async for chunk in logs.reader.follow(log, 0)])


async def send(logs: LogService, content: bytes, offset: int, *, is_end: bool) -> int:
    """Append as an executor: after a conflict, from the offset that the server names."""
    try:
        return await logs.writer.append(LOG, offset, content[offset:], is_end=is_end)
    except Conflict as error:
        start = int(str(error.details["offset"]))
        return await logs.writer.append(LOG, start, content[start:], is_end=is_end)


async def test_an_executor_changes_the_server_while_both_are_followed(bucket: S3Server) -> None:
    async with running(server_of()) as a, running(server_of()) as b:
        following = [asyncio.create_task(follow(logs)) for logs in (a, b)]
        content, offset = b"", 0
        for number in range(20):
            content += b"line %d\n" % number
            offset = await send((a, b)[number // 5 % 2], content, offset, is_end=number == 19)
        assert await asyncio.gather(*following) == [content] * 2
    assert await text_of(server_of()) == content
    assert all(key.startswith("prefix/job-logs/") for key in bucket.object_keys())


async def test_a_rejection_by_the_bucket_is_not_one_of_the_executor(bucket: S3Server) -> None:
    """An executor gave up its log, as if the server had rejected its own token."""
    bucket.require_keys(required=True)
    with pytest.raises(Unavailable, match="cannot continue the log"):
        await server_of().writer.append(LOG, 5, b"text")


async def test_the_files_of_runs_are_shared_and_verified_too(bucket: S3Server) -> None:
    a, b = (FileStorage(server_of().storage.location, 1 << 30) for _ in range(2))
    content = bytes(range(256)) * 10_000
    sha256 = hashlib.sha256(content).hexdigest()

    async def chunks() -> AsyncIterator[bytes]:
        yield content

    with pytest.raises(Invalid, match="has the SHA-256"):
        await a.write("", "0" * 64, chunks())
    await a.write("", sha256, chunks())
    assert bucket.object_keys() == [f"prefix/job-files/uploads/{sha256}"]
    size = await b.size("", sha256)
    assert b"".join([chunk async for chunk in b.read("", sha256, 0, size)]) == content
