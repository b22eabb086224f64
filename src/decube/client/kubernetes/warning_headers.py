"""Reads the `Warning` headers of an API server (RFC 7234, section 5.5)."""

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_WARNING: Final = re.compile(r'(\d{3}) [^ ]+ "((?:[^"\\]|\\.)*)"')
_KUBERNETES_CODE: Final = "299"


def parse_warnings(headers: Iterable[str]) -> Iterator[str]:
    """Yield the messages. A proxy can join headers by commas, and add some with other codes."""
    for header in headers:
        for code, quoted in _WARNING.findall(header):
            if code == _KUBERNETES_CODE and quoted:
                # Headers are read as Latin-1, but Kubernetes sends UTF-8.
                yield re.sub(r"\\(.)", r"\1", quoted).encode("latin-1").decode(errors="replace")
