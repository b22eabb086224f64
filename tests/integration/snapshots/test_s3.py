"""Errors of S3 name their cause, and failed uploads leave no data in the bucket."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pytest
from tests.support.clouds.s3 import BUCKET
from tests.support.network.tcp_proxy import TcpProxy
from tests.support.store.snapshots import noise, stream

from decube.archives.location import bucket
from decube.kit.errors import Invalid, NotFound, Unauthenticated, Unavailable
from decube.snapshots.locations import open_location

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from tests.support.clouds.s3 import S3Server

    from decube.archives.location.protocol import Location

    Call = Callable[[Location], Awaitable[object]]

MIB = 1 << 20
KEY = "snapshots/a/chunk-0"
CALLS: dict[str, Call] = {
    "read": lambda location: location.read(KEY, 0, 1),
    "write": lambda location: location.write(KEY, stream(b"content")),
    "list_folders": lambda location: location.list_folders("snapshots"),
    "list_objects": lambda location: location.list_objects("snapshots"),
    "delete": lambda location: location.delete([KEY]),
}


@pytest.fixture(params=CALLS)
def call(request: pytest.FixtureRequest) -> Call:
    return CALLS[request.param]


async def test_a_missing_bucket_is_reported(s3: S3Server, call: Call) -> None:
    assert s3
    location = open_location("s3://no-such-bucket/prefix", os.environ)
    with pytest.raises(Invalid, match=r"s3://no-such-bucket/prefix.* there is no such bucket"):
        await call(location)


async def test_wrong_credentials_are_reported(s3: S3Server, call: Call) -> None:
    location = open_location(f"s3://{BUCKET}", os.environ)
    s3.require_keys(required=True)
    with pytest.raises(Unauthenticated, match="the access key is not known") as caught:
        await call(location)
    assert "AWS_ACCESS_KEY_ID" in str(caught.value.details["hint"])
    assert "AKIATESTS" not in str(caught.value)


async def test_keys_are_below_the_prefix_of_the_location(s3: S3Server) -> None:
    await open_location(f"s3://{BUCKET}/a/b/", os.environ).write(KEY, stream(b"content"))
    assert s3.object_keys() == ["a/b/snapshots/a/chunk-0"]
    await open_location(f"s3://{BUCKET}/snapshots", os.environ).write(KEY, stream(b"content"))
    assert s3.object_keys() == ["a/b/snapshots/a/chunk-0", "snapshots/a/chunk-0"]


async def test_a_failed_upload_leaves_no_parts(s3: S3Server) -> None:
    async def failing() -> AsyncIterator[bytes]:
        for _ in range(3):
            yield noise(8 * MIB)
        raise NotFound("the next piece is missing")

    with pytest.raises(NotFound, match="the next piece is missing"):
        await open_location(f"s3://{BUCKET}", os.environ).write(KEY, failing())
    assert s3.object_keys() == []
    assert s3.unfinished_uploads() == 0


async def test_an_upload_continues_after_its_connections_are_reset(
    s3: S3Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    content = noise(40 * MIB)
    async with TcpProxy(s3.url.removeprefix("http://")) as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://{proxy.address}")
        location = open_location(f"s3://{BUCKET}", os.environ)

        async def interrupted() -> AsyncIterator[bytes]:
            async for number, piece in counted(stream(content, MIB)):
                if number in (10, 20, 30):
                    # obstore sends a part while it reads the next pieces.
                    await proxy.wait_until_forwarded()
                    proxy.reset()
                    proxy.forwarded.clear()
                yield piece

        await location.write(KEY, interrupted())
        assert await location.read(KEY, 0, len(content)) == content


async def counted(pieces: AsyncIterator[bytes]) -> AsyncIterator[tuple[int, bytes]]:
    number = 0
    async for piece in pieces:
        yield number, piece
        number += 1


def location_at(
    url: str, monkeypatch: pytest.MonkeyPatch, *, max_retries: int, uri: str = "s3://backups"
) -> Location:
    """Open a location at a server that does not respond."""
    for name in ("REQUEST_LIMITS", "UPLOAD_LIMITS"):
        monkeypatch.setattr(bucket, name, getattr(bucket, name)._replace(retries_max=max_retries))
    monkeypatch.setenv("AWS_ENDPOINT_URL", url)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "a")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "b")
    return open_location(uri, os.environ)


async def test_an_unreachable_server_is_reported(
    monkeypatch: pytest.MonkeyPatch, call: Call
) -> None:
    location = location_at("http://127.0.0.1:1", monkeypatch, max_retries=1)
    expected = r"s3://backups.*: no response from 127\.0\.0\.1:1: connection refused$"
    with pytest.raises(Unavailable, match=expected):
        await call(location)


async def test_a_location_with_credentials_in_its_name_is_not_reported_as_missing_credentials(
    monkeypatch: pytest.MonkeyPatch, call: Call
) -> None:
    uri = "s3://token-store/credentials"
    location = location_at("http://127.0.0.1:1", monkeypatch, max_retries=0, uri=uri)
    with pytest.raises(Unavailable, match=r"connection refused$"):
        await call(location)


async def test_an_error_names_the_server_without_its_credentials(
    monkeypatch: pytest.MonkeyPatch, call: Call
) -> None:
    url = "http://admin:hush@storage.invalid:1"
    location = location_at(url, monkeypatch, max_retries=0)
    with pytest.raises(Unavailable, match=r"no response from storage\.invalid:1: ") as caught:
        await call(location)
    assert "hush" not in caught.value.message
    assert "error sending request" not in caught.value.message
