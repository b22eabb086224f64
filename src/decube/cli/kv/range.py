"""The keys of a command of `decube kv`."""

from typing import Annotated

from cyclopts import Parameter

from decube.kit.errors import Invalid
from decube.kit.text import unescaped
from decube.store.types import KeyRange

Prefix = Annotated[bool, Parameter(negative=(), help="All keys that start with KEY.")]
FromKey = Annotated[bool, Parameter(negative=(), help="KEY and all keys after it.")]
Escaped = Annotated[
    bool,
    Parameter(
        negative=(),
        help=r"Read \xNN in KEY and END as a byte, and \x5c as a backslash. Messages print keys in "
        "this form if a shell cannot pass them.",
    ),
]


def key_range(
    key: bytes, end: bytes, *, prefix: bool, from_key: bool, escaped: bool = False
) -> KeyRange:
    """Return the range of keys. Raises `Invalid` for options that contradict each other."""
    if sum((bool(end), prefix, from_key)) > 1:
        raise Invalid("give only one of END, --prefix and --from-key", field="key")
    if escaped:
        key, end = unescaped(key), unescaped(end)
    if prefix:
        return KeyRange.prefix(key)
    if from_key:
        return KeyRange(key or b"\0", b"\0")
    if not key:
        raise Invalid("the key is empty; `--prefix ''` selects all keys", field="key")
    return KeyRange(key, end)
