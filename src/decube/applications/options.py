"""DeCube's own options: the key `x-decube` at the top level of a Compose file, and flags."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Annotated, Final, Literal, NamedTuple

import msgspec

from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from decube.applications.project import Project

Certificate = Literal["auto", "acme", "cluster-ca", "none"]
_LABEL: Final = r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?"
_HOST: Final = re.compile(rf"(?=.{{1,253}}$)(?![0-9.]+$){_LABEL}(\.{_LABEL})*")
_DOMAIN: Final = re.compile(r"(?:([\w.-]+)(?::([1-9][0-9]{0,4}))?=)?([^=]*)")
_PORT_MAX: Final = 65535


class VolumeOptions(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """The claim of a named volume."""

    size: Annotated[str, msgspec.Meta(pattern=r"^[1-9][0-9]*[KMGT]i$")] = "1Gi"
    storage_class: str = ""


class Options(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """The content of `x-decube`."""

    domains: tuple[str, ...] = ()
    certificate: Certificate = "auto"
    volumes: dict[str, VolumeOptions] = {}


class Domain(NamedTuple):
    """A host name, and where its requests go. Without a service or a port, they are inferred."""

    host: str
    service: str
    port: int


def read_options(project: Project) -> Options:
    """Return the options in a project's file. Raises `Invalid`."""
    try:
        return msgspec.convert(project.model.get("x-decube") or {}, Options)
    except msgspec.ValidationError as error:
        raise Invalid(f"x-decube: {error}", hint="see `decube manual compose-keys`") from error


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
