"""Lists of S3 servers that break off, are malformed, or never begin."""

from __future__ import annotations

import asyncio
import os
import socket
from typing import TYPE_CHECKING

import pytest
from tests.support.clouds.s3_faults import S3Faults, error, http_response
from tests.support.store.snapshots import stream

from decube.archives.location import s3
from decube.archives.location.factory import open_location
from decube.archives.location.protocol import IN_ARCHIVE_TIER
from decube.kit.errors import Invalid, NotFound, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.support.clouds.s3_faults import S3Request

    from decube.archives.location.protocol import Location

LIST = (
    "<ListBucketResult><Contents><Key>snapshots/a/chunk-0</Key><Size>1</Size>"
    "<LastModified>{time}</LastModified></Contents></ListBucketResult>"
)
TIME = "2026-01-01T00:00:00.000Z"


@pytest.fixture
async def server(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[S3Faults]:
    async with S3Faults("127.0.0.1:0") as faults:
        # obstore reads the variables of the process.
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "a")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "b")
        monkeypatch.setenv("AWS_ENDPOINT_URL", faults.url)
        yield faults


@pytest.fixture
def location(server: S3Faults) -> Location:
    assert server
    return open_location("s3://backups", os.environ)


@pytest.mark.parametrize(
    "broken",
    [
        b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nff\r\n<List",
        b"HTTP/1.1 200 OK\r\ncontent-length: 500\r\n\r\n<List",
        b"not HTTP\r\n\r\n",
    ],
    ids=["chunked", "with a length", "not HTTP"],
)
async def test_a_list_that_breaks_off_is_requested_again(
    server: S3Faults, location: Location, broken: bytes
) -> None:
    """An incomplete response was an internal error, or a server that does not speak S3."""
    responses = [broken]

    def rule(request: S3Request) -> bytes:
        if "uploads" in request.target:
            return http_response("200 OK", "<ListMultipartUploadsResult/>")
        return responses.pop() if responses else http_response("200 OK", LIST.format(time=TIME))

    server.rule = rule
    (found,) = await location.list_objects("snapshots")
    assert found.key == "snapshots/a/chunk-0"


async def test_a_list_with_a_malformed_entry_is_reported(
    server: S3Faults, location: Location
) -> None:
    """It was an internal error."""
    server.rule = lambda _: http_response("200 OK", LIST.format(time="yesterday"))
    with pytest.raises(Unavailable, match="does not respond as S3 does"):
        await location.list_objects("snapshots")


