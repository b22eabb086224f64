"""The requests and responses of the routes of variables, and their limits."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Annotated, Final, Literal

import msgspec

from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Mapping

VARIABLES_PATH: Final = "/decube/v1/variables"
COUNT_MAX: Final = 1000
VALUE_BYTES_MAX: Final = 64 << 10
TOTAL_BYTES_MAX: Final = 256 << 10
FILES_MAX: Final = 10
_Mark = Annotated[str, msgspec.Meta(max_length=16)]
_NAME: Final = re.compile(r"(?:[^\x00-\x1f=]{1,200}:)?[-\w.\[\]]{1,200}")
Origin = Literal["set", "file", "git", "shell"]


class Variable(msgspec.Struct, frozen=True):
    """A value, and where it came from. After `unset` it is None, so that it may be missing.

    The origin is `set` for `decube apps env`. With the others, a deployment has stored it.
    """

    value: str | None
    origin: Origin = "set"
    user: str = ""
    files: Annotated[tuple[_Mark, ...], msgspec.Meta(max_length=FILES_MAX)] = ()
    """The files that had this value when they were deployed, as hashes of a user and a path."""


class RunningService(msgspec.Struct):
    """What a service got from a deployment that stored no variables."""

    environment: dict[str, str]
    text: str
    """All texts of its objects."""


class StoredVariables(msgspec.Struct):
    """The variables of an application. One of a service's `env_file` has the name `FILE:NAME`."""

    variables: dict[str, Variable] = {}
    deployed: dict[str, str] = {}
    """The values of the running revision, or of the one that was asked for."""
    services: dict[str, RunningService] = {}
    """Only until a deployment has stored the variables."""
    user: str = ""
    """Who asked."""
    version: str = ""

    def values(self) -> dict[str, str]:
        """Return the variables that have a value."""
        return values_of(self.variables)


class VariableChanges(msgspec.Struct):
    """Changes that are stored together, or not at all."""

    variables: dict[str, Variable] = {}
    generate: list[str] = []
    """These get a random password, unless they have a value."""
    loaded_version: str | None = None
    """From a deployment: the version with which it has loaded its files."""


class ChangedVariables(msgspec.Struct):
    """The names whose values a request has changed, and has left as they were."""

    changed: list[str]
    unchanged: list[str]


def values_of(variables: Mapping[str, Variable]) -> dict[str, str]:
    """Return the variables that have a value."""
    return {name: found.value for name, found in variables.items() if found.value is not None}


def check_variables(variables: Mapping[str, Variable]) -> None:
    """Raise `Invalid` for a wrong name, or beyond a limit. No message has a value."""
    for name, variable in variables.items():
        if not _NAME.fullmatch(name):
            raise Invalid("the name of a variable has only letters, digits, _, - and .")
        if name.startswith("COMPOSE_"):
            raise Invalid(f"{name} is a setting of Compose itself, and cannot be stored")
        if "\0" in (variable.value or ""):
            raise Invalid(f"{name} has a zero byte, which no variable can hold")
        if len((variable.value or "").encode()) > VALUE_BYTES_MAX:
            raise Invalid(f"{name} has more than {VALUE_BYTES_MAX >> 10} KiB")
    values = values_of(variables)
    if len(values) > COUNT_MAX:
        raise Invalid(f"an application can have at most {COUNT_MAX} variables")
    if len(msgspec.json.encode(values)) > TOTAL_BYTES_MAX:
        raise Invalid(f"the variables have more than {TOTAL_BYTES_MAX >> 10} KiB together")
