"""A bucket of S3, or of a server that speaks its protocol, with our own listing.

Listings include uploads that were never completed, as keys that end with `.upload-<id>`: deleting
such a key removes the parts of that upload. If a server cannot list uploads, there are none.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

import structlog

from decube.archives.location.bucket import CALL_S_MAX, RETRIES_MAX, BucketLocation
from decube.archives.location.bucket_errors import Answer, refusal
from decube.archives.location.protocol import StoredObject
from decube.archives.location.s3_requests import S3RefusalError
from decube.kit.backoff import Backoff
from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable
from decube.kit.tasks import in_network_thread

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from typing import TypeVar

    from decube.archives.location.bucket import Buckets
    from decube.archives.location.s3_requests import ListedObject, S3Requests

    Result = TypeVar("Result")

REQUESTS_MAX: Final = 8
UPLOAD: Final = ".upload-"
_TOO_MANY_REQUESTS: Final = 429
_SERVER_ERROR: Final = 500

_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.archives")


class S3Location(BucketLocation):
    """A `Location` in a bucket for which there are access keys."""

    def __init__(self, url: str, buckets: Buckets, requests: S3Requests, prefix: str) -> None:
        super().__init__(url, buckets)
        self._requests = requests
        self._prefix = f"{prefix}/" if prefix else ""
        self._slots = asyncio.Semaphore(REQUESTS_MAX)

    async def list_folders(self, prefix: str) -> Sequence[str]:
        """Name the common prefixes; see `Location.list_folders`."""
        try:
            found = await self._call("list", prefix, self._requests.folders)
        except OSError:
            return await super().list_folders(prefix)
        return [path.rstrip("/").rpartition("/")[2] for path in found]

    async def list_objects(self, prefix: str) -> Sequence[StoredObject]:
        """List objects and uploads below a prefix; see `Location.list_objects`."""
        try:
            found = await self._call("list", prefix, self._requests.objects)
        except OSError:
            # obstore may reach the server with its own TLS library; otherwise its error is better.
            return await super().list_objects(prefix)
        return [self._stored(listed) for listed in (*found, *await self._unfinished(prefix))]

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete objects, and abort uploads; see `Location.delete`."""
        for key in keys:
            if UPLOAD in key:
                await self._abort(*key.split(UPLOAD, 1))
        if objects := [key for key in keys if UPLOAD not in key]:
            await super().delete(objects)

    async def _unfinished(self, prefix: str) -> Sequence[ListedObject]:
        whole = f"{self._prefix}{prefix}/"
        try:
            return await self._send(partial(self._requests.uploads, whole))
        except (S3RefusalError, OSError):
            return []  # not every server has this request, and not all keys may use it

    async def _abort(self, key: str, upload_id: str) -> None:
        try:
            await self._send(partial(self._requests.abort, f"{self._prefix}{key}", upload_id))
        except (S3RefusalError, OSError) as error:
            _log.info("parts of an upload stay", location=self.url, key=key, error=str(error))

    async def _call(self, what: str, prefix: str, call: Callable[[str], Result]) -> Result:
        """Call a request in a thread; repeat it after an error of the server."""
        backoff = Backoff()
        whole = f"{self._prefix}{prefix}/"
        try:
            async with asyncio.timeout(CALL_S_MAX):
                while True:
                    try:
                        return await self._send(partial(call, whole))
                    except S3RefusalError as error:
                        is_temporary = error.status >= _SERVER_ERROR
                        if not (is_temporary or error.status == _TOO_MANY_REQUESTS) or (
                            backoff.failures >= RETRIES_MAX
                        ):
                            answer = Answer(str(error.status), error.code, error.region)
                            raise refusal(what, f"{self.url}/{prefix}", answer) from error
                    await _CLOCK.sleep(backoff.next_delay_s())
        except TimeoutError as error:
            raise Unavailable(f"cannot {what} {self.url}/{prefix}: it does not end") from error

    async def _send(self, request: Callable[[], Result]) -> Result:
        async with self._slots:
            return await in_network_thread(request)

    def _stored(self, listed: ListedObject) -> StoredObject:
        key = listed.key.removeprefix(self._prefix)
        if listed.upload_id:
            key += f"{UPLOAD}{listed.upload_id}"
        return StoredObject(key, listed.size_bytes, listed.modified_at)
