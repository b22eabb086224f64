r"""Parses DNS queries and encodes responses in wire format (RFC 1035, 6891).

Nearly all queries are for cluster names or hit the cache. For these, this code needs 20 times less
CPU time than dnspython, which handles only the messages to and from upstream servers.

Names stay in wire format: `\3web\7default\0`. Label lengths are below 64, so `lower()` changes only
letters.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

from decube.kit.errors import Invalid

A, NS, CNAME, SOA, PTR, TXT, AAAA, SRV, OPT, ANY = 1, 2, 5, 6, 12, 16, 28, 33, 41, 255
NOERROR, FORMERR, SERVFAIL, NXDOMAIN, NOTIMP = 0, 1, 2, 3, 4
UDP_SIZE_MAX: Final = 1232
"""The largest UDP response that avoids IP fragmentation."""
TCP_SIZE_MAX: Final = 65535
HEADER: Final = struct.Struct("!HHHHHH")

_CLASS_IN: Final = 1
_RESPONSE, _AUTHORITATIVE, _TRUNCATED = 0x8000, 0x0400, 0x0200
_RECURSION_DESIRED, _RECURSION_AVAILABLE, _CHECKING_DISABLED = 0x0100, 0x0080, 0x0010
_AUTHENTIC_DATA: Final = 0x0020
_OPCODE: Final = 0x7800
_DNSSEC_OK: Final = 0x8000
_TYPE_AND_CLASS: Final = struct.Struct("!HH")
_RECORD_HEADER: Final = struct.Struct("!HHIH")
_OPT_RECORD: Final = struct.Struct("!xHHBBHH")
_BADVERS_EXTENDED_RCODE: Final = 1
_UDP_SIZE_MIN: Final = 512
_LABEL_LENGTH_MAX: Final = 63
_NAME_LENGTH_MAX: Final = 255
_COMPRESSION_POINTER: Final = 0xC000


class DnsQuery(NamedTuple):
    """A DNS query with one question."""

    id: int
    name: bytes
    lower_name: bytes
    qtype: int
    flags: int
    udp_size_max: int
    opt_record: bytes
    """The OPT record for the response, or b"" if the client does not use EDNS."""

    @property
    def is_dnssec_checking_disabled(self) -> bool:
        """Whether the CD bit is set: the client validates DNSSEC itself."""
        return bool(self.flags & _CHECKING_DISABLED)

    @property
    def wants_dnssec_records(self) -> bool:
        """Whether the DO bit is set: the client requests DNSSEC records."""
        return self.opt_record[7:8] == b"\x80"

    @property
    def has_unknown_edns_version(self) -> bool:
        """Whether `opt_record` turns an empty NOERROR response into BADVERS."""
        return self.opt_record[5:6] == b"\x01"


class DnsRecord(NamedTuple):
    """A DNS resource record. An empty `owner` stands for the name in the query."""

    owner: bytes
    rtype: int
    ttl_s: int
    data: bytes


class DnsResponse(NamedTuple):
    """The response code, answer section and authority section of a DNS response."""

    rcode: int
    answers: tuple[DnsRecord, ...] = ()
    authority: tuple[DnsRecord, ...] = ()
    is_authoritative: bool = False
    is_authentic: bool = False
    """Whether the upstream server has validated it by DNSSEC (the AD bit)."""


SERVFAIL_RESPONSE: Final = DnsResponse(SERVFAIL)


def encode_domain_name(name: str) -> bytes:
    """Return a domain name in wire format, in lower case. Raises `Invalid`."""
    labels = name.removesuffix(".").lower().encode().split(b".")
    is_valid = name.isascii() and all(0 < len(label) <= _LABEL_LENGTH_MAX for label in labels)
    if not is_valid or len(name) > _NAME_LENGTH_MAX - 2:
        raise Invalid(f"{name!r} is not a DNS name")
    return b"".join(bytes([len(label)]) + label for label in labels) + b"\0"


def encode_subdomain_name(labels: str, parent: bytes) -> bytes:
    """Return the DNS name `<labels>.<parent>` in wire format. Raises `Invalid`."""
    return encode_domain_name(labels)[:-1] + parent


def parse_query(message: bytes) -> DnsQuery:
    """Parse a DNS query. Raises `Invalid`."""
    try:
        query_id, flags, questions, answers, authorities, additional = HEADER.unpack_from(message)
        end = HEADER.size
        while length := message[end]:
            if length > _LABEL_LENGTH_MAX:
                raise Invalid("the name in a query has an invalid label")
            end += length + 1
        end += 1
        qtype, qclass = _TYPE_AND_CLASS.unpack_from(message, end)
        udp_size_max, opt_record = _UDP_SIZE_MIN, b""
        if additional and message[end + 4 : end + 7] == b"\0\0\x29":
            _, size, _, version, edns_flags, _ = _OPT_RECORD.unpack_from(message, end + 4)
            udp_size_max = min(max(size, _UDP_SIZE_MIN), UDP_SIZE_MAX)
            rcode = _BADVERS_EXTENDED_RCODE if version else 0
            opt_record = _OPT_RECORD.pack(OPT, UDP_SIZE_MAX, rcode, 0, edns_flags & _DNSSEC_OK, 0)
    except (struct.error, IndexError) as error:
        raise Invalid("the query is truncated") from error
    name = message[HEADER.size : end]
    is_standard = not flags & (_RESPONSE | _OPCODE) and qclass == _CLASS_IN
    if not is_standard or questions != 1 or answers or authorities or len(name) > _NAME_LENGTH_MAX:
        raise Invalid("the message is not a single question")
    return DnsQuery(query_id, name, name.lower(), qtype, flags, udp_size_max, opt_record)


def encode_response_to_invalid_query(message: bytes) -> bytes:
    """Return FORMERR or NOTIMP for an invalid query, or b"" if responding could cause a loop."""
    if len(message) < HEADER.size:
        return b""
    query_id, flags, *_ = HEADER.unpack_from(message)
    if flags & _RESPONSE:
        return b""
    rcode = NOTIMP if flags & _OPCODE else FORMERR
    flags &= _OPCODE | _RECURSION_DESIRED
    return HEADER.pack(query_id, _RESPONSE | flags | rcode, 0, 0, 0, 0)


def encode_response(query: DnsQuery, response: DnsResponse, size_max: int) -> bytes:
    """Encode a DNS response with name compression. If records do not fit, the TC bit is set."""
    message = bytearray(HEADER.size) + query.name + _TYPE_AND_CLASS.pack(query.qtype, _CLASS_IN)
    size_max -= len(query.opt_record)
    offsets = {b"": HEADER.size, query.lower_name: HEADER.size}
    counts = [0, 0]
    flags = _RESPONSE | _RECURSION_AVAILABLE | response.rcode
    flags |= query.flags & (_RECURSION_DESIRED | _CHECKING_DISABLED)
    if response.is_authoritative:
        flags |= _AUTHORITATIVE
    if response.is_authentic and (query.flags & _AUTHENTIC_DATA or query.wants_dnssec_records):
        flags |= _AUTHENTIC_DATA
    for section, records in enumerate((response.answers, response.authority)):
        for owner, rtype, ttl_s, data in records:
            start = len(message)
            offset = offsets.get(owner, _COMPRESSION_POINTER)
            if offset < _COMPRESSION_POINTER >> 2:
                message += (_COMPRESSION_POINTER | offset).to_bytes(2, "big")
            else:
                offsets[owner] = start
                message += owner
            message += _RECORD_HEADER.pack(rtype, _CLASS_IN, ttl_s, len(data))
            if len(message) + len(data) > size_max:
                del message[start:]
                flags |= _TRUNCATED
                break
            if rtype == CNAME:
                offsets.setdefault(data, len(message))
            message += data
            counts[section] += 1
    HEADER.pack_into(message, 0, query.id, flags, 1, *counts, bool(query.opt_record))
    return bytes(message + query.opt_record)
