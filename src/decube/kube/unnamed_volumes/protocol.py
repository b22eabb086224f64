"""The annotations and conditions of pods with which an agent is asked about unnamed volumes.

The runtime gives each container a new directory for every `VOLUME` of its image at which nothing is
mounted. Only the node knows these, so it reports them. A condition's message is JSON.

    annotation   the agent                                              condition
    none         looks for files that no claim keeps                    UNSAVED
    INSPECT      reads the VOLUMEs of the first container's image       DECLARED
    FILL         copies the image's files into empty volumes            none
    KEEP         moves files into local volumes when the pod has ended  KEPT
"""

from __future__ import annotations

import posixpath
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec

from decube.kube.conditions import find_condition

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

INSPECT: Final = "volumes.decube.io/inspect"
FILL: Final = "volumes.decube.io/fill"
"""A JSON array of mount paths. An `emptyDir` among them is not the user's choice."""
KEEP: Final = "volumes.decube.io/keep"
"""A `KeepRequest`."""
DEVICES: Final = "volumes.decube.io/devices"
"""The mount paths of `hostPath` volumes that are devices, each with permissions such as `rw`."""
EXCLUDE_VOLUMES: Final = "backups.decube.io/exclude-volumes"
"""The volumes that need no backup. A word that begins with a slash is an unnamed one."""
UNSAVED: Final = "volumes.decube.io/UnsavedFiles"
"""Has `UnsavedPaths`, and is true if any is written. It is absent if there are none."""
DECLARED: Final = "volumes.decube.io/ImageInspected"
"""Has an array of paths."""
KEPT: Final = "volumes.decube.io/FilesKept"
"""Has a `KeepResponse`."""
PATHS_MAX: Final = 32
"""More of one image are ignored."""
_TEMPORARY: Final = ("/tmp", "/var/tmp")  # noqa: S108 - in containers
_VOLATILE: Final = ("/run/", "/var/run/", "/dev/", "/proc/", "/sys/")


class UnsavedPaths(msgspec.Struct, frozen=True):
    """The unnamed volumes of a pod that are outside of any claim."""

    written: tuple[str, ...] = ()
    unwritten: tuple[str, ...] = ()


class Move(msgspec.Struct, frozen=True, rename="camel"):
    """A directory of a pod's first container, and the local PersistentVolume for its files.

    Unless `is_unnamed`, the files only count if the path is a `VOLUME` of the pod's image.
    """

    path: str
    volume: Annotated[str, msgspec.Meta(pattern=r"^[a-z0-9][-.a-z0-9]*$", max_length=200)]
    is_unnamed: bool = False


class KeepRequest(msgspec.Struct, frozen=True):
    """What an agent is to move when the pod has ended."""

    id: str = ""
    moves: tuple[Move, ...] = ()


class KeepResponse(msgspec.Struct, frozen=True):
    """An agent's promise to do the moves of a request, or else why it cannot."""

    id: str = ""
    error: str = ""


def normalized(path: str) -> str:
    """Return a path in a container as the runtime compares it."""
    return posixpath.normpath("/" + path.lstrip("/"))


def normalized_paths(paths: Iterable[str]) -> tuple[str, ...]:
    """Return the paths that can be volumes, each once and in order."""
    return tuple(sorted(set(map(normalized, paths)) - {"/"}))[:PATHS_MAX]


def is_temporary(path: str) -> bool:
    """Return whether no program expects files at a path to last, as in /tmp and /run."""
    return path in _TEMPORARY or f"{path}/".startswith(_VOLATILE)


def scratch_paths(annotations: Mapping[str, str]) -> set[str]:
    """Return the unnamed volumes whose files the user has declared dispensable."""
    words = (word.strip() for word in annotations.get(EXCLUDE_VOLUMES, "").split(","))
    return {normalized(word) for word in words if word.startswith("/")}


def paths_to_fill(annotations: Mapping[str, str]) -> tuple[str, ...]:
    """Return the mount paths of `FILL`."""
    return normalized_paths(decode(annotations.get(FILL), tuple[str, ...], ()))


def devices_of(annotations: Mapping[str, str]) -> dict[str, str]:
    """Return the content of `DEVICES`."""
    return decode(annotations.get(DEVICES), dict[str, str], {})


def unsaved_paths(pod: Mapping[str, Any]) -> UnsavedPaths:
    """Return what a pod's agent has reported, without what the user has declared scratch since."""
    scratch = scratch_paths(pod["metadata"].get("annotations") or {})
    reported = decode(message_of(pod, UNSAVED), UnsavedPaths, UnsavedPaths())
    return UnsavedPaths(
        tuple(path for path in reported.written if path not in scratch),
        tuple(path for path in reported.unwritten if path not in scratch),
    )


def remedy(pod: Mapping[str, Any], paths: Iterable[str]) -> str:
    """Return what to do about a pod's unsaved files."""
    step = "copy the files out, and mount a claim at exactly that path"
    if "decube.io/application" in (pod["metadata"].get("labels") or {}):
        step = "run `decube deploy`, which moves them into a claim if the service has one replica"
    annotation = f"{EXCLUDE_VOLUMES}: {','.join(paths)}"
    return f"{step}. If they are dispensable, give the pod the annotation `{annotation}`"


def message_of(pod: Mapping[str, Any], condition_type: str) -> str | None:
    """Return the message of one of a pod's conditions, if it has it."""
    conditions: list[Mapping[str, str]] | None = (pod.get("status") or {}).get("conditions")
    return find_condition(conditions, condition_type).get("message")


def encode(value: object) -> str:
    """Return the text of an annotation or a message."""
    return msgspec.json.encode(value).decode()


def decode[T](text: str | None, kind: type[T], default: T) -> T:
    """Parse an annotation or a message. Users can write both, so an invalid one counts as none."""
    try:
        return msgspec.json.decode(text, type=kind) if text else default
    except msgspec.DecodeError:
        return default
