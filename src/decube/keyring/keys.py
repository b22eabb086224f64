"""The keys that encrypt values in the store, and the error for a missing key."""

from __future__ import annotations

from typing import Final

import msgspec

from decube.keyring.phases import KeyName
from decube.keyring.rotation import Rotation
from decube.kit.crypto.encryption import Encryption
from decube.kit.errors import Denied

KUBERNETES: Final = "kubernetes"
JOBS: Final = "decube.jobs"
"""The purposes of `Encryption`. They are part of every stored value."""


class SecretMissing(Denied):
    """Data needs a cluster secret or a key that was not supplied.

    `needed` is the id that `--lost-secret` takes to continue without it.
    """

    def __init__(self, message: str, *, needed: str, hint: str) -> None:
        super().__init__(message, reason="secret_missing", needed=needed, hint=hint)
        self.needed = needed
        self.hint = hint


class Keys(msgspec.Struct, frozen=True, omit_defaults=True):
    """Encryption keys by purpose. The first key of each encrypts, and all decrypt.

    The first one of `kubernetes` is also the orchestrator's identity secret: its CA and the key of
    service account tokens are derived from it. `rotations` override both for the keys that they
    replace. They never reorder the lists, so an earlier release still reads every value.
    """

    kubernetes: tuple[str, ...] = ()
    jobs: tuple[str, ...] = ()
    rotations: dict[KeyName, Rotation] = {}

    def __repr__(self) -> str:
        return f"Keys({', '.join(self.ids())})"

    def __hash__(self) -> int:
        return hash((self.kubernetes, self.jobs))

    def __bool__(self) -> bool:
        return bool(self.kubernetes or self.jobs)

    def merged(self, other: Keys) -> Keys:
        """Return these keys, followed by the additional keys of `other`."""
        rotations = dict(self.rotations)
        if self.kubernetes[:1] in ((), other.kubernetes[:1]):  # not those of another cluster
            for name, rotation in other.rotations.items():
                if name not in rotations or rotation.is_later_than(rotations[name]):
                    rotations[name] = rotation
        return Keys(
            tuple(dict.fromkeys((*self.kubernetes, *other.kubernetes))),
            tuple(dict.fromkeys((*self.jobs, *other.jobs))),
            rotations,
        )

    def with_rotation(self, name: KeyName, rotation: Rotation) -> Keys:
        """Return these keys with a rotation, and with its new key if that encrypts values."""
        new = (rotation.new,) if rotation.new else ()
        added = Keys(new if name == "secrets" else (), new if name == "jobs" else ())
        return Keys(self.kubernetes, self.jobs, {**self.rotations, name: rotation}).merged(added)

    def ids(self) -> tuple[str, ...]:
        """Return the ids by which encrypted values name these keys."""
        return (*Encryption(self.kubernetes, KUBERNETES).ids, *Encryption(self.jobs, JOBS).ids)


def key_id(key: str, purpose: str) -> str:
    """Return the id by which encrypted values name a key."""
    return Encryption((key,), purpose).ids[0]
