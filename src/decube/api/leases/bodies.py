"""Bodies of requests and responses about leases."""

from __future__ import annotations

from typing import Literal

import msgspec

from decube.api.leases.types import TTL_S_DEFAULT, LeaseView


class LeaseCreation(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A lease to grant. `ttl_seconds` 0 means the default. A `name` has one holder at a time."""

    holder: str = ""
    ttl_seconds: int = TTL_S_DEFAULT
    metadata: dict[str, str] = {}
    name: str = ""


class LeaseRenewal(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The request to renew a lease. `ttl_seconds` 0 keeps the current TTL."""

    ttl_seconds: int = 0


class LeaseGranted(msgspec.Struct, frozen=True):
    """A granted or renewed lease."""

    lease: LeaseView
    success: Literal[True] = True


class LeaseFound(msgspec.Struct, frozen=True):
    """The requested lease."""

    lease: LeaseView
    found: Literal[True] = True


class LeaseList(msgspec.Struct, frozen=True):
    """A page of leases at `resource_version`, without those that ended later.

    `count` is the number on this page. `continue` is the token of the next page, or "".
    `unreadable` is the number of omitted keys whose value is not a lease, and `unreadable_names`
    contains the first of them.
    """

    leases: list[LeaseView]
    count: int
    resource_version: str
    continue_token: str = msgspec.field(name="continue", default="")
    unreadable: int = 0
    unreadable_names: tuple[str, ...] = ()
