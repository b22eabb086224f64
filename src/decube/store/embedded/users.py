"""The users and roles of the etcd port, as a dump has them."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal, NamedTuple


class EtcdUser(NamedTuple):
    """A user. `password` is a hash; an empty one matches no password."""

    name: str
    password: bytes
    needs_certificate: bool
    roles: list[str]


class EtcdPermission(NamedTuple):
    """Access to a range of keys, in the notation of `KeyRange`."""

    access: Literal["read", "write", "readwrite"]
    key: bytes
    end: bytes


@dataclass(slots=True)
class EtcdUsers:
    """All users and roles. `revision` counts their changes, and invalidates older tokens."""

    is_enabled: bool = False
    revision: int = 0
    users: dict[str, EtcdUser] = field(default_factory=dict)
    roles: dict[str, list[EtcdPermission]] = field(default_factory=dict)
