"""Builds and exports images with the user's docker, podman or buildah."""

from __future__ import annotations

import os
import secrets
import shutil
import subprocess
import tempfile
from contextlib import suppress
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

    def build(self, build: Build, name: str, archive: Path) -> None:
        """Build an image into an archive. It stays in the builder's storage under `name`.

        The export uses a tag of this build alone, so it never gets an earlier or concurrent one.
        """
        tag = f"{name}:build-{secrets.token_hex(8)}"
        self._build(build, (tag, name))
        try:
            self.export(tag, archive)
        finally:
            _probe(self.program, "rmi", "--", tag)

    def _build(self, build: Build, tags: Sequence[str]) -> None:
        context = build.context.absolute()
        if not context.is_dir():
            raise NotFound(f"the build context {build.context} is not a directory")
        command = ["build", *(word for tag in tags for word in ("--tag", tag))]
        command += self._storage_options()
        dockerfile, given = _find_dockerfile(context, build.dockerfile), None
        if self.kind == "docker" and _is_hidden_from_snap(dockerfile, context):
            dockerfile, given = Path("-"), dockerfile
        command += ["--file", str(dockerfile)]
        command += [f"--build-arg={name}={value}" for name, value in build.arguments.items()]
        command += [f"--target={build.target}"] if build.target else []
        command += [f"--platform={build.platform}"] if build.platform else []
        self._run([*command, *build.options, str(context)], f"build {build.context}", given=given)

    def _storage_options(self) -> list[str]:
        if self.kind == "buildah":
            return ["--layers"]  # Without this cache, every layer is new.
        if self.kind == "podman":
            return []
        # Most drivers of Buildx keep the result to themselves. The classic builder lacks `--load`.
        usage = _probe(self.program, "build", "--help") or b""
        return [] if b"--tag" in usage and b"--load" not in usage else ["--load"]

    def export(self, image: str, archive: Path) -> None:
        """Write an image of the builder's storage to an archive."""
        action = f"export the image {image}"
        if self.kind == "buildah":
            self._run(["push", "--quiet", "--", image, f"docker-archive:{archive}"], action)
        elif self.kind == "podman":
            self._run(["save", "--output", str(archive), "--", image], action)
        else:  # Docker's snap has its own /tmp, and may not write to an inherited file either.
            self._run(["save", "--", image], action, output=archive)

    def _run(
        self,
        arguments: Sequence[str],
        action: str,
        *,
        given: Path | None = None,
        output: Path | None = None,
    ) -> None:
        try:
            with subprocess.Popen(  # noqa: S603 - the user's own builder, without a shell
                [self.program, *arguments],
                stdin=subprocess.PIPE if given else subprocess.DEVNULL,
                stdout=subprocess.PIPE if output else _STDERR,
            ) as process:
                if given:
                    process.communicate(given.read_bytes())
                elif output and process.stdout:
                    with output.open("wb") as file:
                        shutil.copyfileobj(process.stdout, file)
        except OSError as error:
            reason = system_reason(error)
            raise Unavailable(f"cannot run {self.program} to {action}: {reason}") from error
        if code := process.returncode:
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
        if kind != "docker" or _probe(program, "version") is not None:
            return Builder(kind, program)
        reason = (
            "docker cannot reach its engine (see `docker version`), and there is no other builder"
        )
    raise Unavailable(reason, hint=_INSTALL_HINT)


def _probe(*command: str) -> bytes | None:
    """Return the output of a short command, or None if it fails."""
    with suppress(OSError, subprocess.SubprocessError):
        return subprocess.run(  # noqa: S603 - the user's own builder, without a shell
            command, capture_output=True, timeout=_PROBE_TIMEOUT_S, check=True
        ).stdout
    return None


def _is_hidden_from_snap(dockerfile: Path, context: Path) -> bool:
    """Return whether a Dockerfile is a temporary one, as for Compose's `dockerfile_inline`."""
    is_temporary = dockerfile.is_relative_to(tempfile.gettempdir())
    return is_temporary and not dockerfile.is_relative_to(context)


def _find_dockerfile(context: Path, named: Path | None) -> Path:
    for name in (named,) if named else ("Dockerfile", "Containerfile"):
        if (context / name).is_file():
            return context / name
    raise NotFound(f"{context / (named or 'Dockerfile')} does not exist")
