"""Saves the cluster's DNS zone to a file, to serve it while the agent or API server is down.

Each line has all records of one Service, and replaces earlier lines about it:

    ["default", "web", [["03776562...00", [["", 1, 5, "0a600a0b"]]]]]

A change costs one appended line, whatever the size of the zone. Appends are not fsynced: after a
power loss the zone may be stale, until the API server responds.
"""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.agent.dns.messages import DnsRecord
from decube.kit.files import replace_file

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from pathlib import Path

    from decube.agent.dns.zone import ClusterDnsZone, RecordsByName
    from decube.kube.metadata import ObjectKey

ZONE_FILE: Final = "dns-zone.jsonl"
"""The name of the file in the agent's data directory."""
_APPENDED_BYTES_MIN: Final = 256 * 1024
"""The file is rewritten once it has grown by this much, and has doubled."""
_APPENDED_LINES_MAX: Final = 1000
"""A larger change rewrites the file too, because that does not block the event loop."""


class DnsRecordsFile:
    """Saves the DNS records of all Services in a file, so that DNS works right after a restart.

    The file always holds a complete zone.
    """

    def __init__(self, file: Path, zone: ClusterDnsZone) -> None:
        self._file = file
        self._zone = zone
        self._bytes_until_rewrite = 0

    def load(self) -> None:
        """Load the saved DNS records from the file, if it exists, up to the first corrupt line."""
        with suppress(OSError, ValueError, TypeError), self._file.open("rb") as lines:
            for line in lines:
                self._zone.replace_service_records(*_decode_service_records(line))
                self._zone.has_synced = True

    async def save(self, changed: Collection[ObjectKey]) -> None:
        """Save changed Services' DNS records; the first call saves all. Raises `OSError`."""
        # After an error the count stays 0, so that the next call rewrites the file.
        remaining, self._bytes_until_rewrite = self._bytes_until_rewrite, 0
        records = self._zone.records_by_service
        if remaining > 0 and len(changed) < _APPENDED_LINES_MAX and self._file.exists():
            with self._file.open("ab") as file:
                for key in changed:
                    remaining -= file.write(_encode_service_records(key, records.get(key, {})))
        else:
            size = await asyncio.to_thread(self._rewrite_journal_file, dict(records))
            remaining = max(_APPENDED_BYTES_MIN, size)
        self._bytes_until_rewrite = remaining

    def _rewrite_journal_file(self, records: Mapping[ObjectKey, RecordsByName]) -> int:
        """Replace the file, and return its size."""
        content = b"".join(_encode_service_records(*entry) for entry in records.items())
        replace_file(self._file, content)
        return len(content)


def _encode_service_records(service: ObjectKey, records_by_name: RecordsByName) -> bytes:
    names = [
        (
            name.hex(),
            [(owner.hex(), rtype, ttl_s, data.hex()) for owner, rtype, ttl_s, data in records],
        )
        for name, records in records_by_name.items()
    ]
    return json.dumps([*service, names]).encode() + b"\n"


def _decode_service_records(line: bytes) -> tuple[ObjectKey, RecordsByName]:
    namespace, service, names = json.loads(line)
    return (namespace, service), {
        bytes.fromhex(name): tuple(
            DnsRecord(bytes.fromhex(owner), rtype, ttl_s, bytes.fromhex(data))
            for owner, rtype, ttl_s, data in records
        )
        for name, records in names
    }
