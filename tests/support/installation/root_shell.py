"""The shell in which a `Guide` runs its commands on a machine of a `Lab`."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from tests.support.installation.machines import Machine


class RootShell:
    """Root's shell on a machine, in a directory with the files that the reader has downloaded."""

    def __init__(self, machine: Machine, *downloads: Path | None) -> None:
        self.machine = machine
        machine.run("""echo 'exec "$@"' > /usr/bin/sudo; chmod +x /usr/bin/sudo""")
        for file in filter(None, downloads):
            self.run(f"ln -s /media/{file.name} .")

    def run(self, command: str, typed: Mapping[str, str] | None = None) -> str:
        assert not typed, "it has no terminal"
        return self.machine.run(f"cd /root; {command}").strip()

    def start(self, command: str) -> None:
        """Start a command that does not end."""
        self.run(f"setsid --fork {command} >> log 2>&1 < /dev/null")
