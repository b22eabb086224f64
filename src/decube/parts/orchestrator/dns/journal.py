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

from decube.kit.files import replace_file
from decube.parts.orchestrator.dns.messages import DnsRecord

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from pathlib import Path

    from decube.parts.orchestrator.dns.zone import ClusterDnsZone, RecordsByName
    from decube.parts.orchestrator.model.metadata import ObjectKey

ZONE_FILE: Final = "dns-zone.jsonl"
"""The name of the file in the agent's data directory."""
_APPENDED_LINES_MIN: Final = 1000
"""The file is rewritten after this many lines, or as many as there are Services."""


class DnsRecordsFile:
    """Saves the DNS records of all Services in a file, so that DNS works right after a restart.

    The file always holds a complete zone.
    """

    def __init__(self, file: Path, zone: ClusterDnsZone) -> None:
        self._file = file
        self._zone = zone
        self._lines_until_rewrite = 0

    def load(self) -> None:
        """Load the saved DNS records from the file, if it exists, up to the first corrupt line."""
        with suppress(OSError, ValueError, TypeError), self._file.open("rb") as lines:
            for line in lines:
                self._zone.replace_service_records(*_decode_service_records(line))
                self._zone.has_synced = True

    async def save(self, changed: Collection[ObjectKey]) -> None:
        """Save changed Services' DNS records; the first call saves all. Raises `OSError`."""
        # After an error the count stays 0, so that the next call rewrites the file.
        remaining, self._lines_until_rewrite = self._lines_until_rewrite - len(changed), 0
        records = self._zone.records_by_service
        if remaining > 0 and self._file.exists():
            with self._file.open("ab") as file:
                file.writelines(
                    _encode_service_records(key, records.get(key, {})) for key in changed
                )
        else:
            await asyncio.to_thread(self._rewrite_journal_file, dict(records))
            remaining = max(_APPENDED_LINES_MIN, len(records))
        self._lines_until_rewrite = remaining

    def _rewrite_journal_file(self, records: Mapping[ObjectKey, RecordsByName]) -> None:
        replace_file(
            self._file, b"".join(_encode_service_records(*entry) for entry in records.items())
        )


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
