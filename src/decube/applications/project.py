"""A resolved Compose project, and the findings about its keys."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

from decube.applications.names import object_name, service_name
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path

Model: TypeAlias = dict[str, Any]
"""A part of a project in the long syntax, as `docker compose config` prints it."""
EXTENSION: Final = "x-decube"
_ERRORS_SHOWN_MAX: Final = 20


@dataclass
class Findings:
    """What cannot work here, by key. All are collected, so that one run shows them all."""

    errors: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def error(self, key: str, message: str) -> None:
        """Record a key with which the application would not do what the file says."""
        self.errors.append(f"{key}: {message}")

    def warn(self, key: str, message: str) -> None:
        """Record a key that has no effect, or another one than with Docker."""
        self.warnings.append(f"{key}: {message}")

    def require_no_errors(self) -> None:
        """Raise `Invalid` with all errors, if there are any."""
        if self.errors:
            shown = self.errors[:_ERRORS_SHOWN_MAX]
            if more := len(self.errors) - len(shown):
                shown.append(f"and {more} more")
            raise Invalid("; ".join(shown), hint="see `decube manual compose-keys`")


class Service(NamedTuple):
    """A service, under its name in the file."""

    key: str
    model: Model
    networks: tuple[Model, ...] = ()
    """The definitions of the networks that it is attached to."""

    @property
    def name(self) -> str:
        """The name of its objects."""
        return service_name(self.key)

    @property
    def deploy(self) -> Model:
        """The section `deploy`."""
        return self.model.get("deploy") or {}

    @property
    def replicas(self) -> int:
        """The number of its containers."""
        return int(self.model["scale"] if "scale" in self.model else self.deploy.get("replicas", 1))

    def path(self, key: str) -> str:
        """Return the path of one of its keys, for findings."""
        return f"services.{self.key}.{key}"


class Project(NamedTuple):
    """A project, and the directory to which its relative paths refer."""

    model: Model
    directory: Path

    @property
    def name(self) -> str:
        """The name of the application."""
        return object_name(self.model["name"])

    @property
    def services(self) -> list[Service]:
        """The services of the active profiles, by name."""
        services = []
        for key, model in sorted((self.model.get("services") or {}).items()):
            networks = (self.definition("networks", name) for name in model.get("networks") or ())
            services.append(Service(key, model, tuple(networks)))
        return services

    def definition(self, section: str, name: str) -> Model:
        """Return an entry of `networks`, `volumes`, `secrets` or `configs`."""
        return (self.model.get(section) or {}).get(name) or {}
