"""An S3 bucket, with our own signed requests for what obstore cannot do.

obstore follows a continuation token although the list is complete, and some servers always send
one. It also cannot list incomplete multipart uploads. Ours lists them as keys that end with
`.upload-<id>`; deleting such a key aborts the upload. HTTP and XML modules are imported lazily.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import quote, unquote, urlsplit

import structlog

from decube.archives.location.bucket import CALL_S_MAX, RETRIES_MAX, BucketLocation
from decube.archives.location.bucket_errors import ErrorResponse, translate_response
from decube.archives.location.protocol import StoredObject
from decube.kit.backoff import Backoff
from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable
from decube.kit.http.messages import is_success

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
    from xml.etree import ElementTree as ET

    from decube.archives.location.bucket import BucketOpeners
    from decube.archives.location.credentials import AwsKeys
    from decube.kit.http.outgoing import OutgoingResponse


REQUESTS_MAX: Final = 8
UPLOAD: Final = ".upload-"
_TOO_MANY_REQUESTS: Final = 429
_SERVER_ERROR: Final = 500

_log = structlog.get_logger("decube.archives")
IDLE_S_MAX: Final = 30.0
RESPONSE_BYTES_MAX: Final = 16 << 20
_EMPTY_SHA256: Final = hashlib.sha256(b"").hexdigest()
_CLOCK: Final = SystemClock()


class S3Location(BucketLocation):
    """A `Location` in a bucket for which there are access keys."""

    def __init__(self, url: str, buckets: BucketOpeners, requests: S3Requests, prefix: str) -> None:
        super().__init__(url, buckets)
        self._requests = requests
        self._prefix = f"{prefix}/" if prefix else ""
        self._slots = asyncio.Semaphore(REQUESTS_MAX)

    async def list_folders(self, prefix: str) -> Sequence[str]:
        """List the common prefixes; see `Location.list_folders`."""
        try:
            entries = await self._send_with_retries("list", prefix, self._requests.folders)
        except OSError:
            return await super().list_folders(prefix)
        return [path.rstrip("/").rpartition("/")[2] for path in entries]

    async def list_objects(self, prefix: str) -> Sequence[StoredObject]:
        """List objects and uploads below a prefix; see `Location.list_objects`."""
        try:
            entries = await self._send_with_retries("list", prefix, self._requests.objects)
        except OSError:
            # obstore may reach the server with its own TLS library; otherwise its error is better.
            return await super().list_objects(prefix)
        return [
            self._to_stored_object(listed)
            for listed in (*entries, *await self._list_incomplete_uploads(prefix))
        ]

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete objects, and abort uploads; see `Location.delete`."""
        objects = []
        for key in keys:
            object_key, is_upload, upload_id = key.rpartition(UPLOAD)
            if is_upload and "/" not in upload_id:
                await self._abort_upload(object_key, unquote(upload_id))
            else:
                objects.append(key)
        if objects:
            await super().delete(objects)

    async def _list_incomplete_uploads(self, prefix: str) -> Sequence[ListedObject]:
        full_prefix = f"{self._prefix}{prefix}/"
        try:
            return await self._send_in_slot(partial(self._requests.uploads, full_prefix))
        except S3ResponseError, OSError:
            return []  # not every server has this request, and not all keys may use it

    async def _abort_upload(self, key: str, upload_id: str) -> None:
        try:
            await self._send_in_slot(
                partial(self._requests.abort, f"{self._prefix}{key}", upload_id)
            )
        except (S3ResponseError, OSError) as error:
            _log.info("parts of an upload stay", location=self.url, key=key, error=str(error))

    async def _send_with_retries[Result](
        self, verb: str, prefix: str, call: Callable[[str], Awaitable[Result]]
    ) -> Result:
        """Send a request, and retry it after a 5xx or 429 response."""
        backoff = Backoff()
        full_prefix = f"{self._prefix}{prefix}/"
        try:
            async with asyncio.timeout(CALL_S_MAX):
                while True:
                    try:
                        return await self._send_in_slot(partial(call, full_prefix))
                    except S3ResponseError as error:
                        is_temporary = error.status >= _SERVER_ERROR
                        if not (is_temporary or error.status == _TOO_MANY_REQUESTS) or (
                            backoff.failures >= RETRIES_MAX
                        ):
                            response = ErrorResponse(str(error.status), error.code, error.region)
                            raise translate_response(
                                verb, f"{self.url}/{prefix}", response
                            ) from error
                    await _CLOCK.sleep(backoff.next_delay_s())
        except TimeoutError as error:
            raise Unavailable(f"cannot {verb} {self.url}/{prefix}: it does not end") from error

    async def _send_in_slot[Result](self, request: Callable[[], Awaitable[Result]]) -> Result:
        async with self._slots:
            try:
                return await request()
            except ValueError:
                # Without the cause, whose text can contain a token.
                raise OSError("the URL or a header of the request is malformed") from None

    def _to_stored_object(self, listed: ListedObject) -> StoredObject:
        key = listed.key.removeprefix(self._prefix)
        if listed.upload_id:
            key += f"{UPLOAD}{quote(listed.upload_id, safe='')}"
        return StoredObject(key, listed.size_bytes, listed.modified_at)


