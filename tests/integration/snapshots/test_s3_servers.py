"""S3 servers with differences from Amazon's work, or the error names the cause."""

from __future__ import annotations

import asyncio
import base64
import json
import os
import re
from typing import TYPE_CHECKING

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from tests.support.clouds.s3 import BUCKET
from tests.support.clouds.s3_faults import S3Faults, error, http_response
from tests.support.network.tcp_proxy import TcpProxy
from tests.support.store.snapshots import noise, stored, stream
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.archives.chunks import ChunkFormat
from decube.archives.location import bucket
from decube.kit.errors import (
    DecubeError,
    Denied,
    Exhausted,
    Invalid,
    NotFound,
    Unauthenticated,
    Unavailable,
)
from decube.snapshots.locations import SnapshotIndex, open_location

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.support.clouds.s3 import S3Server
    from tests.support.clouds.s3_faults import S3Request

    from decube.archives.location.protocol import Location

MIB = 1 << 20
KEY = "snapshots/a/chunk-0"


@pytest.fixture
async def server(s3: S3Server, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[S3Faults]:
    monkeypatch.setattr(bucket, "REQUEST_LIMITS", bucket.REQUEST_LIMITS._replace(retries_max=1))
    monkeypatch.setattr(bucket, "UPLOAD_LIMITS", bucket.UPLOAD_LIMITS._replace(retries_max=1))
    async with asyncio.timeout(WAIT_S_MAX), S3Faults(s3.url.removeprefix("http://")) as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)
        yield proxy


@pytest.fixture
def location(server: S3Faults) -> Location:
    assert server
    return open_location(f"s3://{BUCKET}/p", os.environ)


def page(*names: str, truncated: str = "false", token: str = "") -> bytes:
    contents = "".join(
        f"<Contents><Key>p/snapshots/{name}/chunk-0</Key><Size>1</Size>"
        "<LastModified>2026-01-01T00:00:00.000Z</LastModified></Contents>"
        f"<CommonPrefixes><Prefix>p/snapshots/{name}/</Prefix></CommonPrefixes>"
        for name in names
    )
    return http_response(
        "200 OK",
        f"<ListBucketResult><IsTruncated>{truncated}</IsTruncated>{contents}"
        f"<NextContinuationToken>{token}</NextContinuationToken></ListBucketResult>",
    )


@pytest.mark.parametrize("token", ["", "again"])
async def test_a_complete_list_ends_despite_a_continuation_token(
    server: S3Faults, location: Location, token: str
) -> None:
    """The list followed the token without end: 7,763 requests in 170 s."""
    server.rule = lambda request: (
        page("a", "b", token=token) if "list-type" in request.target else None
    )
    assert await location.list_folders("snapshots") == ["a", "b"]
    assert [found.key for found in await location.list_objects("snapshots")] == [
        "snapshots/a/chunk-0",
        "snapshots/b/chunk-0",
    ]
    assert server.count("list-type") == 2


async def test_a_list_without_a_token_continues_after_its_last_key(
    server: S3Faults, location: Location
) -> None:
    def rule(request: S3Request) -> bytes:
        return page("b") if "start-after" in request.target else page("a", truncated="true")

    server.rule = rule
    assert await location.list_folders("snapshots") == ["a", "b"]


async def test_a_list_that_repeats_a_page_is_an_error(server: S3Faults, location: Location) -> None:
    repeated = "a token"
    server.rule = lambda _: page("a", truncated="true", token=repeated)
    with pytest.raises(Unavailable, match="sends the same page of its list again"):
        await location.list_folders("snapshots")


async def test_objects_are_deleted_one_by_one_if_the_server_cannot_delete_several(
    server: S3Faults, location: Location, s3: S3Server
) -> None:
    """Retention deleted nothing at servers without DeleteObjects, such as Google's S3 interface."""
    keys = [f"snapshots/a/chunk-{number}" for number in range(3)]
    for key in keys:
        await location.write(key, stream(b"x"))
    server.rule = lambda r: (
        error("501 Not Implemented", "NotImplemented") if "?delete" in r.target else None
    )
    await location.delete([*keys, "snapshots/a/not-there"])
    assert s3.object_keys() == []


