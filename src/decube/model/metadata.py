"""The common fields of all resources, in Kubernetes' shape.

`resource_version`, `create_version` and `store_lease` come from the object's key in the store: its
mod revision, create revision and lease. They are not stored with the object, but set when it is
read.
"""

from __future__ import annotations

from typing import Final, NewType

import msgspec

from decube.kit.errors import Invalid
from decube.model.names import Name, Namespace, quoted

Uid = NewType("Uid", str)
ResourceVersion = NewType("ResourceVersion", int)
StoreLease = NewType("StoreLease", int)

NOT_STORED = ResourceVersion(0)
"""The resource version of an object that has not been stored yet."""
NO_STORE_LEASE = StoreLease(0)
_RESOURCE_VERSION_MAX: Final = 2**63 - 1


class OwnerReference(msgspec.Struct, frozen=True, rename="camel", kw_only=True):
    """The owner of an object. The object is deleted with it."""

    api_version: str
    kind: str
    name: Name
    uid: Uid
    controller: bool = False


class ObjectMeta(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True, kw_only=True):
    """Identity and bookkeeping of an object. Objects of cluster-wide kinds have no namespace.

    `generation` counts the versions of the spec. Timestamps are RFC 3339, UTC, whole seconds.
    While `finalizers` are left, deletion only sets `deletion_timestamp`.
    """

    name: Name
    namespace: Namespace = Namespace("")
    uid: Uid = Uid("")
    resource_version: ResourceVersion = NOT_STORED
    create_version: ResourceVersion = NOT_STORED
    store_lease: StoreLease = NO_STORE_LEASE
    generation: int = 0
    creation_timestamp: str = ""
    update_timestamp: str = ""
    deletion_timestamp: str | None = None
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    owner_references: tuple[OwnerReference, ...] = ()
    finalizers: tuple[str, ...] = ()


class EmptyStruct(msgspec.Struct, frozen=True):
    """The spec or status of a kind without one."""


class Resource(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """The base of all kinds. A kind narrows `spec` and `status`, both with defaults.

    A change of the spec raises the generation.
    """

    metadata: ObjectMeta
    spec: msgspec.Struct = EmptyStruct()
    status: msgspec.Struct = EmptyStruct()


def parse_resource_version(text: str) -> ResourceVersion:
    """Parse a client's decimal resource version. Raises `Invalid`."""
    digits = text.isascii() and text.isdigit() and len(text) <= len(str(_RESOURCE_VERSION_MAX))
    if not digits or int(text) > _RESOURCE_VERSION_MAX:
        raise Invalid(
            f"resource_version {quoted(text)} is not a resource version: "
            "copy the digits from an object",
            field="resource_version",
        )
    return ResourceVersion(int(text))
