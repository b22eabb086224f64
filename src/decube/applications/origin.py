"""Where a revision comes from, and whether two come from the same project. Pure."""

from typing import Annotated, Final

import msgspec

MARKS_MAX: Final = 200
_Marks = Annotated[
    tuple[Annotated[str, msgspec.Meta(max_length=64)], ...], msgspec.Meta(max_length=MARKS_MAX)
]
_Paths = Annotated[
    tuple[Annotated[str, msgspec.Meta(max_length=1024)], ...], msgspec.Meta(max_length=50)
]


class ProjectIdentity(msgspec.Struct, frozen=True, omit_defaults=True):
    """Hashes by which two copies of a project are recognized. They prevent accidents, not attacks.

    `commits` are a repository's first commits, and `remotes` its addresses, each with the project's
    path in it. `directories` include the machine. `services` are names with their images.
    """

    commits: _Marks = ()
    remotes: _Marks = ()
    directories: _Marks = ()
    services: _Marks = ()


class Origin(msgspec.Struct, frozen=True, omit_defaults=True):
    """Where a revision comes from. Paths are relative to its project's directory."""

    files: _Paths = ()
    """Empty for the files that Compose finds by itself."""
    env_files: _Paths = ()
    environment: Annotated[str, msgspec.Meta(max_length=63)] = ""
    project: ProjectIdentity = ProjectIdentity()


def is_same_project(first: ProjectIdentity, second: ProjectIdentity) -> bool:
    """Decide by the strongest evidence that both have.

    A shallow clone, as in CI, has no first commit, and an unpacked archive has only its services.
    """
    if _common(first.commits, second.commits) or _common(first.remotes, second.remotes):
        return True
    if first.commits and second.commits:
        return False
    if _common(first.directories, second.directories):
        return True
    if first.remotes and second.remotes:
        return False
    # Half is not enough, since many projects have a `web` of their own and the same `db`.
    fewest = min(len(first.services), len(second.services))
    return 2 * _common(first.services, second.services) > fewest


def merge_identities(earlier: ProjectIdentity, later: ProjectIdentity) -> ProjectIdentity:
    """Return the identity to keep: that of all copies of a project, or that of its replacement."""
    if not is_same_project(earlier, later):
        return later
    return ProjectIdentity(
        commits=_union(earlier.commits, later.commits),
        remotes=_union(earlier.remotes, later.remotes),
        directories=_union(earlier.directories, later.directories)[-10:],
        services=later.services,
    )


def _common(first: tuple[str, ...], second: tuple[str, ...]) -> int:
    return len(set(first) & set(second))


def _union(earlier: tuple[str, ...], later: tuple[str, ...]) -> tuple[str, ...]:
    return (*(mark for mark in earlier if mark not in later), *later)[-MARKS_MAX:]
