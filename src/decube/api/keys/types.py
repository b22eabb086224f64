r"""Keys as the API shows them.

Bytes of keys that cannot be printed are `\xNN`, as in `decube kv`. Values are text if they are
printable UTF-8 with the usual white space, and base64 otherwise.
"""

from __future__ import annotations

import base64
import re
from typing import Final, Literal

import msgspec

from decube.kit.text import escape_bytes
from decube.store.types import NO_LEASE, KeyValue, format_lease_id

Encoding = Literal["text", "base64"]
_UNPRINTABLE: Final = re.compile(r"[^\t\n\r\x20-\x7e\x80-\U0010ffff]|[\x80-\x9f]")


class KeyInfo(msgspec.Struct, frozen=True, kw_only=True):
    """A key without its value. `lease` is 16 hexadecimal digits, or empty."""

    key: str
    version: int
    create_revision: int
    mod_revision: int
    lease: str = ""


class KeyView(KeyInfo, frozen=True, kw_only=True):
    """A key with its value. `size` is the number of bytes."""

    value: str
    encoding: Encoding
    size: int


def info_of(kv: KeyValue) -> KeyInfo:
    """Return a key without its value and lease, which lists do not read."""
    return KeyInfo(
        key=escape_bytes(kv.key),
        version=kv.version,
        create_revision=kv.create_revision,
        mod_revision=kv.mod_revision,
    )


def view_of(kv: KeyValue) -> KeyView:
    """Return a key with its value."""
    text = _text_of(kv.value)
    return KeyView(
        key=escape_bytes(kv.key),
        version=kv.version,
        create_revision=kv.create_revision,
        mod_revision=kv.mod_revision,
        lease="" if kv.lease == NO_LEASE else format_lease_id(kv.lease),
        value=base64.b64encode(kv.value).decode() if text is None else text,
        encoding="base64" if text is None else "text",
        size=len(kv.value),
    )


def _text_of(value: bytes) -> str | None:
    try:
        text = value.decode()
    except UnicodeDecodeError:
        return None
    return None if _UNPRINTABLE.search(text) else text