REJECTIONS: dict[str, tuple[bytes, type[DecubeError], str]] = {
    "clock": (error("403 Forbidden", "RequestTimeTooSkewed"), Unavailable, "the clocks of this"),
    "quota": (error("403 Forbidden", "QuotaExceeded"), Exhausted, "there is no room"),
    "bucket quota": (
        error("400 Bad Request", "XMinioAdminBucketQuotaExceeded"),
        Exhausted,
        "there is no room",
    ),
    "permission": (error("403 Forbidden", "AccessDenied"), Denied, "do not allow it"),
    "region": (
        error("301 Moved Permanently", "PermanentRedirect", x_amz_bucket_region="eu-west-3"),
        Invalid,
        "the bucket is",
    ),
    "error in a 200": (error("200 OK", "InternalError"), Unavailable, "InternalError"),
    "archive tier": (error("403 Forbidden", "InvalidObjectState"), Unavailable, "archive tier"),
    "encryption key": (
        error("400 Bad Request", "KMS.DisabledException"),
        Unavailable,
        r"400 KMS\.DisabledException",
    ),
}


@pytest.mark.parametrize("reason", REJECTIONS)
async def test_the_cause_of_a_rejection_is_reported(
    server: S3Faults, location: Location, reason: str
) -> None:
    """Quotas and clocks were reported as missing permissions, others as internal errors."""
    rejected, kind, text = REJECTIONS[reason]
    server.rule = lambda _: rejected
    with pytest.raises(kind, match=text):
        await location.list_folders("snapshots")
    if reason != "error in a 200":
        with pytest.raises(kind, match=text):
            await location.write(KEY, stream(b"content"))


async def test_the_region_of_a_bucket_is_named(server: S3Faults, location: Location) -> None:
    server.rule = lambda _: REJECTIONS["region"][0]
    with pytest.raises(Invalid, match="is in the region eu-west-3") as caught:
        await location.list_objects("snapshots")
    assert caught.value.details["hint"] == "set AWS_REGION=eu-west-3"


async def test_an_upload_whose_last_response_is_an_error_fails(
    server: S3Faults, location: Location
) -> None:
    """The error was inside a response with status 200, and was reported as an internal one."""
    server.rule = lambda r: (
        error("200 OK", "InternalError") if r.method == "POST" and "uploadId" in r.target else None
    )
    with pytest.raises(Unavailable, match="InternalError"):
        await location.write(KEY, stream(noise(9 * MIB), MIB))
    server.rule = lambda _: None
    with pytest.raises(NotFound):
        await location.read(KEY, 0, 1)


