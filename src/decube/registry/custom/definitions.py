"""Derives the custom resource kinds to serve from the `Established` CRDs.

A built-in definition is served while no stored CRD defines its resource. Both have the same keys in
the store, so the objects stay when such a CRD comes or goes.
"""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from decube.kit.errors import Compacted
from decube.kube.custom_types import (
    ConversionWebhookConfig,
    CustomResourceVersion,
    PrinterColumn,
    ScaleSubresourcePaths,
)
from decube.kube.kinds import ResourceKind, Subresource
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from decube.kube.metadata import Object
    from decube.objects.cache import Cache
    from decube.objects.cache_storage import Entry
    from decube.store.types import KeyValue

_VERBS: Final = (
    "delete", "deletecollection", "get", "list", "patch", "create", "update", "watch"
)  # fmt: skip
_SUBRESOURCE_VERBS: Final = ("get", "patch", "update")
_WAIT_S_MAX: Final = 1.0
_VERSION: Final = re.compile(r"v(\d+)(?:(alpha|beta)(\d+))?")
_STABILITY: Final = {None: 2, "beta": 1, "alpha": 0}
_log = structlog.get_logger("decube.kubernetes")


class _CrdNames(msgspec.Struct, rename="camel"):
    plural: str = ""
    kind: str = ""
    singular: str = ""
    list_kind: str = ""
    short_names: tuple[str, ...] = ()
    categories: tuple[str, ...] = ()


class _CrdVersionSchema(msgspec.Struct):
    schema: msgspec.Raw = msgspec.field(default=msgspec.Raw(b"{}"), name="openAPIV3Schema")


class _CrdSubresources(msgspec.Struct):
    status: dict[str, Any] | None = None
    scale: ScaleSubresourcePaths | None = None


class _SelectableField(msgspec.Struct):
    path: str = msgspec.field(name="jsonPath")


class _CrdVersion(msgspec.Struct, rename="camel"):
    name: str
    served: bool = False
    storage: bool = False
    deprecated: bool = False
    deprecation_warning: str = ""
    schema: _CrdVersionSchema | None = None
    subresources: _CrdSubresources = msgspec.field(default_factory=_CrdSubresources)
    additional_printer_columns: tuple[PrinterColumn, ...] = ()
    selectable_fields: tuple[_SelectableField, ...] = ()


class _CrdConversion(msgspec.Struct, frozen=True):
    webhook: dict[str, Any] | None = None


class _CrdSpec(msgspec.Struct):
    group: str
    scope: str
    versions: tuple[_CrdVersion, ...]
    conversion: _CrdConversion = _CrdConversion()


class _CrdCondition(msgspec.Struct):
    type: str
    status: str


class _CrdStatus(msgspec.Struct, rename="camel"):
    accepted_names: _CrdNames = msgspec.field(default_factory=_CrdNames)
    conditions: tuple[_CrdCondition, ...] | None = ()


class _CrdObjectMeta(msgspec.Struct, rename="camel"):
    name: str
    uid: str = ""
    generation: int = 0
    deletion_timestamp: str = ""


class _PartialCrd(msgspec.Struct):
    metadata: _CrdObjectMeta
    spec: _CrdSpec
    status: _CrdStatus = msgspec.field(default_factory=_CrdStatus)


_DECODER: Final = msgspec.json.Decoder(_PartialCrd)


class CustomKindProvider:
    """Provides the kinds that the cached CRDs define, parsing a CRD again only after it changes."""

    def __init__(self, cache: Cache[Any], built_in: Sequence[Object] = ()) -> None:
        self.cache = cache
        self.built_in = {
            kind.group_resource: kind
            for definition in built_in
            for kind in _served_kinds(_DECODER.decode(msgspec.json.encode(definition)))
        }
        """The kinds of the built-in definitions, by the name that their CRD would have."""
        self._changes = -1
        self._loads, self._revision = -1, Revision(0)
        self._parsed: dict[bytes, tuple[Entry[Any], tuple[ResourceKind, ...]]] = {}
        self._kinds_by_group: Mapping[str, Sequence[ResourceKind]] = {}

    async def wait_for_revision(self, revision: Revision) -> None:
        """Wait up to a second for the watch cache of CRDs to reach a `resourceVersion`."""
        # Some releases of etcd report their progress only every 10 minutes.
        with suppress(TimeoutError):
            async with asyncio.timeout(_WAIT_S_MAX):
                await self.cache.wait_until_loaded()
                await self.cache.wait_until(revision)

    def served_kinds_by_group(self) -> Mapping[str, Sequence[ResourceKind]]:
        """Return the served custom kinds of each API group, the preferred version first.

        The same mapping and per-group lists are returned until a CRD changes them, so callers can
        detect a change by identity.
        """
        if self._changes != self.cache.changes:
            self._parse_changed_crds()
            self._changes = self.cache.changes
            self._loads, self._revision = self.cache.loads, self.cache.revision
        return self._kinds_by_group

    def _parse_changed_crds(self) -> None:
        outdated: set[ResourceKind] = set()
        added: dict[str, list[ResourceKind]] = {}
        for key in self._crd_keys_to_reparse():
            entry, (parsed, kinds) = self.cache.get(key), self._parsed.get(key, (None, ()))
            if entry is not None and parsed is not None and entry.row == parsed.row:
                continue
            outdated.update(kinds)
            self._parsed.pop(key, None)
            if entry is not None:
                _, kinds = self._parsed[key] = entry, tuple(_served_kinds_of_crd(entry.row))
                for kind in kinds:
                    added.setdefault(kind.group, []).append(kind)
        by_group = dict(self._kinds_by_group)
        for group in {kind.group for kind in outdated}.union(added):
            kept = (kind for kind in by_group.pop(group, ()) if kind not in outdated)
            if served := sorted((*kept, *added.get(group, ())), key=_version_priority_sort_key):
                by_group[group] = served
        for group in {kind.group for kind in self.built_in.values()}:
            served = self._with_built_in_kinds(group, by_group.get(group, ()))
            if served != by_group.get(group):
                by_group[group] = served
        self._kinds_by_group = by_group

    def _with_built_in_kinds(self, group: str, kinds: Sequence[ResourceKind]) -> list[ResourceKind]:
        stored = [kind for kind in kinds if kind not in self.built_in.values()]
        missing = self.built_in.keys() - {kind.group_resource for kind in stored}
        added = (self.built_in[name] for name in missing if self.built_in[name].group == group)
        return sorted((*stored, *added), key=_version_priority_sort_key)

    def _crd_keys_to_reparse(self) -> set[bytes]:
        if self._loads == self.cache.loads:
            with suppress(Compacted):
                events = self.cache.changes_between(self._revision, self.cache.revision)
                changed = (event.after or event.before for event in events)
                return {entry.row.key for entry in changed if entry is not None}
        return {*self._parsed, *(entry.row.key for entry in self.cache.entries())}


