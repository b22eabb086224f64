"""DeCube's own options: `x-decube` in a Compose file, its services and volumes, and flags."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Annotated, Final, Literal, NamedTuple, TypeVar

import msgspec

from decube.applications.project import EXTENSION
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from decube.applications.project import Model, Project

Certificate = Literal["auto", "acme", "cluster-ca", "none"]
_LABEL: Final = r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?"
_HOST: Final = re.compile(rf"(?=.{{1,253}}$)(?![0-9.]+$){_LABEL}(\.{_LABEL})*")
_DOMAIN: Final = re.compile(r"(?:([\w.-]+)(?::([1-9][0-9]{0,4}))?=)?([^=]*)")
_PORT_MAX: Final = 65535
_Options = TypeVar("_Options", bound=msgspec.Struct)


class VolumeOptions(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """The claim of a named volume."""

    size: Annotated[str, msgspec.Meta(pattern=r"^[1-9][0-9]*[KMGT]i$")] = "1Gi"
    storage_class: str = ""


class ServiceOptions(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """The host names of a service, and the port for their requests if it cannot be inferred."""

    domains: tuple[Annotated[str, msgspec.Meta(pattern=r"^[^=]+$")], ...] = ()
    port: Annotated[int, msgspec.Meta(ge=1, le=_PORT_MAX)] | None = None


class Options(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """The content of `x-decube` at the top level."""

    domains: tuple[str, ...] = ()
    certificate: Certificate = "auto"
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
        own = _read(service.model, service.path(""), ServiceOptions)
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


def _read(model: Model, prefix: str, kind: type[_Options]) -> _Options:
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
