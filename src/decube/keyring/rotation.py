"""The state of a key's replacement, as the keyring stores it. Pure.

    phase      signs or encrypts   issues to clients   is accepted
    pending    old                 old                 old
    prepare    old                 old                 old, new
    trust      old                 new                 old, new
    issue      new                 new                 new, old
    distrust   new                 new                 new
    done       new                 new                 new

Each change raises the generation, and of two copies the higher one wins. So restoring a snapshot
below a running server never brings a replaced key back into use.
"""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from decube.keyring.phases import Ignorable, Phase


class Rotation(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The latest rotation of a key. `old` and `new` are secrets, or ids of those kept elsewhere.

    `replaced` has the fingerprints of earlier CAs, and `left_behind` the ignored dependents.
    `user` has started it.
    """

    generation: int
    phase: Phase
    old: str
    new: str = ""
    started_s: float = 0.0
    changed_s: float = 0.0
    ignored: tuple[Ignorable, ...] = ()
    replaced: tuple[str, ...] = ()
    left_behind: tuple[str, ...] = ()
    user: str = ""

    def __repr__(self) -> str:
        return f"Rotation({self.generation}, {self.phase})"

    @property
    def is_running(self) -> bool:
        """Whether it has not ended."""
        return self.phase != "done"

    def is_later_than(self, other: Rotation) -> bool:
        """Return whether this is a later state. Within a phase, only `ignored` grows."""
        return (self.generation, len(self.ignored)) > (other.generation, len(other.ignored))


class KeyVersions(NamedTuple):
    """The versions of a key in one phase. `trusted` starts with `active`."""

    active: str
    for_clients: str
    trusted: tuple[str, ...]

    def __repr__(self) -> str:
        return "KeyVersions()"


def versions_of(rotation: Rotation | None, original: str) -> KeyVersions:
    """Return the versions of a key that is `original` until its first rotation."""
    if rotation is None:
        return KeyVersions(original, original, (original,))
    old, new = rotation.old, rotation.new
    match rotation.phase:
        case "pending":
            return KeyVersions(old, old, (old,))
        case "prepare":
            return KeyVersions(old, old, (old, new))
        case "trust":
            return KeyVersions(old, new, (old, new))
        case "issue":
            return KeyVersions(new, new, (new, old))
        case _:
            return KeyVersions(new, new, (new,))
