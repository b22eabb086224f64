"""The log of a store in TiKV or PostgreSQL, from the batches that it received.

`crates/front-end/src/keys.rs` and `values.rs` describe the keys and values. A batch has the writes
of several requests, in the order of their revisions. Granted leases come first, compactions last.
"""

from __future__ import annotations

import base64
import json
import struct
from typing import TYPE_CHECKING, Any, Final

from decube.pb.etcd.kv_pb2 import KeyValue

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

_PREFIX: Final = b"decube/"
_ORDER: Final = struct.Struct(">QI")
_TOMBSTONE: Final = 1 << 31
# After the byte for the format: term, batch, revision, compaction.
_HEAD: Final = struct.Struct(">QQqq")
_LEASE_MASK: Final = (1 << 64) - 1

Entry = dict[str, Any]


class Journal:
    """Converts batches to the entries of `decube store dump-log -o json`."""

    def __init__(self) -> None:
        self._sequence = 0
        self._revision = 1
        self._compacted = -1
        # The lease of each live key.
        self._leases: dict[str, int] = {}

    def entries(self, path: Path) -> Iterator[Entry]:
        """Read the file of the stand-in's command `journal`."""
        for line in path.read_text().splitlines():
            pairs = ((base64.b64decode(key), value) for key, value in json.loads(line))
            yield from self._batch(
                {key: value and base64.b64decode(value)[1:] for key, value in pairs}
            )

    def _batch(self, pairs: dict[bytes, bytes | None]) -> Iterator[Entry]:
        kinds: dict[bytes, dict[bytes, bytes | None]] = {}
        for key, value in pairs.items():
            name = key.removeprefix(_PREFIX)
            kinds.setdefault(name[:1], {})[name[1:]] = value
        leases = {int.from_bytes(key): value for key, value in kinds.get(b"l", {}).items()}
        for lease in sorted(lease for lease, ttl in leases.items() if ttl):
            yield self._entry("lease_grant", lease=f"{lease:x}")
        ended = {lease for lease, ttl in leases.items() if not ttl}
        for changes in self._revisions(kinds):
            self._revision += 1
            found = {self._leases.get(change["key"], 0) for change in changes}
            deletes = all(change["type"] == "delete" for change in changes)
            for change in changes:
                self._leases.pop(change["key"], None)
                if lease := int(change.get("lease") or "0", 16):
                    self._leases[change["key"]] = lease
            if (
                deletes
                and len(found) == 1
                and found <= ended
                and not found & {*self._leases.values()}
            ):
                ended -= found
                yield self._entry("lease_end", lease=f"{found.pop():x}")
            else:
                yield self._entry("write", changes=changes)
        for lease in sorted(ended):
            yield self._entry("lease_end", lease=f"{lease:x}")
        if head := kinds.get(b"h", {}).get(b""):
            compacted = _HEAD.unpack_from(head)[3]
            if compacted > self._compacted:
                self._compacted = compacted
                yield self._entry("compact", compact_revision=compacted)

    def _revisions(self, kinds: dict[bytes, dict[bytes, bytes | None]]) -> Iterator[list[Entry]]:
        """Return the changes of each revision, in order."""
        versions = [value for value in kinds.get(b"v", {}).values() if value]
        changes: dict[int, list[tuple[int, Entry]]] = {}
        for value in versions:
            revision, position = _ORDER.unpack_from(value)
            kv = KeyValue.FromString(value[_ORDER.size :])
            change = {"type": "delete", "key": kv.key.decode()}
            if not position & _TOMBSTONE:
                lease = f"{kv.lease & _LEASE_MASK:x}" if kv.lease else ""
                change |= {"type": "put", "value": kv.value.decode(), "lease": lease}
            changes.setdefault(revision, []).append((position & ~_TOMBSTONE, change))
        for _, of_revision in sorted(changes.items()):
            yield [change for _, change in sorted(of_revision, key=lambda entry: entry[0])]

    def _entry(self, kind: str, **fields: object) -> Entry:
        self._sequence += 1
        return {"sequence": self._sequence, "revision": self._revision, "kind": kind, **fields}
