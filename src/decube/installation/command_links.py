"""The links that put `decube` on `PATH`, also on that of sudo.

On RHEL and its relatives, sudo's `secure_path` lacks `/usr/local/bin`.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from pathlib import Path

    from decube.installation.layout import Layout

_SECURE_PATH: Final = re.compile(
    r'^\s*Defaults\s[^#\n]*secure_path\s*=\s*"?([^"\s,]+)', re.MULTILINE
)


def needed_links(layout: Layout) -> list[Path]:
    """Return the links that an installation needs. None of them replaces a package's program."""
    link = layout.sudo_command
    if _is_ours(layout, link):
        return [layout.command, link]
    searched = [layout.root / name.lstrip("/") for name in _read_secure_path(layout)]
    is_found = layout.command.parent in searched or any(
        os.path.lexists(directory / link.name) for directory in searched
    )
    if is_found or link.parent not in searched or not os.access(link.parent, os.W_OK):
        return [layout.command]
    return [layout.command, link]


def existing_links(layout: Layout) -> list[Path]:
    """Return the links that lead to the installed release."""
    return [link for link in (layout.command, layout.sudo_command) if _is_ours(layout, link)]


def _is_ours(layout: Layout, link: Path) -> bool:
    return link.is_symlink() and link.readlink().is_relative_to(layout.current_release)


def _read_secure_path(layout: Layout) -> list[str]:
    """Return the directories of the last `secure_path`; none if sudo keeps the user's `PATH`."""
    values: list[str] = []
    for file in (layout.root / "etc/sudoers", *sorted(layout.root.glob("etc/sudoers.d/*"))):
        with suppress(OSError):
            values += _SECURE_PATH.findall(file.read_text(encoding="utf-8", errors="replace"))
    return values[-1].split(":") if values else []
