"""Recovers the variables of an application whose deployments stored none, without I/O.

Only their effects are left. `KEY: ${NAME}` shows a whole value, and so does an `env_file`. For
any other use, the new value must occur in the running service, or else the user has to choose.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.applications.compose.outline import interpolate, uses_in
from decube.applications.names import service_name

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.applications.compose.outline import Outline, ServiceOutline
    from decube.applications.variables.types import RunningService

_WHOLE_VALUE: Final = re.compile(r"\$(\w+)|\$\{(\w+)(?::?[-?][^{}]*)?\}")
_LITERAL_KEYS: Final = frozenset(
    {"environment", "command", "entrypoint", "healthcheck", "post_start", "pre_stop", "configs"}
)
"""Their texts reach the objects as they are, unlike `1g` of memory."""


def recover_variables(outline: Outline, running: Mapping[str, RunningService]) -> dict[str, str]:
    """Return the values that the running services show, unless they are the defaults."""
    values = {}
    for service, old in _pairs(outline, running):
        for key, template in service.environment.items():
            whole, value = _WHOLE_VALUE.fullmatch(template), old.environment.get(key)
            if whole and value and value != interpolate(template, {}):
                values[whole[1] or whole[2]] = value
    return values


def recover_env_files(
    outline: Outline,
    running: Mapping[str, RunningService],
    contents: Mapping[str, Mapping[str, str]],
) -> dict[str, dict[str, str]]:
    """Return the running variables of each `env_file`. `contents` has the files that exist here."""
    files: dict[str, dict[str, str]] = {}
    for service, old in _pairs(outline, running):
        names = [file.name for file in service.env_files]
        missing = [name for name in names if name not in contents]
        for key in old.environment.keys() - service.environment.keys() if names else ():
            holders = [name for name in names if key in contents.get(name, ())]
            files.setdefault((holders or missing or names)[-1], {})[key] = old.environment[key]
        for name in missing:
            files.setdefault(name, {})
    return files


def find_doubtful(
    outline: Outline,
    running: Mapping[str, RunningService],
    values: Mapping[str, str],
    *,
    has_file: bool,
) -> set[str]:
    """Return the names of variables that may have run with other values than these.

    Where the objects do not show a value, a machine that `has_file` with variables is trusted.
    """
    doubtful = set()
    for service, old in _pairs(outline, running):
        for key, template in service.templates:
            if key == "environment" and _is_unchanged(template, service, old, values):
                continue
            for name, default in uses_in(template):
                value = values.get(name) or default
                # Short values occur anywhere by chance, but not as words of their own.
                is_seen = re.search(rf"(?<![^\W_]){re.escape(value)}(?![^\W_])", old.text)
                is_trusted = key not in _LITERAL_KEYS and (has_file or name in values)
                if not is_trusted and not (value and is_seen):
                    doubtful.add(name)
    return doubtful


def _is_unchanged(
    template: str, service: ServiceOutline, old: RunningService, values: Mapping[str, str]
) -> bool:
    """Return whether the entries of `environment` with this text are new, or as they run."""
    value = interpolate(template, values)
    keys = (key for key, text in service.environment.items() if text == template)
    return all(old.environment.get(key, value) == value for key in keys)


def _pairs(
    outline: Outline, running: Mapping[str, RunningService]
) -> Iterator[tuple[ServiceOutline, RunningService]]:
    for key, service in outline.services.items():
        if old := running.get(service_name(key)):
            yield service, old
