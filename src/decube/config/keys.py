"""The settings as one flat table with a row for each key, in the order of declaration.

`api.rest.address` is the key, `DECUBE_API_REST_ADDRESS` its environment variable.
"""

from __future__ import annotations

import functools
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Any, get_args, get_origin, get_type_hints

import msgspec

from decube.config.settings import Settings
from decube.kit.text import closest_match

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from decube.config.sections.base import Section

ENVIRONMENT_PREFIX = "DECUBE_"


@dataclass(frozen=True, slots=True)
class Key:
    """One setting. `annotation` is its type with its bounds.

    `read` validates and normalizes a string value. `no_effect` is why the value currently has no
    effect. `bare_number` is the default unit of a duration; with "", the unit is required.
    """

    path: str
    annotation: Any
    default: object
    description: str
    secret: bool
    no_effect: str | None = None
    bare_number: str = ""
    read: Callable[[str], str] | None = None
    min_length: int = 0

    @property
    def variable(self) -> str:
        """The name of its environment variable."""
        return variable_of(self.path)

    @property
    def bare_type(self) -> Any:  # noqa: ANN401 - a type expression has no narrower type
        """The setting's type without constraints such as a minimum."""
        return get_args(self.annotation)[0]

    @property
    def is_list(self) -> bool:
        """Whether it accepts several values."""
        return get_origin(self.bare_type) is tuple

    @property
    def item_type(self) -> Any:  # noqa: ANN401 - a type expression has no narrower type
        """The type of one value."""
        return get_args(self.bare_type)[0] if self.is_list else self.bare_type

    @property
    def accepts_empty(self) -> bool:
        """Whether the empty string is a valid value."""
        is_text = self.bare_type is str and not self.min_length
        return is_text or self.is_list or bool(self.bare_number)


@functools.cache
def keys() -> Mapping[str, Key]:
    """Return all settings by their dotted path."""
    return {key.path: key for key in _walk_keys(Settings, "")}


@functools.cache
def sections() -> Mapping[str, type[Section]]:
    """Return all sections by path, `api` before `api.rest`."""
    return dict(_walk_sections(Settings, ""))


def variable_of(path: str) -> str:
    """Return the name of the environment variable for a dotted path."""
    return ENVIRONMENT_PREFIX + path.upper().replace(".", "_")


def setting_value(settings: Settings, path: str) -> object:
    """Return the value of one setting."""
    value: object = settings
    for name in path.split("."):
        value = getattr(value, name)
    return value


def closest_valid_name(wrong: str, valid: Iterable[str]) -> str | None:
    """Return the valid name closest to a misspelled one, for a "did you mean" hint."""
    candidates = list(valid)
    if match := closest_match(wrong, candidates):
        return match
    # A correct name in the wrong section: `rest.address` for `api.rest.address`.
    tails = [name for name in candidates if name.endswith("." + wrong.rpartition(".")[2])]
    return tails[0] if len(tails) == 1 else None


def _walk_keys(section: type[Section], prefix: str) -> Iterator[Key]:
    hints = get_type_hints(section, include_extras=True)
    for field in msgspec.structs.fields(section):
        hint = hints[field.name]
        path = prefix + field.name
        if get_origin(hint) is not Annotated:
            yield from _walk_keys(hint, path + ".")
            continue
        meta = next(part for part in get_args(hint) if isinstance(part, msgspec.Meta))
        extra = meta.extra or {}
        yield Key(
            path=path,
            annotation=hint,
            default=field.default,
            description=meta.description or "",
            secret=bool(extra.get("secret", False)),
            bare_number=extra.get("bare_number", ""),
            read=extra.get("read"),
            min_length=meta.min_length or 0,
        )


def _walk_sections(section: type[Section], prefix: str) -> Iterator[tuple[str, type[Section]]]:
    for name, hint in get_type_hints(section, include_extras=True).items():
        if get_origin(hint) is not Annotated:
            yield prefix + name, hint
            yield from _walk_sections(hint, prefix + name + ".")
