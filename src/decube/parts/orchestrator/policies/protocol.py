"""How policies refer to pods, and what agents get to know about these."""

from __future__ import annotations

from hashlib import sha256
from typing import NamedTuple

import msgspec


class PodGroup(NamedTuple):
    """Pods with certain labels in one namespace, or else in all that a selector has.

    Both selectors are JSON. With a `port`, it has only pods with a port of this name, and the
    elements are like `10.240.1.2 . 6 . 8080`, otherwise like `10.240.1.2`.
    """

    namespace: str
    namespaces: str
    pods: str
    port: str = ""
    protocol: str = ""

    @property
    def id(self) -> str:
        """A short name, which is the same everywhere."""
        return "pods_" + sha256(msgspec.json.encode(self)).hexdigest()[:20]


class PodGroupUpdate(msgspec.Struct, rename="camel", omit_defaults=True):
    """What has happened to the groups that a node needs, by their ids.

    The `is_first` changes have all of them. Others count in this order.
    """

    is_first: bool = False
    gone: list[str] = []
    removed: dict[str, list[str]] = {}
    added: dict[str, list[str]] = {}
