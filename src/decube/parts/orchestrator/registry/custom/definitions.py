"""The kinds of all stored CustomResourceDefinitions."""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from decube.parts.orchestrator.model.custom_types import (
    ConversionWebhook,
    CustomType,
    PrinterColumn,
    ScalePaths,
)
from decube.parts.orchestrator.model.kinds import (
    ResourceKind,
    Subresource,
)

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.objects.cache import Cache
    from decube.store.types import KeyValue, Revision

_VERBS: Final = (
    "delete", "deletecollection", "get", "list", "patch", "create", "update", "watch"
)  # fmt: skip
_PART_VERBS: Final = ("get", "patch", "update")
_LATE_S: Final = 1.0
_VERSION: Final = re.compile(r"v(\d+)(?:(alpha|beta)(\d+))?")
_STAGES: Final = {None: 2, "beta": 1, "alpha": 0}
_log = structlog.get_logger("decube.kubernetes")


class _Names(msgspec.Struct, rename="camel"):
    plural: str = ""
    kind: str = ""
    singular: str = ""
    list_kind: str = ""
    short_names: tuple[str, ...] = ()
    categories: tuple[str, ...] = ()


class _Validation(msgspec.Struct):
    schema: msgspec.Raw = msgspec.field(default=msgspec.Raw(b"{}"), name="openAPIV3Schema")


class _Subresources(msgspec.Struct):
    status: dict[str, Any] | None = None
    scale: ScalePaths | None = None


class _Field(msgspec.Struct):
    path: str = msgspec.field(name="jsonPath")


class _Version(msgspec.Struct, rename="camel"):
    name: str
    served: bool = False
    storage: bool = False
    deprecated: bool = False
    deprecation_warning: str = ""
    schema: _Validation | None = None
    subresources: _Subresources = msgspec.field(default_factory=_Subresources)
    additional_printer_columns: tuple[PrinterColumn, ...] = ()
    selectable_fields: tuple[_Field, ...] = ()


class _Conversion(msgspec.Struct, frozen=True):
    webhook: dict[str, Any] | None = None


class _Spec(msgspec.Struct):
    group: str
    scope: str
    versions: tuple[_Version, ...]
    conversion: _Conversion = _Conversion()


class _Condition(msgspec.Struct):
    type: str
    status: str


class _Status(msgspec.Struct, rename="camel"):
    accepted_names: _Names = msgspec.field(default_factory=_Names)
    conditions: tuple[_Condition, ...] | None = ()


class _Metadata(msgspec.Struct, rename="camel"):
    name: str
    deletion_timestamp: str = ""


class _Definition(msgspec.Struct):
    metadata: _Metadata
    spec: _Spec
    status: _Status = msgspec.field(default_factory=_Status)


_DECODER: Final = msgspec.json.Decoder(_Definition)


class Definitions:
    """Follows the definitions in a cache. Each is read again only when it has changed."""

    def __init__(self, cache: Cache[Any]) -> None:
        self.cache = cache
        self._changes = -1
        self._kinds: Sequence[ResourceKind] = ()
        self._read: dict[bytes, tuple[Revision, tuple[ResourceKind, ...]]] = {}

    async def wait_until(self, revision: Revision) -> None:
        """Return when the definitions up to a revision are known."""
        # Some releases of etcd report their progress only every 10 minutes.
        with suppress(TimeoutError):
            async with asyncio.timeout(_LATE_S):
                await self.cache.wait_until_loaded()
                await self.cache.wait_until(revision)

    def kinds(self) -> Sequence[ResourceKind]:
        """Return all kinds, those of preferred versions first."""
        if self._changes != self.cache.changes:
            self._changes = self.cache.changes
            before, self._read = self._read, {}
            for entry in self.cache.entries():
                key, revision = entry.row.key, entry.row.mod_revision
                known = before.get(key)
                if known is None or known[0] != revision:
                    known = revision, tuple(_kinds_of(entry.row))
                self._read[key] = known
            found = (kind for _, kinds in self._read.values() for kind in kinds)
            self._kinds = tuple(
                sorted(found, key=lambda kind: (kind.group, _rank(kind.version), kind.resource))
            )
        return self._kinds


def _rank(version: str) -> tuple[Any, ...]:
    """Return the place of a version: stable ones first, then the newer ones."""
    found = _VERSION.fullmatch(version)
    if found is None:
        return 1, version
    major, stage, minor = found.groups()
    return 0, -_STAGES[stage], -int(major), -int(minor or 0)


def _kinds_of(row: KeyValue) -> Iterator[ResourceKind]:
    """Return a kind for each served version of an established definition."""
    try:
        found = _DECODER.decode(row.value)
    except msgspec.DecodeError as error:
        _log.warning("a definition cannot be read", key=row.key.decode(), error=str(error))
        return
    conditions = {one.type: one.status for one in found.status.conditions or ()}
    names = found.status.accepted_names
    if conditions.get("Established") != "True" or not names.plural:
        return
    for version in found.spec.versions:
        if version.served:
            api_version = f"{found.spec.group}/{version.name}"
            yield ResourceKind(
                group=found.spec.group,
                version=version.name,
                resource=names.plural,
                kind=names.kind,
                is_namespaced=found.spec.scope == "Namespaced",
                verbs=_VERBS,
                short_names=names.short_names,
                categories=names.categories,
                subresources=dict(_parts(version, names.kind, api_version)),
                singular=names.singular,
                list_kind=names.list_kind,
                custom=_type_of(found, version, api_version),
            )


def _parts(version: _Version, kind: str, api_version: str) -> Iterator[tuple[str, Subresource]]:
    if version.subresources.status is not None:
        yield "status", Subresource("status", kind, api_version, _PART_VERBS)
    if version.subresources.scale is not None:
        yield "scale", Subresource("scale", "Scale", "autoscaling/v1", _PART_VERBS)


def _newer(spec: _Spec, version: _Version) -> str:
    """Return the best version that can replace a deprecated one, "" if there is none."""
    usable = [one.name for one in spec.versions if one.served and not one.deprecated]
    best = min(usable, key=_rank, default="")
    return best if best and _rank(best) < _rank(version.name) else ""


def _type_of(found: _Definition, version: _Version, api_version: str) -> CustomType:
    warning = ""
    if version.deprecated:
        kind = found.status.accepted_names.kind
        warning = version.deprecation_warning or f"{api_version} {kind} is deprecated"
        newer = _newer(found.spec, version)
        if newer and not version.deprecation_warning:
            warning += f"; use {found.spec.group}/{newer} {kind}"
    schema, webhook = version.schema or _Validation(), found.spec.conversion.webhook
    stored = next((one.name for one in found.spec.versions if one.storage), version.name)
    return CustomType(
        definition=found.metadata.name,
        schema_json=schema.schema,
        has_status=version.subresources.status is not None,
        scale=version.subresources.scale,
        columns=version.additional_printer_columns,
        selectable_fields=tuple(one.path.removeprefix(".") for one in version.selectable_fields),
        is_terminating=bool(found.metadata.deletion_timestamp),
        conversion=None if webhook is None else ConversionWebhook(stored, webhook),
        deprecation_warning=warning,
    )
