"""Tells the Compose files of `decube plan -f` from manifests, and reads both."""

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final

from cyclopts import Parameter

from decube.cli.kubernetes.manifests import Definitions, read_definitions
from decube.cli.terminal.inputs import InputFile

PlanFiles = Annotated[
    tuple[Path, ...],
    Parameter(
        name=["--file", "-f"],
        negative=(),
        allow_leading_hyphen=True,
        help="Manifests, a Compose file, or a directory with either; - is standard input. "
        "Can be repeated.",
    ),
]
_COMPOSE_KEYS: Final = r"(?m)^[\"']?(services|include)[\"']?\s*:"
_MANIFEST_KEYS: Final = r"(?m)^[\"']?(apiVersion|kind)[\"']?\s*:"


def read_files(files: Sequence[Path], *, recursive: bool) -> tuple[Definitions, tuple[Path, ...]]:
    """Return the manifests, and the Compose files. Raises `Invalid`."""
    of_compose = {file: found for file in files if (found := _compose_files(file))}
    others = [file for file in files if file not in of_compose]
    definitions = read_definitions(others, recursive=recursive) if others else Definitions([], [])
    return definitions, tuple(path for paths in of_compose.values() for path in paths)


def _compose_files(file: Path) -> list[Path]:
    import re

    if str(file) == "-":
        return []
    if file.is_dir():
        from decube.applications.compose.loader import default_files

        return default_files(file)
    if not file.is_file():  # A pipe can be read only once.
        return []
    # By its text, because a YAML reader rejects Compose's tags, such as `!reset`.
    text = InputFile.read(file).text
    return [file] if re.search(_COMPOSE_KEYS, text) and not re.search(_MANIFEST_KEYS, text) else []
