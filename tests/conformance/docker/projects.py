"""A generated Compose project: its files, and what the test must know to run and observe it."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import yaml

if TYPE_CHECKING:
    from pathlib import Path

type Model = dict[str, Any]

OUTSIDE: Final = "172.30.0.254"
"""The address of the test, with the registry and the name server."""
REGISTRY: Final = f"{OUTSIDE}:5000"
PROBE_SOCKET: Final = "/media/probe.sock"


class File(NamedTuple):
    """A file of a project, or without a text a directory."""

    text: str | None
    mode: int = 0o644


class Published(NamedTuple):
    """A port of the machine that a service asks for."""

    port: int
    protocol: str


@dataclass
class Service:
    """A service, whose containers each run the probe."""

    name: str
    model: Model
    port: int = 7000
    """The probe listens on it. It also listens on the next one, which a project may publish."""
    image: str = "plain"
    is_task: bool = False
    """Whether it ends by itself."""
    is_job: bool = False
    """Whether the file says that it does."""
    paths: list[str] = field(default_factory=list)
    """The probe lists these, and tries to write to them."""
    secrets: list[str] = field(default_factory=list)
    """The paths of its secrets and configs, which the probe only lists."""
    names: list[str] = field(default_factory=list)
    """Other names by which the file makes it known."""
    hosts: list[str] = field(default_factory=list)
    """Names of the test's machine that the file tells only this service."""

    may_be_replaced: bool = False
    """Whether the change touches what it mounts, or its relations to other services."""
    has_left_network: bool = False
    has_more_replicas: bool = False

    @property
    def replicas(self) -> int:
        return int(self.model.get("scale", self.model.get("deploy", {}).get("replicas", 1)))

    @property
    def has_restart_policy(self) -> bool:
        in_deploy = "restart_policy" in self.model.get("deploy", {})
        return in_deploy or self.model.get("restart", "no") != "no"

    @property
    def is_on_host(self) -> bool:
        return self.model.get("network_mode") == "host"

    def section(self, *keys: str) -> Model:
        """Return a mapping in its model, which is created if it is missing."""
        found = self.model
        for key in keys:
            found = found.setdefault(key, {})
        return found

    def add(self, key: str, *entries: object) -> None:
        """Extend a list in its model."""
        self.model.setdefault(key, []).extend(entries)


@dataclass
class Project:
    """A project. Its neighbour has the seed that differs in the last bit."""

    seed: int
    services: list[Service] = field(default_factory=list)
    top: Model = field(default_factory=dict)
    """The keys of the file other than `name` and `services`."""
    files: dict[str, File] = field(default_factory=dict)
    variables: dict[str, str] = field(default_factory=dict)
    """The lines of `.env`."""
    inactive: Model = field(default_factory=dict)
    """The services of a profile that is not enabled."""
    published: list[Published] = field(default_factory=list)
    machine_directories: list[str] = field(default_factory=list)
    """These exist on the machine that runs the containers."""
    rejected_key: str = ""
    """A key that DeCube must name in an error, before it changes anything."""

    @property
    def name(self) -> str:
        return f"p{self.seed}"

    @property
    def servers(self) -> list[Service]:
        return [service for service in self.services if not service.is_task]

    @property
    def model(self) -> Model:
        """The content of `compose.yaml`."""
        services = {service.name: service.model for service in self.services}
        return {"name": self.name, "services": services | self.inactive, **self.top}

    def define(self, section: str, name: str, /, **definition: object) -> None:
        """Add a network, a volume, a secret or a config."""
        self.top.setdefault(section, {})[name] = definition

    def externals(self, section: str) -> list[str]:
        """Return the names of what must exist before the project starts."""
        definitions = self.top.get(section, {}).values()
        return [definition["name"] for definition in definitions if definition.get("external")]

    def all_files(self) -> dict[str, File]:
        variables = "".join(f"{name}={value}\n" for name, value in self.variables.items())
        return self.files | {"compose.yaml": File(as_yaml(self.model)), ".env": File(variables)}


def as_yaml(model: Model) -> str:
    return yaml.safe_dump(model, sort_keys=False, default_flow_style=None, width=100)


def write_files(directory: Path, files: dict[str, File], earlier: dict[str, File]) -> None:
    """Write the files that differ from the earlier ones in place, as a mount of one needs it."""
    for name, file in sorted(files.items() - earlier.items()):
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if file.text is None:
            path.mkdir(exist_ok=True)
        else:
            path.write_text(file.text)
        path.chmod(file.mode)
