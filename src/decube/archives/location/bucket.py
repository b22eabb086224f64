"""A bucket as the location: S3, Google Cloud Storage or Azure, through obstore.

Large objects are uploaded in parts, a few at a time, so that memory is bounded; an object exists
only when its last part was confirmed. Reads are range requests, so a slow consumer holds no
connection open. obstore retries after server errors and broken connections, with backoff.

A request times out when no bytes move, not when it takes long. `IDLE_S_MAX` bounds the silence
within a response. The response to an upload begins after its last byte, so an upload without
visible progress is probed by another request: it continues on a slow connection, and ends if the
server is gone.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.archives.location.bucket_errors import (
    NO_RESPONSE,
    is_bucket_missing,
    is_range_not_satisfiable,
    translate_bucket_error,
)
from decube.archives.location.protocol import StoredObject
from decube.kit.errors import (
    Closed,
    DecubeError,
    Denied,
    Invalid,
    NotFound,
    Unauthenticated,
    Unavailable,
)
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
    from typing import Self

    from obstore import Bytes
    from obstore.store import AzureStore, GCSStore, S3Store

    Buffer = Bytes | bytes
    Bucket = S3Store | GCSStore | AzureStore


PART_BYTES: Final = 8 << 20
RANGE_BYTES: Final = 4 << 20
PARTS_IN_FLIGHT: Final = 3
CONNECT_S_MAX: Final = 5
IDLE_S_MAX: Final = 30
RETRY_S_MAX: Final = 60
RETRIES_MAX: Final = 6
# 4 MiB at 64 kbit/s.
REQUEST_S_MAX: Final = 600
CALL_S_MAX: Final = RETRY_S_MAX + REQUEST_S_MAX
# All parts in flight at 0.25 Mbit/s.
UPLOAD_REQUEST_S_MAX: Final = 1800
PROBE_INTERVAL_S: Final = 60
# S3 accepts a signature for 15 minutes.
UPLOAD_RETRY_S_MAX: Final = 600
ABORT_S_MAX: Final = 10

_BACKOFF: Final = {
    "init_backoff": timedelta(milliseconds=100),
    "max_backoff": timedelta(seconds=5),
    "base": 2,
}


class RequestLimits(NamedTuple):
    """The timeouts and retries of obstore's requests."""

    request_s_max: float
    retry_s_max: float
    idle_s_max: float | None = None
    retries_max: int = RETRIES_MAX

    def options(self, client_options: Mapping[str, object]) -> dict[str, Any]:
        """Return the limits as keyword arguments of an obstore bucket."""
        client: dict[str, Any] = {
            **client_options,
            "connect_timeout": timedelta(seconds=CONNECT_S_MAX),
            "timeout": timedelta(seconds=self.request_s_max),
        }
        if self.idle_s_max is not None:
            client["read_timeout"] = timedelta(seconds=self.idle_s_max)
        retries = {
            "max_retries": self.retries_max,
            "retry_timeout": timedelta(seconds=self.retry_s_max),
            "backoff": _BACKOFF,
        }
        return {"client_options": client, "retry_config": retries}


REQUEST_LIMITS: Final = RequestLimits(REQUEST_S_MAX, RETRY_S_MAX, IDLE_S_MAX)
UPLOAD_LIMITS: Final = RequestLimits(UPLOAD_REQUEST_S_MAX, UPLOAD_RETRY_S_MAX)


class BucketOpeners(NamedTuple):
    """Functions that open a bucket with the limits for ordinary requests, or for uploads."""

    open_requests: Callable[[], Bucket]
    open_uploads: Callable[[], Bucket]