def test_the_exit_does_not_wait_for_a_server_that_does_not_respond(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A server stopped half a minute late, and the service manager killed it before."""
    monkeypatch.setattr(s3, "IDLE_S_MAX", 3600.0)
    silent = socket.create_server(("127.0.0.1", 0))
    environment = {
        "AWS_ACCESS_KEY_ID": "a",
        "AWS_SECRET_ACCESS_KEY": "b",
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{silent.getsockname()[1]}",
    }

    async def stop_during_a_request() -> socket.socket:
        listing = asyncio.create_task(open_location("s3://a", environment).list_folders("b"))
        connection, _ = await asyncio.to_thread(silent.accept)
        listing.cancel()
        return connection

    # The runner waits for the threads of its loop.
    with silent, asyncio.run(stop_during_a_request()) as connection:
        connection.settimeout(30)
        while connection.recv(4096):  # until the client has closed it
            pass


@pytest.mark.parametrize("page", ["<html><p>Welcome</p></html>", "<ListAllMyBucketsResult/>"])
async def test_another_document_is_no_empty_list(
    server: S3Faults, location: Location, page: str
) -> None:
    """A proxy's page meant that there is no backup, so a cluster could start without data."""
    server.rule = lambda _: http_response("200 OK", page)
    with pytest.raises(Unavailable, match="does not respond as S3 does"):
        await location.list_folders("snapshots")


@pytest.mark.parametrize("method", ["list_folders", "list_objects"])
async def test_obstore_takes_no_web_page_for_an_empty_list(
    server: S3Faults, monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    """It did, and it lists for GCS, and for S3 without access keys."""
    monkeypatch.setenv("AWS_SKIP_SIGNATURE", "true")
    listing = getattr(open_location("s3://backups", os.environ), method)
    server.rule = lambda _: http_response("200 OK", "<html><p>Welcome</p></html>")
    with pytest.raises(Unavailable, match="such as a proxy"):
        await listing("snapshots")
    # Credentials that may only list a prefix get 403 for a missing object.
    empty = http_response("200 OK", "<ListBucketResult/>")
    for absent in (error("404 Not Found", "NoSuchKey"), error("403 Forbidden", "AccessDenied")):
        server.rule = lambda request, absent=absent: empty if "?" in request.target else absent
        assert not await listing("snapshots")


@pytest.mark.parametrize("variable", ["AWS_ENDPOINT_URL", "AWS_SESSION_TOKEN"])
async def test_a_malformed_variable_is_an_error_of_the_location(
    server: S3Faults, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    """It crashed the schedule, so the status showed no problem. The log got the token."""
    malformed = {"AWS_ENDPOINT_URL": server.url.removeprefix("http://")}.get(variable, "secret\n")
    monkeypatch.setenv(variable, malformed)
    location = open_location("s3://backups", os.environ)
    with pytest.raises(Invalid, match=r"cannot list .* malformed"):
        await location.list_folders("snapshots")
    with pytest.raises(Invalid, match=r"cannot write .* malformed"):
        await location.write("snapshots/a/chunk-0", stream(b"content"))


@pytest.mark.parametrize("code", ["BlobArchived", "BlobBeingRehydrated"])
async def test_the_archive_tier_of_azure_is_recognized(
    server: S3Faults, monkeypatch: pytest.MonkeyPatch, code: str
) -> None:
    """One archived manifest failed each listing, and retention with it."""
    monkeypatch.setenv("AZURE_STORAGE_ENDPOINT", server.url)
    monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_NAME", "a")
    monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_KEY", "YQ==")
    server.rule = lambda _: error("409 Conflict", code)
    with pytest.raises(Unavailable) as caught:
        await open_location("az://backups", os.environ).read("manifest.json", 0, 1)
    assert caught.value.details.get("reason") == IN_ARCHIVE_TIER


async def test_only_the_last_part_of_a_key_marks_an_upload(
    server: S3Faults, location: Location
) -> None:
    """Objects below a folder with `.upload-` in its name were never deleted."""
    key = "snapshots/a.upload-1/chunk-0"
    upload = f"<Key>{key}</Key><UploadId>x/y</UploadId><Initiated>{TIME}</Initiated>"
    bodies = {
        "list-type": LIST.format(time=TIME).replace("snapshots/a/chunk-0", key),
        "uploads=": f"<Result><Upload>{upload}</Upload></Result>",
        "delete": f"<DeleteResult><Deleted><Key>{key}</Key></Deleted></DeleteResult>",
    }
    server.rule = lambda request: http_response(
        "200 OK", next((body for word, body in bodies.items() if word in request.target), "")
    )
    listed = await location.list_objects("snapshots")
    server.requests.clear()
    await location.delete([stored.key for stored in listed])
    abort, delete = server.requests
    assert abort.target == f"/backups/{key}?uploadId=x%2Fy"
    assert key in delete.target + delete.body.decode()


@pytest.mark.parametrize("variables", [("HTTP_PROXY",), ("HTTP_PROXY", "HTTPS_PROXY")])
async def test_obstore_reaches_loopback_without_the_proxy(
    server: S3Faults, monkeypatch: pytest.MonkeyPatch, variables: tuple[str, ...]
) -> None:
    """Lists went to the server, and all other requests to the proxy."""
    server.rule = lambda _: error("404 Not Found", "NoSuchKey")
    for name in variables:
        monkeypatch.setenv(name, server.url)
    monkeypatch.setenv("NO_PROXY", "none.test")
    with pytest.raises(NotFound):
        await open_location("s3://backups", os.environ).read("a", 0, 1)
    assert server.requests[0].target == "/backups/a", "a proxy would get the whole URL"