class S3ResponseError(Exception):
    """An error response of S3: its status, error code, and the bucket's region if reported."""

    def __init__(self, status: int, code: str, region: str = "") -> None:
        super().__init__(f"{status} {code}")
        self.status = status
        self.code = code
        self.region = region


class ListedObject(NamedTuple):
    """An object or an incomplete multipart upload, with its full key."""

    key: str
    size_bytes: int
    modified_at: datetime
    upload_id: str = ""


class S3Requests:
    """Signed requests to one bucket. They raise `S3ResponseError` and `OSError`."""

    def __init__(self, bucket_url: str, region: str, keys: Callable[[], AwsKeys]) -> None:
        self._bucket_url = bucket_url
        self._region = region
        self._keys = keys

    async def objects(self, prefix: str) -> list[ListedObject]:
        """List all objects below a prefix."""
        return [
            listed
            async for page in self._iter_list_pages({"prefix": prefix})
            for listed in await asyncio.to_thread(_parse_entries, page, "Contents", "LastModified")
        ]

    async def folders(self, prefix: str) -> list[str]:
        """List the common prefixes directly below a prefix."""
        return [
            _xml_child_text(entry, "Prefix")
            async for page in self._iter_list_pages({"prefix": prefix, "delimiter": "/"})
            for entry in page.iterfind("{*}CommonPrefixes")
        ]

    async def uploads(self, prefix: str) -> list[ListedObject]:
        """List the first thousand uploads below a prefix that are not completed."""
        page = await self._get_document({"uploads": "", "prefix": prefix})
        return await asyncio.to_thread(_parse_entries, page, "Upload", "Initiated")

    async def abort(self, key: str, upload_id: str) -> None:
        """Abort a multipart upload, which deletes its parts."""
        await self._send_request("DELETE", key, {"uploadId": upload_id})

    async def _get_document(self, query: Mapping[str, str]) -> ET.Element:
        content = await self._send_request("GET", "", query)
        return await asyncio.to_thread(_parse_xml_response, content)

    async def _iter_list_pages(self, query: Mapping[str, str]) -> AsyncIterator[ET.Element]:
        cursor: dict[str, str] = {}
        while True:
            page = await self._get_document({"list-type": "2", **query, **cursor})
            is_truncated = _xml_child_text(page, "IsTruncated")
            # Servers name the root differently. Another document must not pass for an empty list.
            if not is_truncated and "ListBucket" not in page.tag:
                raise S3ResponseError(200, "NotXml")
            yield page
            if is_truncated != "true":
                return
            previous = cursor
            if token := _xml_child_text(page, "NextContinuationToken"):
                cursor = {"continuation-token": token}
            else:
                keys = [_xml_child_text(entry, "Key") for entry in page.iterfind("{*}Contents")]
                keys += [
                    _xml_child_text(entry, "Prefix") for entry in page.iterfind("{*}CommonPrefixes")
                ]
                cursor = {"start-after": max(keys, default="")}
            if cursor == previous:
                raise S3ResponseError(200, "EndlessList")

    async def _send_request(self, method: str, key: str, query: Mapping[str, str]) -> bytes:
        """Send a request. Redirects lead to another region, for which the signature is wrong."""
        from decube.kit.http.outgoing import send_request  # noqa: PLC0415 - see above

        url = f"{self._bucket_url}/{quote(key, safe='/~')}"
        parameters = "&".join(
            f"{quote(name, safe='~')}={quote(value, safe='~')}"
            for name, value in sorted(query.items())
        )
        response = await send_request(
            method,
            f"{url}?{parameters}",
            headers=await asyncio.to_thread(self._signed_headers, method, url, parameters),
            timeout_s=IDLE_S_MAX,
            bytes_max=RESPONSE_BYTES_MAX,
        )
        if not is_success(response.status):
            raise _parse_error_response(response)
        return response.body

    def _signed_headers(self, method: str, url: str, parameters: str) -> dict[str, str]:
        """Return the headers of a request without a body, signed with AWS Signature Version 4."""
        parts = urlsplit(url)
        keys, now = self._keys(), _CLOCK.now()
        headers = {
            "host": parts.netloc,
            "x-amz-content-sha256": _EMPTY_SHA256,
            "x-amz-date": f"{now:%Y%m%dT%H%M%SZ}",
        }
        if keys.session_token:
            headers["x-amz-security-token"] = keys.session_token
        names = ";".join(headers)
        lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
        canonical = f"{method}\n{parts.path}\n{parameters}\n{lines}\n{names}\n{_EMPTY_SHA256}"
        scope = f"{now:%Y%m%d}/{self._region}/s3/aws4_request"
        digest = hashlib.sha256(canonical.encode()).hexdigest()
        signature = f"AWS4-HMAC-SHA256\n{headers['x-amz-date']}\n{scope}\n{digest}"
        key = f"AWS4{keys.secret_access_key}".encode()
        for part in (*scope.split("/"), signature):
            key = hmac.digest(key, part.encode(), "sha256")
        credential = f"{keys.access_key_id}/{scope}"
        headers["authorization"] = (
            f"AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, "
            f"Signature={key.hex()}"
        )
        return headers


