"""Bodies of requests and responses about pods."""

from __future__ import annotations

from typing import Literal

import msgspec
from msgspec import UNSET, UnsetType

from decube.api.pods.types import PodView


class _ServerSetFields(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Fields that the server sets. Clients may send them back unchanged."""

    created_at: str | UnsetType = UNSET
    updated_at: str | UnsetType = UNSET
    uid: str | UnsetType = UNSET
    generation: int | UnsetType = UNSET


class PodCreation(_ServerSetFields, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A pod to create. `resource_version` must be absent or empty."""

    name: str = ""
    namespace: str = ""
    status: str = ""
    node_name: str = ""
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    resource_version: str = ""


class PodUpdate(_ServerSetFields, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Fields of a pod to set. Absent fields stay, and maps are replaced as a whole.

    `name` and `namespace` must be those in the URL or absent. With `resource_version`, the update
    succeeds only at that version.
    """

    name: str | UnsetType = UNSET
    namespace: str | UnsetType = UNSET
    status: str | UnsetType = UNSET
    node_name: str | UnsetType = UNSET
    labels: dict[str, str] | UnsetType = UNSET
    annotations: dict[str, str] | UnsetType = UNSET
    resource_version: str = ""


class PodStored(msgspec.Struct, frozen=True):
    """The response with a created or updated pod."""

    pod: PodView
    success: Literal[True] = True


class PodFound(msgspec.Struct, frozen=True):
    """The response with a requested pod."""

    pod: PodView
    found: Literal[True] = True


class PodList(msgspec.Struct, frozen=True):
    """A page of pods at `resource_version`.

    `count` is the number on this page. `continue` is the token of the next page, or "".
    `unreadable` is the number of omitted keys whose value is not a pod, and `unreadable_names`
    contains the first of them.
    """

    pods: list[PodView]
    count: int
    resource_version: str
    continue_token: str = msgspec.field(name="continue", default="")
    unreadable: int = 0
    unreadable_names: tuple[str, ...] = ()


class PodChangeLine(msgspec.Struct, frozen=True):
    """A line of a watch: a change, with the new pod. DELETED has the last state."""

    type: Literal["ADDED", "MODIFIED", "DELETED"]
    resource_version: str
    pod: PodView


class BookmarkLine(msgspec.Struct, frozen=True):
    """A line of a watch: all changes up to `resource_version` were sent."""

    type: Literal["BOOKMARK"]
    resource_version: str
