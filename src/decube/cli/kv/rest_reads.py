"""Reads keys through the REST API, for `decube kv get` with a login."""

import base64
from collections.abc import Mapping
from typing import Any, Final

from decube.cli.kv.target import parse_lease_id
from decube.client.rest import RestClient
from decube.client.routes import KEY, KEYS, USER
from decube.kit.text import escape_bytes, unescape_bytes
from decube.store.types import NO_LEASE, KeyValue, RangeResult, Revision

_PAGE_KEYS: Final = 1000


def sees_all_keys(client: RestClient) -> bool:
    """Return whether lists are complete: without access control, they can omit `/decube/`."""
    identity = client.call("GET", USER)
    return identity["is_on"] or "system:masters" in identity.get("groups", ())


def list_keys(client: RestClient, prefix: bytes, revision: int, limit: int) -> RangeResult:
    """Return the keys with a prefix, without values. A `limit` of 0 returns all."""
    kvs: list[KeyValue] = []
    query = {"prefix": escape_bytes(prefix), "revision": str(revision)}
    while True:
        size = min(_PAGE_KEYS, limit - len(kvs)) if limit else _PAGE_KEYS
        page = client.call("GET", KEYS, query=query | {"limit": str(size)})
        kvs += map(_to_key_value, page["keys"])
        revision = revision or page["revision"]
        if not page["continue"] or len(kvs) == limit:
            return RangeResult(Revision(revision), tuple(kvs), len(kvs), bool(page["continue"]))
        query |= {"continue": page["continue"], "revision": str(revision)}


def read_key(client: RestClient, key: bytes, revision: int, *, with_value: bool) -> RangeResult:
    """Return one key, if it exists."""
    listed = list_keys(client, key, revision, limit=1)  # Only a list has the store's revision.
    kvs = tuple(kv for kv in listed.kvs if kv.key == key)
    if kvs and with_value:
        query = {"key": escape_bytes(key), "revision": str(listed.revision)}
        kvs = (_to_key_value(client.call("GET", KEY, query=query)["key"]),)
    return RangeResult(listed.revision, kvs, len(kvs), more=False)


def _to_key_value(fields: Mapping[str, Any]) -> KeyValue:
    value, lease = fields.get("value", ""), fields.get("lease")
    return KeyValue(
        key=unescape_bytes(fields["key"].encode()),
        value=base64.b64decode(value) if fields.get("encoding") == "base64" else value.encode(),
        create_revision=fields["create_revision"],
        mod_revision=fields["mod_revision"],
        version=fields["version"],
        lease=parse_lease_id(lease) if lease else NO_LEASE,
    )
