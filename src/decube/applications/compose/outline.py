"""Finds the variables and the `env_file`s that a project uses, before the loader has their values.

It reads all files of the project within the limits of any document, so the loader gets none that
is nested too deeply. Whatever else is wrong in them is left to the loader.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.kit.documents.yaml_reader import SCALARS, YamlError, parse_documents
from decube.kit.errors import Invalid
from decube.kit.text import decode

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from decube.applications.compose.project import Model

FILE_BYTES_MAX: Final = 4 << 20
_FILES_MAX: Final = 200
_EXTENDS_MAX: Final = 50
_USE: Final = re.compile(r"\$\$|\$\{?([A-Za-z_]\w*)(?=(?::?-([^${}]*)\})?)", re.ASCII)
_EXPRESSION: Final = re.compile(r"\$\$|\$(\w+)|\$\{(\w+)(:?)([-+?]?)((?:[^{}]|\{[^{}]*\})*)\}")
_REPLACING: Final = re.compile(r"\benv_file:(?=\s+(!override|!reset)\b)")
_TAG: Final = re.compile(r"(?<=\s)!(?:override|reset)(?=[\s,}\]]|$)")
"""The parser knows no tags of Compose. Those of `env_file` become part of the key."""


class EnvFile(NamedTuple):
    """An entry of `env_file`. Its name is its path from the project's directory."""

    name: str
    path: Path
    is_required: bool = True
    format: str = ""


@dataclass
class ServiceOutline:
    """A service, with what it extends. `templates` are its texts with variables, by its keys."""

    environment: dict[str, str] = field(default_factory=dict)
    env_files: list[EnvFile] = field(default_factory=list)
    templates: list[tuple[str, str]] = field(default_factory=list)


class Include(NamedTuple):
    """An included project's own files of variables, and the names that only it uses."""

    env_files: list[Path]
    names: set[str]


def uses_in(template: str) -> list[tuple[str, str]]:
    """Return the variables in a text, each with its default or ""."""
    return [(name, default) for name, default in _USE.findall(template) if name]


def interpolate(template: str, values: Mapping[str, str]) -> str:
    """Fill in variables as the loader does, but without its errors."""

    def replace(match: re.Match[str]) -> str:
        if match[0] == "$$":
            return "$"
        value = values.get(match[1] or match[2])
        is_set = bool(value) if match[3] else value is not None
        if match[4] == ("+" if is_set else "-"):
            return interpolate(match[5], values)
        return value or ""

    return _EXPRESSION.sub(replace, template)


