"""DeCube's own options: `x-decube` in a Compose file, its services and volumes, and flags."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Annotated, Final, Literal, NamedTuple

import msgspec

from decube.applications.compose.project import EXTENSION
from decube.applications.unnamed_volumes import VolumeOptions
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from decube.applications.compose.project import Model, Project, Service

Certificate = Literal["auto", "acme", "cluster-ca", "none"]
_LABEL: Final = r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?"
_HOST: Final = re.compile(rf"(?=.{{1,253}}$)(?![0-9.]+$){_LABEL}(\.{_LABEL})*")
_DOMAIN: Final = re.compile(r"(?:([\w.-]+)(?::([1-9][0-9]{0,4}))?=)?([^=]*)")
_PORT_MAX: Final = 65535


class TaskOptions(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """A scheduled task. Without a command, it has that of its service."""

    schedule: str
    command: str | tuple[str, ...] = ()
    time_zone: Annotated[str, msgspec.Meta(min_length=1)] = "UTC"
    timeout: str = "24h"


class ServiceOptions(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """The host names of a service, and the port for their requests if it cannot be inferred."""

    domains: tuple[Annotated[str, msgspec.Meta(pattern=r"^[^=]+$")], ...] = ()
    port: Annotated[int, msgspec.Meta(ge=1, le=_PORT_MAX)] | None = None
    tasks: dict[str, TaskOptions] = {}
    passwords: dict[str, str] = {}
    """By user. All requests for its domains need one."""
    singleton: bool = False
    """Whether it must never run twice."""
    replicated: bool = False
    """Whether a PostgreSQL service has instances on three machines."""


class Options(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """The content of `x-decube` at the top level."""

    domains: tuple[str, ...] = ()
    redirects: tuple[str, ...] = ()
    """Each is `HOST=DOMAIN`."""
    certificate: Certificate = "auto"
    isolation: bool = True
    """Whether `networks` become NetworkPolicies. Those would add to hand-written ones."""
    volumes: dict[str, VolumeOptions] = {}


class Domain(NamedTuple):
    """A host name, and where its requests go. Without a service or a port, they are inferred."""

    host: str
    service: str
    port: int


def read_options(project: Project) -> Options:
    """Return the options in a project's file, with those of its services and volumes.

    Raises `Invalid`.
    """
    options = _read(project.model, "", Options)
    domains, volumes = list(options.domains), dict(options.volumes)
    for service in project.services:
        own = read_service_options(service)
        backend = f"{service.key}:{own.port}" if own.port else service.key
        domains += [f"{backend}={host}" for host in own.domains]
        if own.port and not own.domains:
            raise Invalid(f"{service.path(EXTENSION)}: `port` needs `domains`")
    for name, definition in (project.model.get("volumes") or {}).items():
        if (definition or {}).get(EXTENSION):
            if name in volumes:
                raise Invalid(f"volumes.{name}.{EXTENSION}: the top level has its options too")
            volumes[name] = _read(definition, f"volumes.{name}.", VolumeOptions)
    return msgspec.structs.replace(options, domains=tuple(domains), volumes=volumes)


def read_service_options(service: Service) -> ServiceOptions:
    """Return the options of one service. Raises `Invalid`."""
    return _read(service.model, service.path(""), ServiceOptions)


def _read[OptionsT: msgspec.Struct](model: Model, prefix: str, kind: type[OptionsT]) -> OptionsT:
    try:
        # Not strict, because a number from a variable is a string.
        return msgspec.convert(model.get(EXTENSION) or {}, kind, strict=False)
    except msgspec.ValidationError as error:
        hint = (
            f"its keys are {', '.join(kind.__struct_fields__)}; see `decube manual compose#options`"
        )
        raise Invalid(f"{prefix}{EXTENSION}: {error}", hint=hint) from error


def parse_domain(text: str) -> Domain:
    """Parse `HOST`, `SERVICE=HOST` or `SERVICE:PORT=HOST`. Raises `Invalid`."""
    if match := _DOMAIN.fullmatch(text):
        domain = Domain(match[3].lower().removesuffix("."), match[1] or "", int(match[2] or 0))
        if _HOST.fullmatch(domain.host) and domain.port <= _PORT_MAX:
            return domain
    raise Invalid(
        f'"{text}" is not a domain like shop.example.com or web:8000=shop.example.com',
        field="domain",
    )


def parse_redirect(text: str) -> tuple[str, str]:
    """Parse `HOST=DOMAIN`. Raises `Invalid`."""
    host, _, domain = (part.removesuffix(".") for part in text.lower().partition("="))
    if not (_HOST.fullmatch(host) and _HOST.fullmatch(domain)):
        raise Invalid(f'{EXTENSION}.redirects: "{text}" is not like www.example.com=example.com')
    return host, domain
