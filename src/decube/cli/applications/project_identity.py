"""Reads what identifies a project on this machine: its repository, directory and services."""

import re
import shutil
import socket
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.applications.names import content_hash
from decube.applications.origin import MARKS_MAX, ProjectIdentity

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.applications.compose.project import Service

_GIT_S_MAX: Final = 10
_HOST_OF_REMOTE: Final = re.compile(r"^(?:\w[\w+.-]*://[^/]*/|[^/]+:/?)")


def read_identity(directory: Path, services: Iterable[Service] = ()) -> ProjectIdentity:
    """Return the identity of the project in a directory. What cannot be read is left out."""
    directories, commits, remotes = [directory.resolve()], [], []
    if facts := run_git(directory, "rev-parse", "--is-shallow-repository", "--show-prefix"):
        is_shallow, prefix = facts[0] == "true", "".join(facts[1:])
        if not is_shallow:
            roots = run_git(directory, "rev-list", "--max-parents=0", "HEAD")
            commits = [(commit, prefix) for commit in roots]
        for line in run_git(directory, "config", "--get-regexp", r"^remote\..*\.url$"):
            url = line.partition(" ")[2].removeprefix("file://").rstrip("/")
            # Without the host, for which SSH and HTTPS can have different names.
            remotes.append((_HOST_OF_REMOTE.sub("", url).removesuffix(".git").lower(), prefix))
            if Path(url).is_absolute():
                directories.append(Path(url.removesuffix("/.git"), prefix).resolve())
    return ProjectIdentity(
        commits=_marks(commits),
        remotes=_marks(remotes),
        directories=_marks((socket.gethostname(), str(path)) for path in directories),
        services=_marks((service.key, _image_of(service)) for service in services),
    )


def _marks(values: Iterable[tuple[str, str]]) -> tuple[str, ...]:
    return tuple(sorted(set(map(content_hash, values))))[:MARKS_MAX]


def _image_of(service: Service) -> str:
    """Return the name of a service's image without its version, or the words of its Dockerfile."""
    if build := service.model.get("build"):
        file = Path(build.get("context", "."), build.get("dockerfile", "Dockerfile"))
        with suppress(OSError):
            return b" ".join(file.read_bytes().split()).hex() if file.is_file() else ""
    return re.sub(r"(:[^/@]*)?(@.*)?$", "", service.model.get("image", ""), count=1)


def run_git(directory: Path, *arguments: str) -> list[str]:
    """Return the lines that Git prints, or none if it is missing or fails."""
    if git := shutil.which("git"):
        with suppress(OSError, subprocess.SubprocessError):
            done = subprocess.run(  # noqa: S603 - fixed arguments, without a shell
                [git, *arguments],
                cwd=directory,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=_GIT_S_MAX,
                check=True,
            )
            return done.stdout.decode(errors="replace").splitlines()
    return []