class Outline:
    """The services and the variables of Compose files. Raises `Invalid`."""

    def __init__(self, files: Sequence[Path], values: Mapping[str, str]) -> None:
        """Read the files. `values` are for the variables in paths."""
        self.services: dict[str, ServiceOutline] = {}
        self.labels: list[tuple[str, str, str]] = []
        """Each label and annotation: its service or `volumes.NAME`, its name, and its text."""
        self.names: set[str] = set()
        self.includes: list[Include] = []
        self._root, self._values = files[0].parent, values
        self._documents: dict[Path, list[Model]] = {}
        self._included: set[Path] = set()
        self._add_project(files, self._root, self.names)
        for include in self.includes:
            shared = include.names & self.names
            self.names |= include.names
            for other in self.includes:
                other.names.difference_update(shared)

    def _add_project(self, files: Sequence[Path], directory: Path, names: set[str]) -> None:
        for file in files:
            for document in self._read(file):
                names.update(name for text in _texts(document) for name, _ in uses_in(text))
                for section in ("secrets", "configs"):
                    for definition in _mapping(document.get(section)).values():
                        names.update(_texts(_mapping(definition).get("environment")))
                for key, volume in _mapping(document.get("volumes")).items():
                    self._add_labels(f"volumes.{key}", _mapping(volume), directory)
                for entry in _entries(document.get("include")):
                    self._add_include(entry, directory)
                for key, model in _mapping(document.get("services")).items():
                    if not isinstance(model, dict):  # as with !reset
                        self.services.pop(key, None)
                        continue
                    service = self.services.setdefault(str(key), ServiceOutline())
                    for layer, base in reversed(list(self._layers(model, file, directory))):
                        self._add_layer(service, layer, base, document)
                        self._add_labels(str(key), layer, base)
                    names.update(name for _, t in service.templates for name, _ in uses_in(t))
                    names.update(n for n, t in service.environment.items() if t == f"${{{n}}}")

    def _add_include(self, entry: object, directory: Path) -> None:
        options = entry if isinstance(entry, dict) else {"path": entry}
        files = [self._path(directory, text) for text in _texts(options.get("path"))]
        if files and files[0] not in self._included:
            self._included.add(files[0])
            stated = options.get("project_directory")
            base = self._path(directory, stated) if stated else files[0].parent
            env_files = [self._path(directory, text) for text in _texts(options.get("env_file"))]
            self.includes.append(include := Include(env_files or [base / ".env"], set()))
            self._add_project(files, base, include.names)

    def _layers(self, model: Model, file: Path, directory: Path) -> Iterator[tuple[Model, Path]]:
        """Yield a service and those that it extends, each with the directory of its paths."""
        for _ in range(_EXTENDS_MAX):
            yield model, directory
            if not (stated := model.get("extends")):
                return
            extends = stated if isinstance(stated, dict) else {"service": stated}
            if extends.get("file"):
                file = self._path(directory, extends["file"])
                directory = file.parent
            key = interpolate(str(extends.get("service")), self._values)
            found = (_mapping(document.get("services")).get(key) for document in self._read(file))
            model = _mapping(next(filter(None, found), None))

    def _add_layer(self, service: ServiceOutline, model: Model, base: Path, project: Model) -> None:
        environment = _variables_of(model.get("environment"))
        service.environment |= environment
        arguments = _variables_of(_mapping(model.get("build")).get("args"))
        configs = _mapping(project.get("configs"))
        used = [configs[name] for name in _texts(model.get("configs")) if name in configs]
        keys = model | {"environment": environment, "configs": used}
        for key, value in (*keys.items(), ("build", arguments)):
            service.templates += [(str(key), text) for text in _texts(value) if uses_in(text)]
        if "env_file!override" in model or "env_file!reset" in model:
            service.env_files.clear()
        for entry in _entries(model.get("env_file!override", model.get("env_file"))):
            options = entry if isinstance(entry, dict) else {"path": entry}
            if options.get("path"):
                path = self._path(base, options["path"])
                required = interpolate(str(options.get("required")), self._values).lower()
                name = Path(os.path.relpath(path, self._root)).as_posix()
                is_required = required not in ("false", "no", "n", "off")
                form = str(options.get("format") or "")
                service.env_files.append(EnvFile(name, path, is_required, form))

    def _add_labels(self, owner: str, model: Model, base: Path) -> None:
        files = [self._path(base, text) for text in _texts(model.get("label_file"))]
        of_deploy = _mapping(model.get("deploy")).get("labels")
        for stated in (model.get("labels"), model.get("annotations"), of_deploy, _lines(files)):
            self.labels += [(owner, name, text) for name, text in _variables_of(stated).items()]

    def _path(self, directory: Path, template: object) -> Path:
        text = os.path.expanduser(interpolate(str(template), self._values))  # noqa: PTH111 - no error
        return Path(os.path.normpath(directory / text))

    def _read(self, file: Path) -> list[Model]:
        if file not in self._documents:
            if len(self._documents) == _FILES_MAX:
                raise Invalid(f"the project includes or extends more than {_FILES_MAX} files")
            self._documents[file] = read_documents(file)
        return self._documents[file]


def read_documents(file: Path) -> list[Model]:
    """Return a Compose file with texts for all values, if it can be read. Raises `Invalid`."""
    try:
        if not file.is_file():
            return []
        if file.stat().st_size > FILE_BYTES_MAX:
            raise Invalid(f"{file} has more than {FILE_BYTES_MAX >> 20} MiB")
        text = _TAG.sub("", _REPLACING.sub(r"env_file\1:", decode(file.read_bytes())))
        return list(map(_mapping, parse_documents(text, SCALARS, repeated=[])))
    except OSError:
        return []
    except (YamlError, ValueError) as error:
        raise Invalid(f"cannot load the Compose file {file}: {error}") from error


def _lines(files: Sequence[Path]) -> list[str]:
    lines: list[str] = []
    for file in files:
        with suppress(OSError, ValueError):  # The loader reports that.
            if file.is_file() and file.stat().st_size <= FILE_BYTES_MAX:
                lines += map(str.strip, decode(file.read_bytes()).splitlines())
    return lines


def _variables_of(stated: object) -> dict[str, str]:
    """Return `environment` or `args`. A name without a value stands for the variable."""
    pairs = list(_mapping(stated).items())
    for text in _texts(stated) if isinstance(stated, list) else ():
        name, equals, value = text.partition("=")
        pairs.append((name, value if equals else None))
    return {str(name): f"${{{name}}}" if value is None else str(value) for name, value in pairs}


def _texts(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield str(value)
    elif isinstance(value, dict | list):
        for child in value.values() if isinstance(value, dict) else value:
            yield from _texts(child)


def _mapping(value: object) -> Model:
    return value if isinstance(value, dict) else {}


def _entries(value: object) -> list[Any]:
    return value if isinstance(value, list) else [value] if value else []
