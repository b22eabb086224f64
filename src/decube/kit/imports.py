"""Prevents optional imports that cost more than they give."""

from __future__ import annotations

import sys
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextmanager
def absent(name: str) -> Iterator[None]:
    """Let the import of a package fail inside the block, unless it is already imported.

    Use it for optional dependencies of libraries: an installed one can take longer to import than
    the library itself.
    """
    if name in sys.modules:
        yield
        return
    modules: dict[str, object] = sys.modules  # type: ignore[assignment]
    modules[name] = None
    try:
        yield
    finally:
        del sys.modules[name]


def import_structlog() -> None:
    """Import structlog without what it uses if it can, which is most of its memory and time."""
    with absent("rich"), absent("greenlet"):
        import structlog  # noqa: F401, PLC0415


def import_dnspython() -> None:
    """Import dnspython's client without DNS over HTTPS, which takes 5 MB if httpx is installed."""
    from dns import _features  # noqa: PLC0415 - it has no public switch

    _features.force("doh", enabled=False)
    import dns.asyncquery  # noqa: F401, PLC0415
