"""Requests to S3 that obstore cannot make, or not to every server.

obstore follows a continuation token although the list is complete. Some servers always send one, so
its list never ends. It also cannot list uploads that were never completed. All calls here block:
call them by `in_network_thread`. They need access keys; roles exist only at Amazon, where obstore
works. The first request imports the modules for HTTP and XML, which would delay the start of a
server.
"""

from __future__ import annotations

import hashlib
import hmac
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import quote, urlsplit

from decube.kit.clock import SystemClock
from decube.kit.http.messages import is_success

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping
    from http.client import HTTPResponse
    from xml.etree import ElementTree as ET

    from decube.archives.location.credentials import AwsKeys

IDLE_S_MAX: Final = 30.0
ANSWER_BYTES_MAX: Final = 16 << 20
_EMPTY_SHA256: Final = hashlib.sha256(b"").hexdigest()
_CLOCK: Final = SystemClock()


class S3RefusalError(Exception):
    """An answer that is an error: its status, S3's code, and the bucket's region if it says so."""

    def __init__(self, status: int, code: str, region: str = "") -> None:
        super().__init__(f"{status} {code}")
        self.status = status
        self.code = code
        self.region = region


class ListedObject(NamedTuple):
    """An object, or an upload that is not completed, by its whole key."""

    key: str
    size_bytes: int
    modified_at: datetime
    upload_id: str = ""


class S3Requests:
    """Signed requests to one bucket at `bucket_url`. They raise `S3RefusalError` and `OSError`."""

    def __init__(self, bucket_url: str, region: str, keys: Callable[[], AwsKeys]) -> None:
        self._bucket_url = bucket_url
        self._region = region
        self._keys = keys

    def objects(self, prefix: str) -> list[ListedObject]:
        """List all objects below a prefix."""
        return [
            _listed(found, "LastModified")
            for page in self._pages({"prefix": prefix})
            for found in page.iterfind("{*}Contents")
        ]

    def folders(self, prefix: str) -> list[str]:
        """List the common prefixes directly below a prefix."""
        return [
            _text(found, "Prefix")
            for page in self._pages({"prefix": prefix, "delimiter": "/"})
            for found in page.iterfind("{*}CommonPrefixes")
        ]

    def uploads(self, prefix: str) -> list[ListedObject]:
        """List the first thousand uploads below a prefix that are not completed."""
        answer = self._request("GET", "", {"uploads": "", "prefix": prefix})
        return [_listed(found, "Initiated") for found in _parsed(answer).iterfind("{*}Upload")]

    def abort(self, key: str, upload_id: str) -> None:
        """Remove the parts of an upload."""
        self._request("DELETE", key, {"uploadId": upload_id})

    def _pages(self, query: Mapping[str, str]) -> Iterator[ET.Element]:
        following: dict[str, str] = {}
        while True:
            page = _parsed(self._request("GET", "", {"list-type": "2", **query, **following}))
            yield page
            if _text(page, "IsTruncated") != "true":
                return
            before = following
            if token := _text(page, "NextContinuationToken"):
                following = {"continuation-token": token}
            else:
                keys = [_text(found, "Key") for found in page.iterfind("{*}Contents")]
                keys += [_text(found, "Prefix") for found in page.iterfind("{*}CommonPrefixes")]
                following = {"start-after": max(keys, default="")}
            if following == before:
                raise S3RefusalError(200, "EndlessList")

    def _request(self, method: str, key: str, query: Mapping[str, str]) -> bytes:
        """Send a request. Redirects lead to another region, for which the signature is wrong."""
        from decube.kit.http.urls import open_url  # noqa: PLC0415 - see above

        url = f"{self._bucket_url}/{quote(key, safe='/~')}"
        parameters = "&".join(
            f"{quote(name, safe='~')}={quote(value, safe='~')}"
            for name, value in sorted(query.items())
        )
        headers = self._signed(method, url, parameters)
        with open_url(
            f"{url}?{parameters}", method=method, headers=headers, timeout_s=IDLE_S_MAX
        ) as response:
            if not is_success(response.status):
                raise _error_from(response)
            content = response.read(ANSWER_BYTES_MAX)
            if response.length:
                raise ConnectionError("the answer of the server is not complete")
            return content

    def _signed(self, method: str, url: str, parameters: str) -> dict[str, str]:
        """Return the headers of a request without a body, signed by AWS' version 4."""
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


def _parsed(content: bytes) -> ET.Element:
    from xml.etree import ElementTree as ET  # noqa: PLC0415 - see above

    try:
        root = ET.fromstring(content)  # noqa: S314 - expat limits the expansion of entities
    except ET.ParseError as error:
        raise S3RefusalError(200, "NotXml") from error
    if root.tag.rpartition("}")[2] == "Error":
        raise S3RefusalError(200, _text(root, "Code"))
    return root


def _listed(element: ET.Element, time_name: str) -> ListedObject:
    """Read an entry of a list; `time_name` is the element with its time."""
    try:
        return ListedObject(
            _text(element, "Key"),
            int(_text(element, "Size") or 0),
            datetime.fromisoformat(_text(element, time_name)),
            _text(element, "UploadId"),
        )
    except ValueError as error:
        raise S3RefusalError(200, "NotXml") from error


def _text(element: ET.Element, name: str) -> str:
    return element.findtext(f"{{*}}{name}") or ""


def _error_from(response: HTTPResponse) -> S3RefusalError:
    from xml.etree import ElementTree as ET  # noqa: PLC0415 - see above

    region = response.headers.get("x-amz-bucket-region", "")
    try:
        root = ET.fromstring(response.read(ANSWER_BYTES_MAX))  # noqa: S314 - as above
    except ET.ParseError:
        return S3RefusalError(response.status, "", region)
    return S3RefusalError(response.status, _text(root, "Code"), region or _text(root, "Region"))
