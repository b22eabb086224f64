"""Loads the settings: defaults < file < environment < flags, each converted and validated.

The error names all problems at once, each with key, origin and reason. Only the file is read here;
the caller passes the environment and the flags.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.config import listeners, replication, unused
from decube.config.keys import Key, keys, sections, setting_value
from decube.config.settings import Settings
from decube.config.sources import Source, read_environment, read_file, read_flags
from decube.config.validation import validate_settings
from decube.config.values import convert_raw_value
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping
    from pathlib import Path

    from decube.config.sections.base import Section
    from decube.config.values import RawValue

DEFAULT: Final = "default"


class ConfigError(Invalid):
    """The configuration is invalid. `problems` has one line for each error."""

    def __init__(self, problems: list[str]) -> None:
        head = "the configuration is invalid:"
        is_single = len(problems) == 1
        lines = f" {problems[0]}" if is_single else "".join(f"\n  {line}" for line in problems)
        super().__init__(head + lines, field="config", problems=problems)
        self.problems = problems


class KeptDefault(NamedTuple):
    """A key that has the default of an earlier release; see `changed_defaults`."""

    key: str
    risk: str
    remedy: str
    needs_access_control: bool
    """Whether there is only a risk while access control is on."""


@dataclass(frozen=True, slots=True)
class LoadedSettings:
    """The settings, and where each key's value came from: `default`, a file, a variable, a flag."""

    settings: Settings
    origins: Mapping[str, str]
    file: Path | None = None
    kept_defaults: tuple[KeptDefault, ...] = ()

    def ineffective_keys(self) -> list[Key]:
        """Return the keys that were set but have no effect because of other settings."""
        by_tls = listeners.ineffective_tls_keys(self.settings)
        by_others = {
            **unused.ineffective_keys(self.settings),
            **replication.ineffective_replication_keys(self.settings),
        }
        ineffective = []
        for key in keys().values():
            # The option also empties the directories of the embedded store, whatever the backend.
            if self.origins[key.path] in (DEFAULT, "--data-dir"):
                continue
            if key.path in by_others:
                ineffective.append(replace(key, no_effect=by_others[key.path]))
            elif key.path in by_tls and setting_value(self.settings, key.path) != key.default:
                ineffective.append(replace(key, no_effect=by_tls[key.path]))
        return ineffective


def load(
    *,
    file: Path | None = None,
    environment: Mapping[str, str] | None = None,
    flags: Iterable[tuple[str, str, str]] = (),
) -> LoadedSettings:
    """Load the settings. Raises `ConfigError`, and `Invalid` for a file that cannot be read."""
    sources = [
        read_file(file) if file is not None else Source(),
        read_environment(environment or {}),
        read_flags(flags),
    ]
    problems = [problem for source in sources for problem in source.problems]
    given: dict[str, RawValue] = {}
    for source in sources:
        given.update(source.given)
    values: dict[str, object] = {}
    for path, raw_value in given.items():
        try:
            values[path] = convert_raw_value(keys()[path], raw_value)
        except ValueError as error:
            problems.append(f"{path}: {error} ({raw_value.origin})")
    if values.get("orchestrator.enabled"):
        # Its watch caches hold the current objects, so a copy in the store would only cost memory.
        values.setdefault("store.engine", "disk")
    settings = _build_section(Settings, "", values)

    def origin_of(path: str) -> str:
        return f" ({given[path].origin})" if path in given else ""

    problems = problems or validate_settings(settings, given, origin_of)
    if problems:
        raise ConfigError(problems)
    origins = {path: given[path].origin if path in given else DEFAULT for path in keys()}
    return LoadedSettings(settings, origins, file)


def _build_section(section: type[Section], prefix: str, values: Mapping[str, object]) -> Any:  # noqa: ANN401
    fields: dict[str, object] = {}
    for name in section.__struct_fields__:
        path = prefix + name
        if path in sections():
            fields[name] = _build_section(sections()[path], path + ".", values)
        elif path in values:
            fields[name] = values[path]
    return section(**fields)
