"""Reads a certificate's expiry without importing `cryptography`.

The manager reports expiry continuously, and that library would cost it 8 MB of memory. So this
module walks the DER encoding just far enough to reach `notAfter`:

    Certificate ::= SEQUENCE { tbsCertificate SEQUENCE { [0] version, serialNumber, signature,
                               issuer, validity SEQUENCE { notBefore, notAfter }, ...
"""

from __future__ import annotations

import ssl
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from pathlib import Path

_PEM_END: Final = "-----END CERTIFICATE-----"
_VERSION_TAG: Final = 0xA0
_UTC_TIME_TAG: Final = 0x17
_LONG_FORM: Final = 0x80
# UTCTime has two digits for the year: 50 to 99 are in the last century.
_CENTURY_PIVOT: Final = "50"


class _DerElement(NamedTuple):
    """A DER element: its tag, and the offsets at which its content starts and ends."""

    tag: int
    start: int
    end: int


def expiry_of(path: Path) -> datetime | None:
    """Return the expiry of the first certificate in a PEM file, None if there is none."""
    try:
        pem = path.read_text(encoding="ascii")
        first = pem[pem.index("-----BEGIN CERTIFICATE-----") : pem.index(_PEM_END) + len(_PEM_END)]
        return _parse_expiry_date(ssl.PEM_cert_to_DER_cert(first))
    except (OSError, ValueError, IndexError):
        return None


def _parse_expiry_date(der: bytes) -> datetime:
    certificate = _parse_der_element(der, 0)
    to_be_signed = _parse_der_element(der, certificate.start)
    field = _parse_der_element(der, to_be_signed.start)
    if field.tag == _VERSION_TAG:
        field = _parse_der_element(der, field.end)
    for _ in ("signature", "issuer", "validity"):
        field = _parse_der_element(der, field.end)
    not_after = _parse_der_element(der, _parse_der_element(der, field.start).end)
    timestamp = der[not_after.start : not_after.end].decode("ascii")
    if not_after.tag == _UTC_TIME_TAG:
        timestamp = ("19" if timestamp[:2] >= _CENTURY_PIVOT else "20") + timestamp
    return datetime.strptime(timestamp, "%Y%m%d%H%M%SZ").replace(tzinfo=UTC)


def _parse_der_element(der: bytes, offset: int) -> _DerElement:
    length, start = der[offset + 1], offset + 2
    if length & _LONG_FORM:
        size = length & ~_LONG_FORM
        length = int.from_bytes(der[start : start + size], "big")
        start += size
    return _DerElement(der[offset], start, start + length)
