"""The names of a cluster's CAs and keys, the phases that replace them, and their status."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

import msgspec

if TYPE_CHECKING:
    from collections.abc import Mapping

KeyName = Literal["etcd-ca", "cluster-secret", "ca", "ingress-ca", "tokens", "secrets", "jobs"]
Phase = Literal["pending", "prepare", "trust", "issue", "distrust", "done"]
Ignorable = Literal["nodes", "executors", "pods", "runs", "users", "values"]
"""The kinds of dependents that a rotation can leave behind. Running machines never are."""

_USUAL: Final[tuple[Phase, ...]] = ("pending", "trust", "issue", "distrust", "done")
PHASES: Final[Mapping[KeyName, tuple[Phase, ...]]] = {
    "etcd-ca": _USUAL,
    "cluster-secret": ("pending", "issue", "done"),
    "ca": ("pending", "prepare", "trust", "issue", "distrust", "done"),
    "ingress-ca": _USUAL,
    "tokens": _USUAL,
    "secrets": _USUAL,
    "jobs": _USUAL,
}
PURPOSES: Final[Mapping[KeyName, str]] = {
    "etcd-ca": "the traffic between servers",
    "cluster-secret": "the keys below",
    "ca": "the APIs, nodes and users' certificates",
    "ingress-ca": "private names, and the ACME account",
    "tokens": "the tokens of ServiceAccounts and runs",
    "secrets": "Kubernetes' Secrets",
    "jobs": "the secrets of jobs",
}
NODE_KEYS: Final[tuple[KeyName, ...]] = ("ca", "tokens")
"""The keys whose phases agents must follow."""
RECORDS_PREFIX: Final = b"/decube/kubernetes/key-rotation/"
"""The rows in which servers and executors report on running rotations."""


def requested_annotation(name: KeyName) -> str:
    """Return the annotation of a Node with the generation that its agent is asked to apply."""
    return f"rotation.decube.io/{name}"


def applied_annotation(name: KeyName) -> str:
    """Return the annotation in which an agent confirms: `GENERATION UNIX_TIME`."""
    return f"rotation.decube.io/{name}-applied"


class Confirmation(msgspec.Struct, frozen=True):
    """The generation that a node or an executor has applied, and when."""

    generation: int = 0
    applied_s: float = 0.0


class Dependent(msgspec.Struct, frozen=True):
    """Something that keeps a rotation in its phase, with the reason and the next step.

    A node or an executor that `is_running` is awaited even if its kind is ignored.
    """

    kind: Ignorable | Literal["servers", "keys"]
    name: str
    reason: str
    is_running: bool = False


class KeyStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A CA or key, and its latest rotation. `phase` is "" if there has been none.

    `id` is that of the key in use; for a CA, the SHA-256 of its certificate. `since` is the start
    of the phase. `dependents` has the first of `dependent_count`. `left_behind` names the
    dependents that the rotation has not waited for, like `nodes/worker-1`.
    """

    name: KeyName
    protects: str
    id: str
    phase: Phase | Literal[""] = ""
    since: str = ""
    ignored: tuple[Ignorable, ...] = ()
    dependents: tuple[Dependent, ...] = ()
    dependent_count: int = 0
    left_behind: tuple[str, ...] = ()


class KeyringStatus(msgspec.Struct, frozen=True):
    """The CAs and keys of a cluster."""

    keys: tuple[KeyStatus, ...]
