"""The self-contained release from which this process runs, if it does not run from a wheel.

release.json     `ReleaseManifest`
bin/decube       the command
python/          the interpreter, with DeCube and its dependencies
libexec/         etcd, containerd, runc, nft and other programs; the command puts it on `PATH`
libexec/cni/     the CNI plugins
lib/             what the scripts in bin/ and libexec/ start
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final

import msgspec

from decube.kit.errors import Invalid, system_reason

MANIFEST: Final = "release.json"


class ReleaseManifest(msgspec.Struct, frozen=True, kw_only=True):
    """Identifies a build. `id` is the version with a suffix that differs between builds."""

    id: str
    version: str
    architecture: str
    """As `uname -m` prints it."""
    sizes: dict[str, int] = {}
    """The size of each file, by its path. Older releases have none."""


def running_release() -> Path | None:
    """Return the directory of this process's release, None for a wheel or a clone."""
    directory = Path(sys.prefix).resolve().parent
    return directory if (directory / MANIFEST).is_file() else None


def user_environment() -> dict[str, str]:
    """Return the environment for a user's command: this process's, without its release.

    The release's programs would hide the machine's, and an upgrade removes its files.
    """
    environment = dict(os.environ)
    if (release := running_release()) is None:
        return environment
    for name in ("PATH", "SSL_CERT_FILE"):
        paths = environment.pop(name, "").split(os.pathsep)
        if value := os.pathsep.join(p for p in paths if not Path(p).is_relative_to(release)):
            environment[name] = value
    return environment


def read_manifest(release: Path) -> ReleaseManifest:
    """Read the manifest in the directory of a release. Raises `Invalid`."""
    file = release / MANIFEST
    try:
        return msgspec.json.decode(file.read_bytes(), type=ReleaseManifest)
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}") from error
    except msgspec.DecodeError as error:
        raise Invalid(f"{file} is not the manifest of a release: {error}") from error
