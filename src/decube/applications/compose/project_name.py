"""Finds the name of a project by Compose's rules, without loading it.

The loader needs the application's files and variables, which the cluster keeps under this name.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.applications.compose.loader import default_files
from decube.applications.compose.outline import interpolate, read_documents
from decube.applications.names import object_name
from decube.kit.errors import Invalid
from decube.kit.presence import file_exists
from decube.kit.text import decode

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.applications.compose.loader import Source

_DOCKERFILE_NAMES: Final = ("Dockerfile", "Containerfile")
_ASSIGNMENT: Final = re.compile(
    r"""^[ \t]*(?:export[ \t]+)?(\w+)[ \t]*[=:][ \t]*["']?([^\s"']*)""", re.MULTILINE
)


def find_project_directory(start: Path) -> Path | None:
    """Return the directory of the project that a directory is in."""
    if any(file_exists(start / name) for name in _DOCKERFILE_NAMES):
        return start
    with suppress(OSError):  # A user may not be able to search all directories above.
        return next((path for path in (start, *start.parents) if default_files(path)), None)
    return None


def guess_project_name(source: Source, directory: Path) -> str:
    """Return the name of a project. Only the loader is sure, as for nested variables."""
    if source.name:
        return object_name(source.name)
    files = [directory / file for file in source.files]
    root = files[0].parent if files else directory
    variables = _read_variables([directory / file for file in source.env_files] or [root / ".env"])
    if not files and (listed := variables.get("COMPOSE_FILE")):
        separator = variables.get("COMPOSE_PATH_SEPARATOR") or os.pathsep
        files = [directory / file for file in listed.split(separator)]
    files = files or default_files(directory)
    if not files:
        return object_name(directory.resolve().name)
    stated = (_stated_name(file, variables) for file in reversed(files))
    name = variables.get("COMPOSE_PROJECT_NAME") or next(filter(None, stated), "")
    name = name or Path(os.path.normpath(files[0].parent)).name
    return object_name(re.sub(r"[^a-z0-9_-]", "", name.lower()).lstrip("_-"))


def _read_variables(env_files: Sequence[Path]) -> dict[str, str]:
    variables: dict[str, str] = {}
    for file in env_files:
        variables.update(_ASSIGNMENT.findall(_read(file)))
    return variables | dict(os.environ)


def _stated_name(file: Path, variables: Mapping[str, str]) -> str:
    with suppress(Invalid):  # The loader reports what is wrong with it.
        for document in reversed(read_documents(file)):
            if name := document.get("name"):
                return interpolate(str(name), variables)
    return ""


def _read(file: Path) -> str:
    """Return a file's text, or nothing: the loader reports what is wrong with it."""
    try:
        # A pipe can be read only once, and the loader needs it.
        return decode(file.read_bytes(), errors="replace") if file.is_file() else ""
    except OSError:
        return ""