def _version_priority_sort_key(kind: ResourceKind) -> tuple[Any, ...]:
    return version_sort_key(kind.version), kind.resource


def version_sort_key(version: str) -> tuple[Any, ...]:
    """Return a sort key by `CompareKubeAwareVersionStrings`: GA before beta, newer before older."""
    match = _VERSION.fullmatch(version)
    if match is None:
        return 1, version
    major, stage, minor = match.groups()
    return 0, -_STABILITY[stage], -int(major), -int(minor or 0)


def _served_kinds_of_crd(row: KeyValue) -> Iterator[ResourceKind]:
    """Yield a kind for each served version of a CRD, if the CRD is `Established`."""
    try:
        definition = _DECODER.decode(row.value)
    except msgspec.DecodeError as error:
        _log.warning("a definition cannot be read", key=row.key.decode(), error=str(error))
        return
    yield from _served_kinds(definition)


def _served_kinds(definition: _PartialCrd) -> Iterator[ResourceKind]:
    conditions = {
        condition.type: condition.status for condition in definition.status.conditions or ()
    }
    names = definition.status.accepted_names
    if conditions.get("Established") != "True" or not names.plural:
        return
    # All served versions share these, so that each schema is compiled once for conversions.
    all_versions = {
        f"{definition.spec.group}/{version.name}": CustomResourceVersion(
            definition.metadata.name, version.schema.schema
        )
        for version in definition.spec.versions
        if version.schema is not None
    }
    for version in definition.spec.versions:
        if version.served:
            api_version = f"{definition.spec.group}/{version.name}"
            yield ResourceKind(
                group=definition.spec.group,
                version=version.name,
                resource=names.plural,
                kind=names.kind,
                is_namespaced=definition.spec.scope == "Namespaced",
                verbs=_VERBS,
                short_names=names.short_names,
                categories=names.categories,
                subresources=dict(_subresources_of_crd_version(version, names.kind, api_version)),
                singular=names.singular,
                list_kind=names.list_kind,
                custom=_parse_crd_version(definition, version, api_version, all_versions),
            )


def _subresources_of_crd_version(
    version: _CrdVersion, kind: str, api_version: str
) -> Iterator[tuple[str, Subresource]]:
    if version.subresources.status is not None:
        yield "status", Subresource("status", kind, api_version, _SUBRESOURCE_VERBS)
    if version.subresources.scale is not None:
        yield "scale", Subresource("scale", "Scale", "autoscaling/v1", _SUBRESOURCE_VERBS)


def _successor_of_deprecated_version(spec: _CrdSpec, version: _CrdVersion) -> str:
    """Return the newer CRD version to recommend instead of a deprecated one; "" if none exists."""
    usable = [
        candidate.name
        for candidate in spec.versions
        if candidate.served and not candidate.deprecated
    ]
    best = min(usable, key=version_sort_key, default="")
    return best if best and version_sort_key(best) < version_sort_key(version.name) else ""


def _parse_crd_version(
    definition: _PartialCrd,
    version: _CrdVersion,
    api_version: str,
    all_versions: dict[str, CustomResourceVersion],
) -> CustomResourceVersion:
    warning = ""
    if version.deprecated:
        kind = definition.status.accepted_names.kind
        warning = version.deprecation_warning or f"{api_version} {kind} is deprecated"
        newer = _successor_of_deprecated_version(definition.spec, version)
        if newer and not version.deprecation_warning:
            warning += f"; use {definition.spec.group}/{newer} {kind}"
    schema, webhook = version.schema or _CrdVersionSchema(), definition.spec.conversion.webhook
    storage_version = next(
        (candidate.name for candidate in definition.spec.versions if candidate.storage),
        version.name,
    )
    is_terminating = bool(definition.metadata.deletion_timestamp)
    return CustomResourceVersion(
        definition=definition.metadata.name,
        schema_json=schema.schema,
        has_status=version.subresources.status is not None,
        scale=version.subresources.scale,
        columns=version.additional_printer_columns,
        selectable_fields=tuple(
            field.path.removeprefix(".") for field in version.selectable_fields
        ),
        is_terminating=is_terminating,
        conversion=None if webhook is None else ConversionWebhookConfig(storage_version, webhook),
        all_versions=all_versions,
        deprecation_warning=warning,
        storage_version=storage_version,
        # A deletion increments the generation too.
        spec_identity=(definition.metadata.uid, definition.metadata.generation - is_terminating),
    )
