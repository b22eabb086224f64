"""All names of the cluster, in memory.

A name without records exists if there are names below it. The difference matters: resolvers of musl
end their search at a name that exists, and those of glibc go on.
"""

from __future__ import annotations

import struct
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.dns.messages import (
    ANY,
    CNAME,
    FAILURE,
    NO_ERROR,
    NO_SUCH_NAME,
    NS,
    PTR,
    SOA,
    TXT,
    Answer,
    Question,
    Record,
    name_of,
)
from decube.parts.orchestrator.dns.records import TTL_S, address_record

if TYPE_CHECKING:
    from decube.parts.orchestrator.dns.records import Names
    from decube.parts.orchestrator.model.metadata import ObjectKey

_VERSION: Final = b"1.1.0"
_TIMES: Final = struct.pack("!5I", 1, 7200, 1800, 86400, TTL_S)
"""The serial number, three intervals of secondary servers, and the lifetime of "no such name"."""
_BUILT_IN: Final = ("", "")


class Zone:
    """The names of a domain, and those of its addresses. `address` is that of the name server."""

    def __init__(self, domain: str, address: str) -> None:
        self.domain = name_of(domain)
        self.is_complete = False
        """Whether a name that is not here does not exist."""
        self._records: Names = {}
        self._below: dict[bytes, int] = {}
        self._names: dict[ObjectKey, Names] = {}
        self._pods = name_of("pod")[:-1] + self.domain
        server = name_of("ns.dns")[:-1] + self.domain
        start = server + name_of("hostmaster")[:-1] + self.domain + _TIMES
        self._start = (Record(self.domain, SOA, TTL_S, start),)
        version = Record(b"", TXT, TTL_S, bytes([len(_VERSION)]) + _VERSION)
        built_in: Names = {
            self.domain: (*self._start, Record(b"", NS, TTL_S, server)),
            self._pods: (),
            name_of("dns-version")[:-1] + self.domain: (version,),
            server: (address_record(address),),
        }
        self.replace(_BUILT_IN, built_in)

    def replace(self, key: ObjectKey, names: Names) -> None:
        """Let a service have these names instead of its former ones."""
        for name, records in self._names.pop(key, {}).items():
            # Two services can have a pod's address in common.
            others = tuple(one for one in self._records.pop(name) if one not in records)
            if others:
                self._records[name] = others
            else:
                self._count(name, -1)
        for name, records in names.items():
            if name not in self._records:
                self._count(name, 1)
            self._records[name] = self._records.get(name, ()) + records
        if names:
            self._names[key] = names

    def find(self, question: Question) -> Answer | None:
        """Return the answer to a question, None if only other servers can know it."""
        name, kind = question.key, question.kind
        records = self._records.get(name)
        if not name.endswith(self.domain):
            return (
                Answer(NO_ERROR, records, is_authoritative=True)
                if records and kind == PTR
                else None
            )
        if records is None and name.endswith(self._pods):
            records = _pod_records(name.removesuffix(self._pods))
        if records is None:
            if not self.is_complete:
                return FAILURE
            code = NO_ERROR if name in self._below else NO_SUCH_NAME
            return Answer(code, (), self._start, is_authoritative=True)
        found = tuple([one for one in records if one.kind in (kind, CNAME) or kind == ANY])
        return Answer(NO_ERROR, found, () if found else self._start, is_authoritative=True)

    def _count(self, name: bytes, change: int) -> None:
        """Count a name for all names above it, up to the domain."""
        while name.endswith(self.domain) and name != self.domain:
            name = name[name[0] + 1 :]
            self._below[name] = self._below.get(name, 0) + change
            if not self._below[name]:
                del self._below[name]


def _pod_records(labels: bytes) -> tuple[Record, ...] | None:
    """Return the address in a name like `10-244-1-2.default`."""
    length = labels[0]
    address, namespace = labels[1 : length + 1].decode("ascii", "replace"), labels[length + 1 :]
    if not namespace:
        return ()
    if len(namespace) != namespace[0] + 1:
        return None
    separator = "." if address.count("-") == 3 and "--" not in address else ":"  # noqa: PLR2004
    try:
        return (address_record(str(ip_address(address.replace("-", separator)))),)
    except ValueError:
        return None
