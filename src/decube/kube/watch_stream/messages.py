"""The messages of an agent's watch stream, and the digests with which a watch resumes.

The agent posts its watches, each with the digests of the objects that it has. The response is one
JSON event per line:

    OPENED                         first, with the time over which agents spread their reconnections
    WATCH                          the following events belong to the watch with this index
    RESET, PUT..., SYNCED          the whole content of the buckets whose digests differ
    PUT, PATCH, DELETE             a change, after SYNCED
    ENDED                          the stream does not carry this watch, or no longer

Digests compare content, so they hold across restarts, failovers and restores. Revisions do not.
"""

from __future__ import annotations

import zlib
from hashlib import blake2b
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from decube.kube.metadata import ObjectKey

WATCHES_MAX: Final = 2000
KEEPALIVE_S: Final = 45.0  # Many load balancers close a connection that is idle for 60 s.
_SPREAD_S_PER_STRETCH: Final = 8.0
_STRETCH_MAX: Final = 3
"""Reports of usage then come every 30 seconds. They expire after 90."""
_BUCKET_MASK: Final = 0xFF
_Text = Annotated[str, msgspec.Meta(max_length=1024)]


class WatchSpec(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """What a watch selects, and its view of the objects: see `views.py`."""

    resource: _Text
    view: _Text = ""
    namespace: _Text = ""
    field_selector: _Text = ""
    label_selector: _Text = ""


class WatchRequest(msgspec.Struct, omit_defaults=True):
    """A watch, and the `digests` of the agent's `DigestSet` for it."""

    spec: WatchSpec
    digests: dict[int, int] = {}


class StreamRequest(msgspec.Struct):
    """The body of the request that opens a stream."""

    watches: Annotated[list[WatchRequest], msgspec.Meta(max_length=WATCHES_MAX)]


class StreamEvent(msgspec.Struct, omit_defaults=True, rename="camel", gc=False):
    """A line of the stream. Which fields it has depends on its type."""

    type: str
    key: tuple[str, str] = ("", "")
    hash: int = 0
    object: Any = None
    base: int = 0
    """The hash of the object to which a `PATCH` applies."""
    index: int = 0
    buckets: tuple[int, ...] = ()
    spread_s: float = 0.0

    def encode(self) -> bytes:
        """Return the event as a line."""
        return msgspec.json.encode(self) + b"\n"


class DigestSet:
    """The hashes of a watch's objects, and the XOR of those in each of 256 buckets."""

    __slots__ = ("digests", "hashes")

    def __init__(self) -> None:
        self.hashes: dict[ObjectKey, int] = {}
        self.digests: dict[int, int] = {}
        """Without the empty buckets."""

    def put(self, key: ObjectKey, object_hash: int) -> None:
        """Add or replace an object."""
        self.discard(key)
        self.hashes[key] = object_hash
        self._toggle(object_hash)

    def discard(self, key: ObjectKey) -> None:
        """Remove an object, if it is there."""
        if (object_hash := self.hashes.pop(key, None)) is not None:
            self._toggle(object_hash)

    def buckets_that_differ(self, other: Mapping[int, int]) -> set[int]:
        """Return the buckets whose content is another in a set with these digests."""
        if other == self.digests:
            return set()
        return {bucket & _BUCKET_MASK for bucket, _ in self.digests.items() ^ other.items()}

    def keys_in(self, buckets: Collection[int]) -> list[ObjectKey]:
        """Return the keys of the objects in some buckets."""
        if not buckets:
            return []
        return [key for key, value in self.hashes.items() if value & _BUCKET_MASK in buckets]

    def _toggle(self, object_hash: int) -> None:
        bucket = object_hash & _BUCKET_MASK
        if digest := self.digests.pop(bucket, 0) ^ object_hash:
            self.digests[bucket] = digest


def hash_object(key: ObjectKey, content: bytes) -> int:
    """Return 64 bits: a hash of the content, and in the last byte the bucket of the key."""
    bucket = zlib.crc32("/".join(key).encode()) & _BUCKET_MASK
    return int.from_bytes(blake2b(content, digest_size=7).digest()) << 8 | bucket


def is_cluster_large(spread_s: float) -> bool:
    """Return whether a cluster has 2,000 nodes or more, by the spread that its server asks for."""
    return spread_s >= _SPREAD_S_PER_STRETCH


def stretch_interval_s(usual_s: float, spread_s: float) -> float:
    """Return a periodic request's interval: twice the usual from 2,000 nodes, thrice from 4,000."""
    return usual_s * min(1 + spread_s // _SPREAD_S_PER_STRETCH, _STRETCH_MAX)


def watch_stream_path(node: str) -> str:
    """Return the URL path at which a node's agent opens its stream."""
    return f"/decube/v1/agents/{node}/watches"
