"""Packs a release as a Debian package, which starts nothing.

dpkg owns only `/opt/decube/package`. The scripts in `files/deb` link its files into
`/opt/decube/releases`, where an upgrade or removal of the package cannot take them from a server.
"""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tools.dist.architectures import GLIBC
from tools.dist.archive import epoch_seconds
from tools.dist.layers import HERE, copy_file, copy_tree, regular_files, run

if TYPE_CHECKING:
    from tools.dist.release import Release

PACKAGE_DIRECTORY: Final = "opt/decube/package"


def write_package(release: Release, output: Path, *, is_quick: bool) -> Path:
    """Write the package into a directory."""
    package = output / f"decube_{release.package_version}_{release.architecture.debian}.deb"
    values = {
        "ARCHITECTURE": release.architecture.debian,
        "GLIBC": GLIBC,
        "ID": release.id,
        "KIB": str(sum(file.stat().st_size for file in regular_files(release.directory)) >> 10),
        "VERSION": release.package_version,
    }
    with tempfile.TemporaryDirectory(prefix=".partial-", dir=release.directory.parent) as scratch:
        root = Path(scratch, "root")
        add_package_files(release, root)
        copy_file(release.directory / "LICENSE", root / "usr/share/doc/decube/copyright")
        for template in (HERE / "files/deb").iterdir():
            copy_file(template, file := root / "DEBIAN" / template.name)
            file.write_text(fill_template(template, values))
        # Debian 11 cannot read zstd, which is the default on Ubuntu.
        compression = ("-Znone",) if is_quick else ("-Zxz", "-z3")
        variables = {"SOURCE_DATE_EPOCH": str(epoch_seconds(release.time))}
        command = ("dpkg-deb", "--root-owner-group", *compression, "--build", root, package)
        run(*command, variables=variables)
    return package


def add_package_files(release: Release, root: Path) -> None:
    """Copy a release to its place below a package's root, and put its command on `PATH`."""
    copy_tree(release.directory, root / PACKAGE_DIRECTORY)
    (root / "usr/bin").mkdir(parents=True)
    (root / "usr/bin/decube").symlink_to(f"/{PACKAGE_DIRECTORY}/bin/decube")


def fill_template(template: Path, values: dict[str, str]) -> str:
    """Return the text of a file, with a value for each `@NAME@`."""
    text = template.read_text()
    for name, value in values.items():
        text = text.replace(f"@{name}@", value)
    return text