def _parse_xml_response(content: bytes) -> ET.Element:
    from xml.etree import ElementTree as ET  # noqa: PLC0415 - see above

    try:
        root = ET.fromstring(content)  # noqa: S314 - expat limits the expansion of entities
    except ET.ParseError as error:
        raise S3ResponseError(200, "NotXml") from error
    if root.tag.rpartition("}")[2] == "Error":
        raise S3ResponseError(200, _xml_child_text(root, "Code"))
    return root


def _parse_entries(page: ET.Element, name: str, time_name: str) -> list[ListedObject]:
    """Parse the entries of an S3 listing; `time_name` is the XML element with their timestamp."""
    try:
        return [
            ListedObject(
                _xml_child_text(entry, "Key"),
                int(_xml_child_text(entry, "Size") or 0),
                datetime.fromisoformat(_xml_child_text(entry, time_name)),
                _xml_child_text(entry, "UploadId"),
            )
            for entry in page.iterfind(f"{{*}}{name}")
        ]
    except ValueError as error:
        raise S3ResponseError(200, "NotXml") from error


def _xml_child_text(element: ET.Element, name: str) -> str:
    return element.findtext(f"{{*}}{name}") or ""


def _parse_error_response(response: OutgoingResponse) -> S3ResponseError:
    from xml.etree import ElementTree as ET  # noqa: PLC0415 - see above

    region = response.headers.get("x-amz-bucket-region", "")
    try:
        root = ET.fromstring(response.body)  # noqa: S314 - as above
    except ET.ParseError:
        return S3ResponseError(response.status, "", region)
    return S3ResponseError(
        response.status, _xml_child_text(root, "Code"), region or _xml_child_text(root, "Region")
    )
