"""The version in which a custom resource is stored, which its CRD may have dropped since.

Nothing says what the fields of a dropped version mean, and another version's schema would prune
them. So, as in Kubernetes, such an object cannot be read or written until its version is back.
"""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kube.custom_types import CustomResourceVersion
from decube.kube.errors import StatusError
from decube.registry.storage.unreadable import resource_and_name_from_key, unreadable_reason

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind
    from decube.store.types import KeyValue

_KINDS_MAX: Final = 1024


class _TypeMeta(msgspec.Struct, rename="camel"):
    api_version: object = None


_DECODER: Final = msgspec.json.Decoder(_TypeMeta)


def stored_api_version(row: KeyValue) -> str:
    """Return the `apiVersion` of a stored object; "" if it has none or is unreadable."""
    version = None if unreadable_reason(row) else _DECODER.decode(row.value).api_version
    return version if isinstance(version, str) else ""


def is_in_dropped_version(kind: ResourceKind, row: KeyValue) -> bool:
    """Return whether a custom resource is stored in a version that its CRD no longer has."""
    if kind.custom is None or row.value.startswith(_prefixes_of_defined_versions(kind)):
        return False
    return stored_api_version(row) not in ("", kind.api_version, *kind.custom.all_versions)


@lru_cache(_KINDS_MAX)
def _prefixes_of_defined_versions(kind: ResourceKind) -> tuple[bytes, ...]:
    versions = {kind.api_version, *(() if kind.custom is None else kind.custom.all_versions)}
    return tuple(
        msgspec.json.encode({"kind": kind.kind, "apiVersion": version}).removesuffix(b"}")
        for version in versions
    )


def require_defined_version(kind: ResourceKind, row: KeyValue) -> KeyValue:
    """Return a stored object unchanged. Raises a 500 `StatusError` if its version was dropped."""
    if is_in_dropped_version(kind, row):
        api_version = stored_api_version(row)
        version = api_version.rpartition("/")[2]
        raise StatusError(
            "InternalError",
            f"request to convert CR from an invalid group/version: {api_version}: "
            f"{resource_and_name_from_key(kind, row.key)} is stored in {version}, which its "
            f"CustomResourceDefinition no longer has: put {version} and any conversion webhook "
            f"back, and drop {version} after a StorageVersionMigration has succeeded",
        )
    return row


def kind_as_stored(kind: ResourceKind, row: KeyValue) -> ResourceKind:
    """Return a kind that reads and writes an object in the version that it is stored in.

    Cleanup changes only metadata. With this kind it needs no conversion webhook, whose operator is
    often deleted first. The kind rejects the object once it is stored in another version.
    """
    needs_conversion = kind.has_conversion_webhook or is_in_dropped_version(kind, row)
    if needs_conversion and (api_version := stored_api_version(row)):
        return _kind_with_only_version(kind, api_version)
    return kind


def is_kind_as_stored(kind: ResourceKind) -> bool:
    """Return whether `kind_as_stored` has made a kind, so that nothing can be converted to it."""
    return kind.custom is not None and not kind.custom.all_versions


@lru_cache(_KINDS_MAX)
def _kind_with_only_version(kind: ResourceKind, api_version: str) -> ResourceKind:
    version = api_version.rpartition("/")[2]
    without_schema = CustomResourceVersion(kind.group_resource, storage_version=version)
    return replace(kind, version=version, subresources={}, custom=without_schema)
