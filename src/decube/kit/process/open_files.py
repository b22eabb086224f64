"""The limit of open files, which Python, unlike Go, leaves at the shell's 1,024."""

from contextlib import suppress
from typing import Final

_OPEN_FILES: Final = 65_536
"""As in the systemd units. Children inherit it, and some close every possible descriptor."""


def raise_open_file_limit() -> None:
    """Raise the soft limit to what a service needs, as far as the hard limit allows."""
    # Windows has no such limit, and macOS can have a lower one than it reports.
    with suppress(ImportError, ValueError):
        import resource  # noqa: PLC0415

        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, _OPEN_FILES)), hard))


def open_file_limit() -> int:
    """Return how many files and sockets this process may have open."""
    import resource  # noqa: PLC0415 - not on Windows

    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]
