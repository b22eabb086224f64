"""The section `discovery` of `cluster.yaml`, and the settings that each discovery type uses.

The names are e2d's. A setting that the type does not use is rejected, because its author expects an
effect.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Final, NamedTuple
from urllib.parse import urlsplit

import msgspec
from msgspec import Meta

from decube.kit.errors import Invalid

STATIC: Final = "static"
_MASK: Final = "***"


class DiscoverySettings(
    msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True
):
    """How to find machines. Each type reads some of the settings; see `TYPES`."""

    type: Annotated[str, Meta(description="How to find machines, besides initialPeers")] = ""
    initial_peers: Annotated[
        tuple[str, ...], Meta(description="Machines that are always used: host or host:port")
    ] = ()
    matches: Annotated[
        Mapping[str, str], Meta(description="Tags of the machines, or the name of their group")
    ] = {}
    extra_args: Annotated[Mapping[str, str], Meta(description="Another name of matches")] = {}
    dns_name: Annotated[str, Meta(description="The name to look up")] = ""
    resolver: Annotated[
        str, Meta(description="IP address of a DNS server, instead of the system's")
    ] = ""
    port: Annotated[int, Meta(description="Gossip port, instead of the record's", ge=0)] = 0
    file: Annotated[str, Meta(description="A file with one address on each line")] = ""
    command: Annotated[
        tuple[str, ...], Meta(description="A program that prints one address on each line")
    ] = ()
    region: Annotated[str, Meta(description="AWS region, instead of the environment's")] = ""
    endpoint: Annotated[str, Meta(description="URL of the cloud's API, instead of the usual")] = ""
    metadata_endpoint: Annotated[
        str, Meta(description="URL of AWS' metadata service, instead of the usual")
    ] = ""
    token: Annotated[
        str, Meta(description="DigitalOcean's access token", extra={"secret": True})
    ] = ""

    def __repr__(self) -> str:
        """Return all settings, with the token masked."""
        shown = msgspec.structs.replace(self, token=_MASK) if self.token else self
        return msgspec.Struct.__repr__(shown)


class DiscoveryType(NamedTuple):
    """The required and the optional settings of a discovery type."""

    required: tuple[str, ...] = ()
    optional: tuple[str, ...] = ()


_AWS: Final = ("region", "endpoint", "metadataEndpoint")
TYPES: Final[Mapping[str, DiscoveryType]] = {
    STATIC: DiscoveryType(),
    "dns/a": DiscoveryType(("dnsName",), ("resolver",)),
    "dns/srv": DiscoveryType(("dnsName",), ("resolver", "port")),
    "file": DiscoveryType(("file",)),
    "command": DiscoveryType(("command",)),
    "aws/autoscaling-group": DiscoveryType((), ("matches", *_AWS)),
    "aws/tags": DiscoveryType(("matches",), _AWS),
    "digitalocean/tags": DiscoveryType(("matches",), ("token", "endpoint")),
}
_TYPE_SPECIFIC: Final = {
    name
    for discovery_type in TYPES.values()
    for name in (*discovery_type.required, *discovery_type.optional)
}


def validate_settings(settings: DiscoverySettings) -> DiscoverySettings:
    """Validate the settings, normalize `type`, and merge `extraArgs` into `matches`.

    Raises `Invalid` for an unknown type, and for settings that are missing or have no effect.
    """
    if settings.matches and settings.extra_args and settings.matches != settings.extra_args:
        raise _invalid("matches", "matches and extraArgs are the same setting: remove extraArgs")
    settings = msgspec.structs.replace(
        settings,
        type=settings.type.strip().lower() or STATIC,
        matches=settings.matches or settings.extra_args,
        extra_args={},
    )
    discovery_type = TYPES.get(settings.type)
    if discovery_type is None:
        raise _invalid("type", f'the type "{settings.type}" is unknown: use {", ".join(TYPES)}')
    given = {
        field.encode_name: value
        for field in msgspec.structs.fields(settings)
        if field.encode_name in _TYPE_SPECIFIC and (value := getattr(settings, field.name))
    }
    possible = [*discovery_type.required, *discovery_type.optional, "initialPeers"]
    reads = f"the type {settings.type} reads {', '.join(possible)}"
    for name in discovery_type.required:
        if name not in given:
            raise _invalid(name, f"{name} is missing: {reads}")
    for name in sorted(given.keys() - possible):
        raise _invalid(name, f"{name} has no effect: {reads}")
    for name in ("endpoint", "metadataEndpoint"):
        if name in given:
            validate_url(given[name], name)
    return settings


def validate_url(url: str, name: str) -> None:
    """Raise `Invalid` unless a setting's value is an HTTP or HTTPS URL."""
    try:
        parts = urlsplit(url)
        valid = parts.scheme in ("http", "https") and parts.hostname and parts.port != 0
    except ValueError:
        valid = False
    if not valid:
        raise _invalid(name, f'{name} "{url}" is not a URL like https://api.example.com')


def _invalid(name: str, reason: str) -> Invalid:
    return Invalid(f"discovery: {reason}", field=f"discovery.{name}")
