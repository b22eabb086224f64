"""Expands `~` in the path arguments of all commands, as a shell does not after `--option=`."""

from pathlib import Path

from decube.kit.text import expand_home


def parse_path(text: str) -> Path:
    """Return a path argument. In `./~` and in an unknown `~user`, `~` is part of a name."""
    path = Path(text)
    if not str(path).startswith("~"):
        return path
    # Absolute, it is not expanded again, and cannot make `Path.expanduser` raise.
    return (expand_home(path) if text.startswith("~") else path).absolute()
