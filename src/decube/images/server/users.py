"""Finds what needs the images of a namespace.

The search is textual and at one revision, so it covers every field of every kind, also of one that
is no longer served. A digest belongs to one namespace, so it counts without the rest of its
reference, as in a chart's values. Base64 and compressed content are unpacked: Secrets, the history
of Helm, and the scripts of jobs. An object that cannot be read may need any image.

Objects of other namespaces do not count, or one team could fill another's quota. The exceptions are
those that only administrators write: custom resources of `kube-system`, or without a namespace.
"""

from __future__ import annotations

import asyncio
import base64
import binascii
import re
import zlib
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Corrupt
from decube.kube.kinds import EVENTS, PODS
from decube.store.revisions import read_current_revision
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator, Sequence

    from decube.kube.kinds import ResourceKind
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, Revision

_OBJECTS: Final = b"/decube/kubernetes/"
_JOB_PREFIXES: Final = tuple(
    b"/decube/%s/" % kind
    for kind in (
        *(b"jobs", b"job-revisions", b"job-scripts", b"job-sources"),
        *(b"schedules", b"triggers", b"runs", b"finished-runs"),
    )
)
_PAGE_ROWS: Final = 200
_PAGE_BYTES: Final = 1 << 20
_DIGEST: Final = re.compile(rb"(?:sha256:|(?<![0-9a-f]))([0-9a-f]{64})(?![0-9a-f])")
_BASE64: Final = re.compile(rb"[A-Za-z0-9+/]{86,}={0,2}")
"""Anything shorter cannot hold a digest."""
_COMPRESSED: Final = (b"\x1f\x8b\x08", b"\x78\x01", b"\x78\x5e", b"\x78\x9c", b"\x78\xda")
_GZIP_OR_ZLIB: Final = 32 + zlib.MAX_WBITS
_DEPTH_MAX: Final = 6
"""A file of a chart is in base64, in gzip, in base64, in the base64 of a Secret."""
_UNPACKED_BYTES_MAX: Final = 64 << 20


@dataclass
class ImageUsers:
    """An object that names it for each digest, and one that cannot be read, if there is any."""

    by_digest: dict[str, str] = field(default_factory=dict)
    unreadable: str = ""

    def of(self, digest: str) -> str:
        """Return what may need an image, or ""."""
        return self.by_digest.get(digest) or self.unreadable


class _Envelope(msgspec.Struct):
    encrypted: msgspec.Raw = msgspec.Raw()
    metadata: msgspec.Raw = msgspec.Raw()


async def find_image_users(
    store: Store, kinds: Sequence[ResourceKind], namespace: str
) -> ImageUsers:
    """Search a store that decrypts Secrets. Raises `DecubeError`."""
    revision, users = await read_current_revision(store), ImageUsers()
    for prefix in _JOB_PREFIXES:
        async for rows in _pages(store, prefix, revision):
            await asyncio.to_thread(_search, users, rows, prefix, "a job or one of its runs")
    served = {kind.key_prefix.encode(): kind for kind in kinds}
    for prefix in (PODS.key_prefix.encode(), *await _kind_prefixes(store, revision)):
        kind = served.get(prefix)
        title = kind.kind if kind else prefix.split(b"/")[-2].decode(errors="replace")
        scopes = {f"{namespace}/": f"the {title} {{name}}"}
        if kind and kind.custom:
            own = "kube-system/" if kind.is_namespaced else ""
            scopes.setdefault(own, f"a {title} of the cluster's administrators")
        for scope, user in () if prefix == EVENTS.key_prefix.encode() else scopes.items():
            async for rows in _pages(store, prefix + scope.encode(), revision):
                await asyncio.to_thread(_search, users, rows, prefix + scope.encode(), user)
    return users


def find_digests(content: bytes) -> set[str]:
    """Return all that look like digests, also encoded ones. Raises `Corrupt` if it is too much."""
    found, bytes_left = set[str](), _UNPACKED_BYTES_MAX
    texts = [(content, 0)]
    while texts:
        text, depth = texts.pop()
        found.update(f"sha256:{digits.decode()}" for digits in _DIGEST.findall(text))
        for unpacked in _unpack(text, bytes_left + 1) if depth < _DEPTH_MAX else ():
            if (bytes_left := bytes_left - len(unpacked)) < 0:
                raise Corrupt("it is too large when it is unpacked")
            texts.append((unpacked, depth + 1))
    return found


def _unpack(text: bytes, bytes_max: int) -> Iterator[bytes]:
    if text.startswith(_COMPRESSED):
        try:
            yield zlib.decompressobj(_GZIP_OR_ZLIB).decompress(text, bytes_max)
        except zlib.error:
            pass  # It only begins like that, as a key may.
        else:
            return
    for run in _BASE64.findall(text):
        try:
            yield base64.b64decode(run + b"==")
        except binascii.Error:
            continue


def _search(users: ImageUsers, rows: Sequence[KeyValue], prefix: bytes, user: str) -> None:
    for row in rows:
        name = user.format(name=row.key[len(prefix) :].decode(errors="replace"))
        try:
            users.by_digest |= dict.fromkeys(find_digests(row.value), name)
            if prefix not in _JOB_PREFIXES:
                _require_readable(row.value)
        except Corrupt:
            users.unreadable = f"{name}, which cannot be read"


def _require_readable(value: bytes) -> None:
    try:
        envelope = msgspec.json.decode(value, type=_Envelope)
    except (ValueError, RecursionError) as error:
        raise Corrupt("it is damaged") from error
    if envelope.encrypted and not envelope.metadata:
        raise Corrupt("its key is missing")


async def _kind_prefixes(store: Store, revision: Revision) -> list[bytes]:
    """Return each `GROUP/RESOURCE/` that has objects, with one read for each."""
    prefixes, keys = [], KeyRange.prefix(_OBJECTS)
    while rows := (await store.range(RangeRequest(range=keys, limit=1, revision=revision))).kvs:
        key, start = rows[0].key, rows[0].key + b"\0"
        if found := re.match(rb"[^/]+/[^/]+/", key[len(_OBJECTS) :]):
            prefixes.append(_OBJECTS + found[0])
            start = KeyRange.prefix(prefixes[-1]).end
        keys = KeyRange(start, keys.end)
    return prefixes


async def _pages(
    store: Store, prefix: bytes, revision: Revision
) -> AsyncIterator[Sequence[KeyValue]]:
    keys = KeyRange.prefix(prefix)
    while True:
        request = RangeRequest(
            range=keys, limit=_PAGE_ROWS, revision=revision, bytes_max=_PAGE_BYTES
        )
        page = await store.range(request)
        if page.kvs:
            yield page.kvs
        if not page.more:
            return
        keys = KeyRange(page.kvs[-1].key + b"\0", keys.end)
