"""Builds and exports images with the user's docker, podman or buildah."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import Invalid, NotFound, Unavailable, system_reason

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

BUILDER_VARIABLE: Final = "DECUBE_BUILDER"
_PROGRAMS: Final = ("docker", "podman", "buildah")
_PROBE_TIMEOUT_S: Final = 20.0
_STDERR: Final = 2
_INSTALL_HINT: Final = (
    "install Docker, Podman or Buildah, for example with `sudo apt-get install buildah`; "
    "see `decube manual images#builders`"
)


class Build(NamedTuple):
    """What to build. `dockerfile` is relative to `context`; `options` go to the builder as is."""

    context: Path
    dockerfile: Path | None = None
    arguments: Mapping[str, str] = {}
    target: str = ""
    platform: str = ""
    options: Sequence[str] = ()


class Builder(NamedTuple):
    """A program that builds images. Its output goes to stderr. Methods raise `DecubeError`."""

    kind: str
    program: str

    def build(self, build: Build, tag: str) -> None:
        """Build an image, and leave it in the builder's storage under `tag`."""
        context = build.context.absolute()
        if not context.is_dir():
            raise NotFound(f"the build context {build.context} is not a directory")
        # Buildah caches layers only on request, and without a cache every layer is new.
        command = ["build", "--tag", tag, *(("--layers",) if self.kind == "buildah" else ())]
        command += ["--file", str(_find_dockerfile(context, build.dockerfile))]
        command += [f"--build-arg={name}={value}" for name, value in build.arguments.items()]
        command += [f"--target={build.target}"] if build.target else []
        command += [f"--platform={build.platform}"] if build.platform else []
        self._run([*command, *build.options, str(context)], f"build {build.context}")

    def export(self, image: str, archive: Path) -> None:
        """Write an image of the builder's storage to an archive."""
        if self.kind == "buildah":
            command = ["push", "--quiet", "--", image, f"docker-archive:{archive}"]
        else:
            command = ["save", "--output", str(archive), "--", image]
        self._run(command, f"export the image {image}")

    def _run(self, arguments: Sequence[str], action: str) -> None:
        try:
            code = subprocess.call(  # noqa: S603 - the user's own builder, without a shell
                [self.program, *arguments], stdin=subprocess.DEVNULL, stdout=_STDERR
            )
        except OSError as error:
            raise Unavailable(f"cannot run {self.program}: {system_reason(error)}") from error
        if code:
            raise Invalid(
                f"{self.kind} could not {action}: exit code {code}",
                hint="its output above has the cause",
            )


def find_builder(choice: str = "") -> Builder:
    """Return the chosen builder, that of `$DECUBE_BUILDER`, or the first one that works.

    Raises `Invalid` for an unknown choice, and `Unavailable` if there is none.
    """
    if choice := choice or os.environ.get(BUILDER_VARIABLE, ""):
        if (kind := Path(choice).stem) not in _PROGRAMS:
            raise Invalid(f'"{choice}" is not docker, podman or buildah', field="builder")
        if (program := shutil.which(choice)) is None:
            raise Unavailable(f"the builder {choice} is not installed", hint=_INSTALL_HINT)
        return Builder(kind, program)
    reason = "no builder of images is installed"
    for kind in _PROGRAMS:
        if (program := shutil.which(kind)) is None:
            continue
        if kind != "docker" or _has_engine(program):
            return Builder(kind, program)
        reason = (
            "docker cannot reach its engine (see `docker version`), and there is no other builder"
        )
    raise Unavailable(reason, hint=_INSTALL_HINT)


def _has_engine(docker: str) -> bool:
    try:
        probe = subprocess.run(  # noqa: S603 - fixed arguments
            [docker, "version"], capture_output=True, timeout=_PROBE_TIMEOUT_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return False
    return probe.returncode == 0


def _find_dockerfile(context: Path, named: Path | None) -> Path:
    for name in (named,) if named else ("Dockerfile", "Containerfile"):
        if (context / name).is_file():
            return context / name
    raise NotFound(f"{context / (named or 'Dockerfile')} does not exist")