async def test_an_upload_can_take_longer_than_other_requests(
    s3: S3Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Uploads failed on slow connections, because a whole part had to arrive in time."""
    short = bucket.RequestLimits(request_s_max=0.5, retry_s_max=0.5, idle_s_max=0.5, retries_max=0)
    monkeypatch.setattr(bucket, "REQUEST_LIMITS", short)
    monkeypatch.setattr(bucket, "PROBE_INTERVAL_S", 0.5)
    async with TcpProxy(s3.url.removeprefix("http://")) as line:
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://{line.address}")
        line.delay_s = 0.02  # for each 64 KiB: 8 MiB take 2.6 s
        location = open_location(f"s3://{BUCKET}", os.environ)
        began = asyncio.get_running_loop().time()
        await location.write(KEY, stream(noise(9 * MIB), MIB))
        assert asyncio.get_running_loop().time() - began > 2 * short.request_s_max
        line.heal()
        assert len(await location.read(KEY, 8 * MIB, 2 * MIB)) == MIB


async def test_an_upload_ends_if_the_server_is_gone(
    s3: S3Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    short = bucket.RequestLimits(request_s_max=0.5, retry_s_max=0.5, idle_s_max=0.5, retries_max=0)
    monkeypatch.setattr(bucket, "REQUEST_LIMITS", short)
    monkeypatch.setattr(bucket, "PROBE_INTERVAL_S", 0.1)
    monkeypatch.setattr(bucket, "ABORT_S_MAX", 0.1)
    async with TcpProxy(s3.url.removeprefix("http://")) as line:
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://{line.address}")

        async def pieces() -> AsyncIterator[bytes]:
            yield noise(9 * MIB)
            line.hold()
            yield noise(9 * MIB)

        async with asyncio.timeout(WAIT_S_MAX):
            with pytest.raises(
                Unavailable, match=r"cannot write .*: no response from 127\.0\.0\.1"
            ):
                await open_location(f"s3://{BUCKET}", os.environ).write(KEY, pieces())


async def test_a_cancelled_upload_leaves_no_parts(s3: S3Server, location: Location) -> None:
    """Its parts stayed in the bucket, where lists do not show them but they cost money."""
    uploading = asyncio.Event()

    async def pieces() -> AsyncIterator[bytes]:
        for _ in range(12):
            yield noise(MIB)
        uploading.set()
        await asyncio.Event().wait()

    writing = asyncio.create_task(location.write(KEY, pieces()))
    await uploading.wait()
    await asyncio.to_thread(wait_until, s3.unfinished_uploads, "the upload has begun")
    writing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await writing
    assert s3.unfinished_uploads() == 0


async def test_parts_of_a_dead_server_are_listed_and_deleted(
    s3: S3Server, location: Location
) -> None:
    """Nothing removed the parts of an upload whose server was killed."""
    s3.client().create_multipart_upload(Bucket=BUCKET, Key=f"p/{KEY}")
    (left,) = await location.list_objects("snapshots")
    assert left.key.startswith(f"{KEY}.upload-")
    await location.delete([left.key])
    assert s3.unfinished_uploads() == 0
    assert await location.list_objects("snapshots") == []


@pytest.mark.parametrize("endpoint", ["http://storage.test", "http://backups.storage.test"])
async def test_the_bucket_is_in_the_host_name_if_that_is_set(
    server: S3Faults, monkeypatch: pytest.MonkeyPatch, endpoint: str
) -> None:
    """The URL contained the bucket only if the endpoint did."""
    server.rule = lambda request: (
        page("a") if "list-type" in request.target else error("404 Not Found", "NoSuchKey")
    )
    with monkeypatch.context() as environment:
        environment.setenv("http_proxy", server.url)  # avoids name resolution
        environment.setenv("AWS_ENDPOINT_URL", endpoint)
        environment.setenv("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true")
        location = open_location("s3://backups/p", os.environ)
        assert await location.list_folders("snapshots") == ["a"]
        with pytest.raises(NotFound):
            await location.read(KEY, 0, 1)
    urls = {request.target.partition("?")[0] for request in server.requests}
    assert urls == {"http://backups.storage.test/", f"http://backups.storage.test/p/{KEY}"}


async def test_the_address_of_google_storage_can_be_changed(
    server: S3Faults, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An address without TLS was rejected as `builder error`."""
    monkeypatch.setenv("GOOGLE_BASE_URL", server.url)
    monkeypatch.setenv("GOOGLE_SKIP_SIGNATURE", "true")
    server.rule = lambda _: http_response("404 Not Found")
    with pytest.raises(NotFound, match="gs://backups/p/snapshots/a/chunk-0 does not exist"):
        await open_location("gs://backups/p", os.environ).read(KEY, 0, 1)
    assert server.count("GET /backups/") == 1


async def test_a_renewed_key_of_google_is_used(
    server: S3Faults, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The file was read once, so that no snapshot succeeded after its key was replaced."""
    private = rsa.generate_private_key(65537, 2048).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
    file = tmp_path / "account.json"

    def issue_key(name: str) -> None:
        account = {
            "type": "service_account",
            "client_email": "backups@example.test",
            "private_key_id": name,
            "private_key": private.decode(),
        }
        file.write_text(json.dumps(account))

    def rule(request: S3Request) -> bytes:
        (token,) = re.findall(r"(?i)\nauthorization: Bearer ([\w-]+)", request.head)
        header = json.loads(base64.urlsafe_b64decode(token + "=="))
        return http_response("404 Not Found" if header["kid"] == "new" else "401 Unauthorized")

    issue_key("old")
    monkeypatch.setenv("GOOGLE_BASE_URL", server.url)
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(file))
    server.rule = rule
    location = open_location("gs://backups/p", os.environ)
    issue_key("new")
    with pytest.raises(Unauthenticated) as rejected:
        await location.read(KEY, 0, 1)
    assert "AWS" not in str(rejected.value.details["hint"]), "the bucket is Google's"
    with pytest.raises(NotFound):
        await location.read(KEY, 0, 1)


async def test_a_snapshot_in_an_archive_tier_does_not_hide_the_others(
    server: S3Faults, location: Location
) -> None:
    """A lifecycle rule that archived one old snapshot ended the list, and the schedule with it."""
    index = SnapshotIndex(location)
    archived, recent = (f"snap-20260{month}31T120000000Z-1f2e3d4c" for month in (1, 3))
    for snapshot_id in (archived, recent):
        await stored(index, b"content", ChunkFormat(), snapshot_id)
    server.rule = lambda request: (
        error("403 Forbidden", "InvalidObjectState")
        if f"{archived}/manifest.json" in request.target and request.method == "GET"
        else None
    )
    page = await index.page(10)
    assert ([found.id for found in page.manifests], len(page.unreadable)) == ([recent], 1)
    with pytest.raises(Unavailable, match="move it back first"):
        await index.get(archived)
    assert await index.delete(archived)
    assert await index.ids() == [recent]