class BucketLocation:
    """A `Location` in a bucket, below the prefix that `buckets` were opened with.

    If `auth_error` is set, every operation raises it before any request.
    """

    def __init__(
        self, url: str, buckets: BucketOpeners, auth_error: Unauthenticated | None = None
    ) -> None:
        self._url = url
        # Opening takes some 30 ms, and many servers start without an upload.
        self._open_requests = functools.cache(buckets.open_requests)
        self._open_uploads = functools.cache(buckets.open_uploads)
        self._open_requests()
        self.auth_error = auth_error

    @property
    def _bucket(self) -> Bucket:
        return self._open_requests()

    @property
    def url(self) -> str:
        """The URL of the location: scheme, bucket and prefix."""
        return self._url

    @property
    def range_bytes(self) -> int:
        """A read size at which the latency of a request is negligible."""
        return RANGE_BYTES

    @property
    def files(self) -> None:
        """None, because a bucket has no local files; see `Location.files`."""

    async def read(self, key: str, offset: int, length: int) -> bytes:
        """Read a range; see `Location.read`."""
        import obstore  # noqa: PLC0415 - only where buckets are used

        self._require_credentials()
        reading = obstore.get_range_async(self._bucket, key, start=offset, length=length)
        return bytes(await self._call_obstore("read", key, _read_range_or_empty(reading)))

    async def find(self, key: str) -> StoredObject:
        """Ask for an object's metadata; see `Location.find`."""
        import obstore  # noqa: PLC0415

        # The response to HEAD has no body, and so no code that distinguishes a missing bucket.
        await self.read(key, 0, 1)
        result = await self._call_obstore("read", key, obstore.head_async(self._bucket, key))
        return StoredObject(key, result["size"], result["last_modified"])

    async def write(self, key: str, pieces: AsyncIterator[bytes]) -> None:
        """Upload an object, in parts if it is large; see `Location.write`."""
        import obstore  # noqa: PLC0415

        self._require_credentials()
        bucket = await asyncio.to_thread(self._open_uploads)
        first = await _read_first_upload_part(pieces)
        if sum(map(len, first)) < PART_BYTES:
            whole = b"".join(first)
            await self._await_upload(key, obstore.put_async(bucket, key, whole), None)
            return
        source = UploadSource(first, pieces)
        del first  # the source drops each piece that it hands over
        uploading = obstore.put_async(
            bucket, key, source, chunk_size=PART_BYTES, max_concurrency=PARTS_IN_FLIGHT
        )
        await self._await_upload(key, uploading, source)

    async def _await_upload(
        self, key: str, call: Awaitable[object], source: UploadSource | None
    ) -> None:
        """Await an upload for as long as it progresses or the server responds to probes."""
        uploading = asyncio.ensure_future(call)
        taken = 0
        try:
            while not (await asyncio.wait([uploading], timeout=PROBE_INTERVAL_S))[0]:
                previous, taken = taken, source.taken if source else 0
                if taken == previous:
                    await self._probe_server(key)
            await self._call_obstore("write", key, uploading, None)
        finally:
            if not uploading.done():
                if source is not None:
                    source.stop()
                    await asyncio.wait([uploading], timeout=ABORT_S_MAX)
                await cancel_and_wait(uploading)

    async def _probe_server(self, key: str) -> None:
        """Raise `Unavailable` if the server does not respond to a small request."""
        import obstore  # noqa: PLC0415

        reading = obstore.get_range_async(self._bucket, key, start=0, length=1)
        try:
            await self._call_obstore("write", key, _read_range_or_empty(reading))
        except DecubeError as error:
            if error.details.get("reason") == NO_RESPONSE:
                raise

    async def list_folders(self, prefix: str) -> Sequence[str]:
        """List the common prefixes; see `Location.list_folders`."""
        import obstore  # noqa: PLC0415

        self._require_credentials()
        listing = obstore.list_with_delimiter_async(self._bucket, prefix)
        result = await self._call_obstore("list", prefix, listing)
        if not result["common_prefixes"]:
            await self._confirm_empty(prefix)
        return [path.rstrip("/").rpartition("/")[2] for path in result["common_prefixes"]]

    async def list_objects(self, prefix: str) -> Sequence[StoredObject]:
        """List below a prefix; see `Location.list_objects`."""
        import obstore  # noqa: PLC0415

        self._require_credentials()
        listing = obstore.list(self._bucket, prefix).collect_async()
        results = await self._call_obstore("list", prefix, listing)
        if not results:
            await self._confirm_empty(prefix)
        return [
            StoredObject(result["path"], result["size"], result["last_modified"])
            for result in results
        ]

    async def _confirm_empty(self, prefix: str) -> None:
        """Raise `Unavailable` if the server also has an object that does not exist.

        obstore takes any XML for an empty list, and then a cluster could start without its backup.
        """
        import obstore  # noqa: PLC0415

        key = f"{prefix}/does-not-exist"
        with contextlib.suppress(NotFound, Denied):
            await self._call_obstore("read", key, obstore.get_async(self._bucket, key))
            raise Unavailable(
                f"cannot list {self._url}/{prefix}: another server responds, such as a proxy"
            )

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete objects; see `Location.delete`."""
        self._require_credentials()
        await self._call_obstore("delete", keys[0] if keys else "", self._delete_objects(keys))

    async def _delete_objects(self, keys: Sequence[str]) -> None:
        import obstore  # noqa: PLC0415

        try:
            await obstore.delete_async(self._bucket, list(keys))
        except FileNotFoundError:
            # Some stores stop at the first object that does not exist.
            for key in keys:
                await self._delete_object(key)

    async def _delete_object(self, key: str) -> None:
        import obstore  # noqa: PLC0415

        try:
            await obstore.delete_async(self._bucket, key)
        except FileNotFoundError as error:
            if is_bucket_missing(error):
                raise

    def _require_credentials(self) -> None:
        """Raise `auth_error`, if it is set."""
        if self.auth_error is not None:
            raise Unauthenticated(self.auth_error.message, **self.auth_error.details)

    async def _call_obstore[Result](
        self, verb: str, key: str, doing: Awaitable[Result], seconds_max: float | None = CALL_S_MAX
    ) -> Result:
        """Await a call of obstore, and translate its errors."""
        from obstore.exceptions import BaseError  # noqa: PLC0415

        try:
            async with asyncio.timeout(seconds_max):
                return await doing
        except TimeoutError as error:
            raise Unavailable(
                f"cannot {verb} {self._url}/{key}: it did not end within {seconds_max} s",
                reason=NO_RESPONSE,
            ) from error
        except (BaseError, FileNotFoundError, PermissionError, ValueError) as error:
            failed = translate_bucket_error(verb, self._url, key, error)
            if isinstance(failed, Unauthenticated | Denied):
                # obstore reads a file with a key only when it opens a bucket.
                self._open_requests.cache_clear()
                self._open_uploads.cache_clear()
            raise failed from error
        except Exception as error:
            # obstore panics if it cannot build a request. That class cannot be imported.
            if type(error).__name__ != "RustPanic":
                raise
            raise Invalid(
                f"cannot {verb} {self._url}/{key}: the endpoint, region or credentials in the "
                "environment are malformed",
                hint="an endpoint begins with https:// or http://, and no value has a line break",
            ) from error


async def _read_first_upload_part(pieces: AsyncIterator[bytes]) -> list[bytes]:
    """Read from the stream until one part of a multipart upload is full, or the stream ends."""
    first: list[bytes] = []
    size = 0
    while size < PART_BYTES:
        piece = await anext(pieces, None)
        if piece is None:
            break
        first.append(piece)
        size += len(piece)
    return first


async def _read_range_or_empty(reading: Awaitable[Buffer]) -> Buffer:
    """Await a range read; return no bytes if it starts after the end of the object."""
    from obstore.exceptions import BaseError  # noqa: PLC0415 - only where buckets are used

    try:
        return await reading
    except BaseError as error:
        if is_range_not_satisfiable(error):
            return b""
        raise


class UploadSource:
    """Feeds an upload to obstore, counts its pieces in `taken`, and fails it after `stop`.

    obstore aborts an upload, and so removes its parts, only if its source fails. If the call is
    cancelled, the parts stay.
    """

    def __init__(self, first: list[bytes], pieces: AsyncIterator[bytes]) -> None:
        self._first = iter(first)
        self._pieces = pieces
        self._next: asyncio.Future[bytes] | None = None
        self._stopped = False
        self.taken = 0

    def stop(self) -> None:
        """Abort the upload."""
        self._stopped = True
        if self._next is not None:
            self._next.cancel()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        if self._stopped:
            raise Closed("the upload was cancelled")
        self.taken += 1
        if (piece := next(self._first, None)) is not None:
            return piece
        self._next = asyncio.ensure_future(anext(self._pieces))
        try:
            return await self._next
        except asyncio.CancelledError:
            if self._stopped:
                raise Closed("the upload was cancelled") from None
            raise
