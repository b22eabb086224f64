"""Gives the old settings of an installation their new names, in its file and its variables.

Old lines of the file become comments, and their values are appended under the new names. The result
is valid for 0.7.0 too, so a rollback leaves it as it is.

The service of an upgrade is usually of the old release, which runs only two things of the new one:
`decube upgrade --describe`, which must change nothing, and the units that this prints. So while the
files have old names, the server's unit rewrites them before its start.
"""

from __future__ import annotations

import json
import re
import stat
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import yaml

from decube.config.keys import keys, variable_of
from decube.config.old_names import OLD_SECTION, REMOVED, RENAMED
from decube.config.values import RawValue, convert_raw_value
from decube.installation.environment_file import parse_environment_file, rename_variables
from decube.installation.server_settings import read_environment_file
from decube.kit.documents.yaml_reader import SCALARS, YamlError, parse_document
from decube.kit.errors import Invalid, system_reason
from decube.kit.files import replace_file, sync_directory
from decube.kit.text import read_text

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping
    from pathlib import Path

    from decube.installation.layout import Layout

type _Values = dict[str, str | tuple[str, ...]]

_MAIL_SERVER: Final = "notifications.mail_server"
_MAIL_ACCOUNT: Final = ("notifications.mail_username", "notifications.mail_password")
_NOTE: Final = "# An upgrade has moved these settings here from the lines that it made comments.\n"


class SettingsFiles(NamedTuple):
    """The text of the configuration file, and that of the services' variables."""

    config: str
    environment: str


def rewrite_old_settings(layout: Layout) -> list[Path]:
    """Rewrite the files that have old names, and return them. Raises `Invalid`."""
    old = SettingsFiles(read_settings_file(layout.settings), read_environment_file(layout))
    new = with_new_names(old)
    rewritten = []
    # The variables come first: after a crash in between, they still override the file.
    for file, old_text, new_text in (
        (layout.environment, old.environment, new.environment),
        (layout.settings, old.config, new.config),
    ):
        if new_text != old_text:
            _replace_content(file, new_text)
            rewritten.append(file)
    return rewritten


def read_settings_file(file: Path) -> str:
    """Return the text of a configuration file. Raises `Invalid`."""
    try:
        return read_text(file)
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}") from error
    except ValueError as error:
        raise Invalid(f"cannot read {file}: {error}") from error


def with_new_names(files: SettingsFiles) -> SettingsFiles:
    """Return files that mean the same without old names.

    A configuration file stays as it is if that cannot be done safely. Loading it then names the
    keys to change.
    """
    try:
        in_file = _read_values(files.config)
    except YamlError:
        return files
    variables = parse_environment_file(files.environment)
    in_variables = {
        path: variables[variable_of(path)]
        for path in (*RENAMED, *RENAMED.values())
        if variable_of(path) in variables
    }
    given = in_file | in_variables
    moved = {old: new for old, new in RENAMED.items() if _is_effective(old, given)}
    # Their new names can be there with the default, as in the output of `decube config default`.
    outdated = {OLD_SECTION, *RENAMED, *REMOVED, *moved.values()}
    renamed = {variable_of(path): "" for path in outdated}
    renamed |= {variable_of(old): variable_of(new) for old, new in moved.items()}
    added = {new: in_file[old] for old, new in moved.items() if old in in_file}
    config = _replace_keys(files.config, in_file, outdated, added)
    return SettingsFiles(config, rename_variables(files.environment, renamed))


def _is_effective(old: str, given: _Values) -> bool:
    """Return whether an old key has changed a setting. A value under the new name won over it."""
    new = RENAMED[old]
    if new in _MAIL_ACCOUNT and _differs_from_default(_MAIL_SERVER, given.get(_MAIL_SERVER)):
        return False  # The password of one mail server must not go to another one.
    is_overridden = _differs_from_default(new, given.get(new))
    return _differs_from_default(new, given.get(old)) and not is_overridden


