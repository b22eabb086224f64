"""A resolved Compose project, and the findings about its keys."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.applications.compose.labels import labels_as_annotations
from decube.applications.names import object_name, service_name
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path

    from decube.applications.variables.precedence import Decision

type Model = dict[str, Any]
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
    keys_with_values: frozenset[str] = frozenset()
    """Its keys in which the value of a variable was filled in."""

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

    @property
    def annotations(self) -> dict[str, str]:
        """The annotations of its pods."""
        labels, annotations = self.model.get("labels") or {}, self.model.get("annotations") or {}
        return labels_as_annotations(labels | annotations, self.keys_with_values)

    def path(self, key: str) -> str:
        """Return the path of one of its keys, for findings."""
        return f"services.{self.key}.{key}"


class Project(NamedTuple):
    """A project, and the directory to which its relative paths refer."""

    model: Model
    directory: Path
    variables: Decision | None = None
    keys_with_values: frozenset[tuple[str, str]] = frozenset()
    """Each service or volume with each of its keys that has the value of a variable."""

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
            services.append(Service(key, model, tuple(networks), self.keys_of(key)))
        return services

    def keys_of(self, owner: str) -> frozenset[str]:
        """Return the `keys_with_values` of a service, or of a volume as `volumes.NAME`."""
        return frozenset(key for other, key in self.keys_with_values if other == owner)

    def definition(self, section: str, name: str) -> Model:
        """Return an entry of `networks`, `volumes`, `secrets` or `configs`."""
        return (self.model.get(section) or {}).get(name) or {}
