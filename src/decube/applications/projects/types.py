"""The requests and responses about projects, which the command shares."""

from __future__ import annotations

import re
from typing import Annotated, Any, Final

import msgspec

from decube.applications.consents import Consent
from decube.applications.names import object_name
from decube.applications.origin import Origin, ProjectIdentity
from decube.kit.errors import Invalid

PROJECTS_PATH: Final = "/decube/v1/projects"
_OBJECTS_MAX: Final = 2000
_LABEL: Final = r"^([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)?\Z"
_Label = Annotated[str, msgspec.Meta(pattern=_LABEL)]


class Memory(msgspec.Struct, frozen=True, omit_defaults=True):
    """What the next deployment keeps. `flags` are those of a revision."""

    origin: Origin = Origin()
    flags: dict[str, Any] = {}


class Lookup(msgspec.Struct, frozen=True, kw_only=True):
    """What a command knows about its application."""

    name: _Label = ""
    namespace: _Label = ""
    environment: _Label = ""
    project: ProjectIdentity = ProjectIdentity()
    """That of the command's directory."""
    is_name_guessed: bool = False
    """Whether an application of the same project will do, if none has the name."""
    home_namespace: _Label = ""
    """The user's default, for a new application whose own namespace that user may not use."""

    def validate(self) -> None:
        """Raise `Invalid` for an option that cannot be the name of a namespace."""
        for field, value in (("namespace", self.namespace), ("environment", self.environment)):
            if not re.match(_LABEL, value):
                rule = "up to 63 lower-case letters, digits and inner hyphens"
                raise Invalid(f'the {field} "{value}" must consist of {rule}', field=field)

    @property
    def default_namespace(self) -> str:
        """The namespace of a new application."""
        suffix = f"-{self.environment}" if self.environment else ""
        return self.namespace or object_name(self.name + suffix)


class Location(msgspec.Struct, frozen=True):
    """An application. One that has never been deployed has no `memory`."""

    name: str
    namespace: str
    memory: Memory | None = None
    is_running: bool = False
    """Whether it has revisions."""


class ReviewRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The objects of a deployment, which need no Secrets."""

    objects: Annotated[list[dict[str, Any]], msgspec.Meta(max_length=_OBJECTS_MAX)]
    origin: Origin | None = None


class Review(msgspec.Struct, frozen=True):
    """What a deployment needs consent for, what could not be checked, and the origin to store."""

    consents: tuple[Consent, ...] = ()
    warnings: tuple[str, ...] = ()
    origin: Origin | None = None
