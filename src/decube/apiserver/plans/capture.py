"""Reads all Kubernetes objects at one revision of the store, without the values of Secrets.

It reads in small pages and leaves objects encoded, so that the loop keeps serving requests. It
needs no watch cache, and no leadership.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kube import kinds
from decube.kube.errors import StatusError
from decube.plans.types import Subject
from decube.registry.storage.rows import kind_in_storage_version, stored_object_to_response_json
from decube.registry.storage.unreadable import unreadable_reason
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator

    from decube.kube.kinds import ResourceKind
    from decube.plans.secret_masks import SecretMask
    from decube.registry.cache.catalogue import KindCatalogue
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, Revision

STATE_BYTES_MAX: Final = 512 * 1024 * 1024
_PAGE_ROWS_MAX: Final = 200
_PAGE_BYTES_MAX: Final = 512 * 1024


async def capture_objects(
    store: Store,
    catalogue: KindCatalogue,
    revision: Revision,
    mask: SecretMask,
    unreadable: list[Subject],
) -> AsyncGenerator[bytes]:
    """Yield the JSON of each stored object. Raises `StatusError` and `DecubeError`.

    Those that cannot be decoded are added to `unreadable`.
    """
    size_bytes = 0
    for kind in _stored_kinds(catalogue):
        async for row in _rows(store, kind, revision):
            if unreadable_reason(row):
                unreadable.append(_subject_of(kind, row))
                continue
            if kind is kinds.EVENTS and b'"Warning"' not in row.value:
                continue  # Only warnings explain problems.
            encoded = stored_object_to_response_json(kind, row.value, row.mod_revision)
            resource = kind.group_resource
            if resource == "secrets" or (resource == "configmaps" and b'"helm"' in encoded):
                encoded = msgspec.json.encode(mask.apply(msgspec.json.decode(encoded)))
            if (size_bytes := size_bytes + len(encoded)) > STATE_BYTES_MAX:
                limit = f"{STATE_BYTES_MAX // 2**20} MiB"
                message = f"the cluster has more than {limit} of objects, too much for a plan"
                raise StatusError("RequestEntityTooLarge", message)
            yield encoded


def _subject_of(kind: ResourceKind, row: KeyValue) -> Subject:
    namespace, name = kind.parse_key(row.key)
    return Subject(
        kind=kind.kind, resource=kind.resource, group=kind.group, namespace=namespace, name=name
    )


def _stored_kinds(catalogue: KindCatalogue) -> list[ResourceKind]:
    """Return one kind for each key prefix, in the version in which it is stored."""
    prefixes = dict.fromkeys(kind.key_prefix for kind in catalogue if "watch" in kind.verbs)
    found = filter(None, map(catalogue.find_by_storage_prefix, prefixes))
    return [kind_in_storage_version(kind) for kind in found]


async def _rows(store: Store, kind: ResourceKind, revision: Revision) -> AsyncIterator[KeyValue]:
    keys = KeyRange.prefix(kind.key_prefix.encode())
    while True:
        page = await store.range(
            RangeRequest(
                range=keys, limit=_PAGE_ROWS_MAX, bytes_max=_PAGE_BYTES_MAX, revision=revision
            )
        )
        for row in page.kvs:
            yield row
        await asyncio.sleep(0)  # The embedded store can respond without suspending.
        if not page.more or not page.kvs:
            return
        keys = KeyRange(page.kvs[-1].key + b"\0", keys.end)
