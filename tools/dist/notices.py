"""The list of licences of a release, and the source of its programs under the GPL."""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tools.dist import debian
from tools.dist.archive import pack_directory
from tools.dist.components import LICENCES, read_components
from tools.dist.layers import ROOT, link_tree

if TYPE_CHECKING:
    from tools.dist.release import Release

_INTRODUCTION: Final = """\
# Licences of DeCube {id}

DeCube is under the Apache License 2.0. This release also contains the software below. The texts of
the licences are in its directory `licences/`. Those of Python packages are in their `.dist-info`
directories, with the notices of the libraries that their wheels contain.

The packages from Debian are unmodified. The source of those under the GPL or LGPL accompanies a
published release as `{sources}`, which also has the scripts that build the release.
runc contains libseccomp; these scripts can link it with another version.
"""


def write_notices(release: Release, output: Path) -> Path:
    """Add the list of licences to a release, and return a copy of it in `output`."""
    lines = [_INTRODUCTION.format(id=release.id, sources=_sources_name(release))]
    for group, components in read_components(release.directory).items():
        lines += [f"## {group}", "", "| name | version | licence | source |", "|---|---|---|---|"]
        lines += [*(f"| {' | '.join(component)} |" for component in components), ""]
    copy = output / f"{release.file_stem}-licences.md"
    for file in (release.directory / LICENCES / "README.md", copy):
        file.write_text("\n".join(lines))
    return copy


def write_sources(release: Release, output: Path) -> Path:
    """Write the archive of the source packages that the GPL and LGPL ask for."""
    pinned = debian.read_lock(release.architecture)
    if release.is_final:
        pinned += debian.read_lock(release.architecture, "image-base")
    packages = (package for package in pinned if "GPL" in debian.LICENCE_BY_PACKAGE[package.name])
    archive = output / _sources_name(release)
    with tempfile.TemporaryDirectory(dir=release.directory.parent) as scratch:
        directory = Path(scratch, archive.stem)
        link_tree(debian.ensure_sources(release.architecture, packages), directory / "debian")
        link_tree(ROOT / "tools/dist", directory / "tools/dist")
        pack_directory(directory, archive, release.time, "--exclude=__pycache__")
    return archive


def _sources_name(release: Release) -> str:
    return f"{release.file_stem}-sources.tar"
