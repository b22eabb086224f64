"""The messages about deleted volumes, between servers and clients."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Literal

import msgspec


class DeletedVolume(msgspec.Struct, frozen=True, kw_only=True):
    """A volume that can be undeleted.

    It has no `expires_at` while its PersistentVolume exists: it `is_retained`, or its node has not
    handled the deletion. One that `is_of_earlier_namespace` is only shown to administrators.
    """

    name: str
    node: str
    namespace: str
    claim: str
    capacity: str
    used_bytes: int | None = None
    deleted_at: datetime | None = None
    expires_at: datetime | None = None
    is_retained: bool = False
    is_of_earlier_namespace: bool = False


class DeletedVolumeList(msgspec.Struct, frozen=True):
    """Deleted volumes, the newest first. `warnings` name the nodes that did not respond."""

    volumes: list[DeletedVolume]
    warnings: list[str] = []


class UndeleteRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The claim that gets a deleted volume; by default the one that had it.

    With `replace`, an existing claim gets it. That claim's volume is deleted, and so are its pods.
    """

    claim: Annotated[str, msgspec.Meta(max_length=253)] = ""
    namespace: Annotated[str, msgspec.Meta(max_length=63)] = ""
    replace: bool = False
    dry_run: bool = False


class Undeletion(msgspec.Struct, frozen=True, kw_only=True):
    """What an undelete has done, or would do. It `changes_owner` if another namespace gets it."""

    name: str
    node: str
    namespace: str
    claim: str
    replaced_volume: str = ""
    deleted_pods: list[str] = []
    changes_owner: bool = False
    notes: list[str] = []


class DeletionTarget(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """An object that a user is about to delete; with `replicas`, to scale."""

    resource: str
    name: str
    group: str = ""
    namespace: str = ""
    replicas: int | None = None


class DeletionPreviewRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Asks which bound claims would go with some objects."""

    objects: Annotated[list[DeletionTarget], msgspec.Meta(max_length=5000)]


Fate = Literal["Undeletable", "Retained", "Erased", "Empty"]


class AffectedClaim(msgspec.Struct, frozen=True, kw_only=True):
    """A bound claim that a deletion includes, and what becomes of its files.

    `users` are workloads and pods, as `KIND/NAME`. `pods` are those that delay its deletion.
    """

    namespace: str
    name: str
    users: list[str]
    pods: list[str]
    fate: Fate
    summary: str


class DeletionPreview(msgspec.Struct, frozen=True):
    """The bound claims of a deletion, as far as the user may read them."""

    claims: list[AffectedClaim]
