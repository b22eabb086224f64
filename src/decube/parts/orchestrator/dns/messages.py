r"""Questions and answers in DNS's wire format (RFC 1035, 6891).

Nearly all questions are about the cluster's names or are answered from the cache. For these, this
code needs 20 times less CPU time than dnspython, which reads and writes all other messages.

Names stay in wire format: `\3web\7default\0`. Lengths of labels are below 64, so `lower()`
changes letters only.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

from decube.kit.errors import Invalid

A, NS, CNAME, SOA, PTR, TXT, AAAA, SRV, OPT, ANY = 1, 2, 5, 6, 12, 16, 28, 33, 41, 255
NOERROR, FORMERR, SERVFAIL, NXDOMAIN, NOTIMP = 0, 1, 2, 3, 4
INTERNET: Final = 1
UDP_SIZE_MAX: Final = 1232
"""The largest answer that no network splits."""
TCP_SIZE_MAX: Final = 65535
HEADER: Final = struct.Struct("!HHHHHH")

_RESPONSE, _AUTHORITATIVE, _TRUNCATED = 0x8000, 0x0400, 0x0200
_RECURSION_DESIRED, _RECURSION_AVAILABLE, _CHECKING_DISABLED = 0x0100, 0x0080, 0x0010
_OPERATION: Final = 0x7800
_DNSSEC: Final = 0x8000
_KIND: Final = struct.Struct("!HH")
_RECORD: Final = struct.Struct("!HHIH")
_OPTIONS: Final = struct.Struct("!xHHHHH")
_UDP_SIZE_MIN: Final = 512
_LABEL_MAX: Final = 63
_NAME_MAX: Final = 255
_POINTER: Final = 0xC000


class Query(NamedTuple):
    """What a client asks. `key` is the name in lower case."""

    number: int
    name: bytes
    key: bytes
    kind: int
    flags: int
    size_max: int
    """The largest answer by UDP."""
    options: bytes
    """The record with which the answer confirms EDNS, if the client uses it."""

    @property
    def is_checking_disabled(self) -> bool:
        """Whether the client checks signatures itself."""
        return bool(self.flags & _CHECKING_DISABLED)

    @property
    def wants_signatures(self) -> bool:
        """Whether the client asks for the records of DNSSEC."""
        return self.options[7:8] == b"\x80"


class Record(NamedTuple):
    """A record. An owner of b"" is the name in the question."""

    owner: bytes
    kind: int
    ttl_s: int
    data: bytes


class DnsResponse(NamedTuple):
    """What is known about a question."""

    code: int
    records: tuple[Record, ...] = ()
    authority: tuple[Record, ...] = ()
    is_authoritative: bool = False


SERVFAIL_RESPONSE: Final = DnsResponse(SERVFAIL)


def encode_name(text: str) -> bytes:
    """Return a name in wire format. Raises `Invalid`."""
    labels = text.removesuffix(".").lower().encode().split(b".")
    is_valid = text.isascii() and all(0 < len(label) <= _LABEL_MAX for label in labels)
    if not is_valid or len(text) > _NAME_MAX - 2:
        raise Invalid(f"{text!r} is not a DNS name")
    return b"".join(bytes([len(label)]) + label for label in labels) + b"\0"


def parse_query(message: bytes) -> Query:
    """Return the question of a message. Raises `Invalid`."""
    try:
        number, flags, questions, answers, authorities, additional = HEADER.unpack_from(message)
        end = HEADER.size
        while length := message[end]:
            if length > _LABEL_MAX:
                raise Invalid("the name in a question has an invalid label")
            end += length + 1
        end += 1
        kind, group = _KIND.unpack_from(message, end)
        size_max, options = _UDP_SIZE_MIN, b""
        if additional and message[end + 4 : end + 7] == b"\0\0\x29":
            _, size, _, extended, _ = _OPTIONS.unpack_from(message, end + 4)
            size_max = min(max(size, _UDP_SIZE_MIN), UDP_SIZE_MAX)
            options = _OPTIONS.pack(OPT, UDP_SIZE_MAX, 0, extended & _DNSSEC, 0)
    except (struct.error, IndexError) as error:
        raise Invalid("a question ends too early") from error
    name = message[HEADER.size : end]
    is_one = questions == 1 and not answers and not authorities
    if flags & (_RESPONSE | _OPERATION) or not is_one or group != INTERNET or len(name) > _NAME_MAX:
        raise Invalid("the message is not a single question")
    return Query(number, name, name.lower(), kind, flags, size_max, options)


def encode_error(message: bytes) -> bytes:
    """Return the answer to an invalid message; b"" if an answer could cause another one."""
    if len(message) < HEADER.size:
        return b""
    number, flags, *_ = HEADER.unpack_from(message)
    if flags & _RESPONSE:
        return b""
    code = NOTIMP if flags & _OPERATION else FORMERR
    flags &= _OPERATION | _RECURSION_DESIRED
    return HEADER.pack(number, _RESPONSE | flags | code, 0, 0, 0, 0)


def encode_response(question: Query, answer: DnsResponse, size_max: int) -> bytes:
    """Return the message with an answer. Records that do not fit are left out, and it says so."""
    message = bytearray(HEADER.size) + question.name + _KIND.pack(question.kind, INTERNET)
    size_max -= len(question.options)
    places = {b"": HEADER.size, question.key: HEADER.size}
    counts = [0, 0]
    flags = _RESPONSE | _RECURSION_AVAILABLE | answer.code
    flags |= question.flags & (_RECURSION_DESIRED | _CHECKING_DISABLED)
    if answer.is_authoritative:
        flags |= _AUTHORITATIVE
    for section, records in enumerate((answer.records, answer.authority)):
        for owner, kind, ttl_s, data in records:
            start = len(message)
            place = places.get(owner, _POINTER)
            if place < _POINTER >> 2:
                message += (_POINTER | place).to_bytes(2, "big")
            else:
                places[owner] = start
                message += owner
            message += _RECORD.pack(kind, INTERNET, ttl_s, len(data))
            if len(message) + len(data) > size_max:
                del message[start:]
                flags |= _TRUNCATED
                break
            if kind == CNAME:
                places.setdefault(data, len(message))
            message += data
            counts[section] += 1
    HEADER.pack_into(message, 0, question.number, flags, 1, *counts, bool(question.options))
    return bytes(message + question.options)
