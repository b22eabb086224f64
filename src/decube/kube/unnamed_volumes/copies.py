"""The annotation with which a pod asks its agent to put a project's files into its volumes.

Such a volume has the files in `content`, beside the agent's record of what it has put there. A
container mounts them with a `subPathExpr` whose variable only this annotation defines. So a node
that does not copy them starts no container, instead of one without its files.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.kube.unnamed_volumes.protocol import decode

if TYPE_CHECKING:
    from collections.abc import Mapping

COPIES: Final = "volumes.decube.io/copies"
"""A JSON array of `Copy`, for the pod's first container."""
CONTENT: Final = "content"
_VARIABLE: Final = "DECUBE_PROJECT_FILES"
_Path = Annotated[str, msgspec.Meta(pattern=r"^(?!(?s:.*/)?\.\.(?:/|\Z))(?!/)[^\x00]*\Z")]
_Id = Annotated[int, msgspec.Meta(ge=0, lt=1 << 31)]


class Entry(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """A file with its `key` in the Secret, or else a directory. "" is the mounted path itself.

    A new version of a file that `is_configuration` also replaces one that the pod has changed.
    """

    path: _Path
    mode: Annotated[int, msgspec.Meta(ge=0, le=0o777)]
    key: str = ""
    is_configuration: bool = False


class Copy(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """The files for `path` below a volume's `content`: `entries`, or those at an `image_path`.

    `source` is the same in all versions of these files. `secret` names a volume of the pod. Without
    `uid` and `gid`, the files belong to the container's user.
    """

    source: str
    volume: str
    path: _Path = ""
    entries: tuple[Entry, ...] = ()
    secret: str = ""
    image_path: str = ""
    uid: _Id | None = None
    gid: _Id | None = None


def copies_of(annotations: Mapping[str, str]) -> tuple[Copy, ...]:
    """Return what a pod asks for."""
    return decode(annotations.get(COPIES), tuple[Copy, ...], ())


def sub_path_expression(path: str) -> str:
    """Return the `subPathExpr` for a path below `content`."""
    return f"$({_VARIABLE})/{path.replace('$', '$$')}".removesuffix("/")


def mount_variables(annotations: Mapping[str, str]) -> dict[str, str]:
    """Return what a pod's `subPathExpr` can use besides the variables of its container."""
    is_valid = annotations.get(COPIES) == "[]" or copies_of(annotations)
    return {_VARIABLE: CONTENT} if is_valid else {}