def _differs_from_default(path: str, raw: str | tuple[str, ...] | None) -> bool:
    if raw is None or not (raw or keys()[path].accepts_empty):
        return False
    with suppress(ValueError):  # Loading the settings reports it.
        return convert_raw_value(keys()[path], RawValue(raw, "")) != keys()[path].default
    return True


def _replace_keys(text: str, values: _Values, outdated: Collection[str], added: _Values) -> str:
    """Return a file with comments instead of some keys, and with added ones."""
    try:
        # Only the lines matter here. Unlike the server, this parser knows only plain spaces.
        root = yaml.compose(re.sub(r"[^\S\r\n]", " ", text), yaml.SafeLoader)
    except yaml.YAMLError:
        return text
    if not isinstance(root, yaml.MappingNode):
        return text
    numbers = set(_find_lines(root, "", outdated))
    if not numbers:
        return text
    lines = text.removesuffix("\n").split("\n")
    if root.flow_style:
        numbers = set(range(len(lines)))
    kept = "".join(
        f"# {line}\n" if number in numbers else f"{line}\n" for number, line in enumerate(lines)
    )
    expected = {path: value for path, value in values.items() if path not in outdated} | added
    with suppress(YamlError):
        # A line in braces can have had other keys too.
        remaining = _read_values(kept)
        missing = {path: value for path, value in expected.items() if path not in remaining}
        result = kept + _render(missing)
        if _read_values(result) == expected:
            return result
    return text


def _find_lines(section: yaml.MappingNode, prefix: str, paths: Collection[str]) -> Iterator[int]:
    """Yield the numbers of the lines that set some keys, counted from 0."""
    for key, value in section.value:
        path = f"{prefix}{key.value}"
        inner = []
        if isinstance(value, yaml.MappingNode) and any(p.startswith(f"{path}.") for p in paths):
            inner = list(_find_lines(value, f"{path}.", paths))
        if path in paths or (inner and value.flow_style):
            yield from range(key.start_mark.line, max(key.start_mark.line, _last_line(value)) + 1)
        else:
            yield from inner


def _last_line(node: yaml.Node) -> int:
    # A collection without brackets ends only at the next key, after that one's comments.
    if isinstance(node, yaml.MappingNode) and not node.flow_style:
        return max(_last_line(part) for part in node.value[-1])
    if isinstance(node, yaml.SequenceNode) and not node.flow_style:
        return _last_line(node.value[-1])
    end = node.end_mark
    return int(end.line if end.column else end.line - 1)


def _render(values: _Values) -> str:
    lines = (f"{path}: {json.dumps(value, ensure_ascii=False)}\n" for path, value in values.items())
    return f"\n{_NOTE}{''.join(lines)}" if values else ""


def _read_values(text: str) -> _Values:
    """Return the values of a file by their dotted paths, also unknown ones. Raises `YamlError`."""
    root = parse_document(text, SCALARS)
    return dict(_flatten(root, "")) if isinstance(root, dict) else {}


def _flatten(
    section: Mapping[str, object], prefix: str
) -> Iterator[tuple[str, str | tuple[str, ...]]]:
    for key, value in section.items():
        if isinstance(value, dict):
            yield from _flatten(value, f"{prefix}{key}.")
        elif isinstance(value, list):
            yield f"{prefix}{key}", tuple(map(str, value))
        elif value is not None:
            yield f"{prefix}{key}", str(value)


def _replace_content(file: Path, text: str) -> None:
    """Replace a file durably, with its owner and mode, and behind any link."""
    try:
        target = file.resolve()
        status = target.stat()
        owner = (status.st_uid, status.st_gid)
        replace_file(target, text.encode(), mode=stat.S_IMODE(status.st_mode), owner=owner)
        sync_directory(target.parent)
    except OSError as error:
        raise Invalid(
            f"cannot rewrite the old settings in {file}: {system_reason(error)}",
            hint="change them by hand: see `decube manual upgrade#renamed-settings`",
        ) from error
