"""Packs a release as an RPM package, with the layout and the scripts of the Debian package."""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from tools.dist.architectures import GLIBC
from tools.dist.archive import epoch_seconds
from tools.dist.deb import add_package_files, fill_template
from tools.dist.layers import HERE, copy_file, run

if TYPE_CHECKING:
    from tools.dist.release import Release


def write_rpm(release: Release, output: Path) -> Path:
    """Write the package into a directory."""
    values = {"GLIBC": GLIBC, "VERSION": release.package_version}
    for name in ("postinst", "postrm"):
        script = fill_template(HERE / "files/deb" / name, {"ID": release.id})
        values[name.upper()] = script.removeprefix("#!/bin/sh\n").replace("%", "%%")
    with tempfile.TemporaryDirectory(prefix=".partial-", dir=release.directory.parent) as scratch:
        root, spec = Path(scratch, "root"), Path(scratch, "decube.spec")
        add_package_files(release, root)
        copy_file(release.directory / "LICENSE", root / "usr/share/licenses/decube/LICENSE")
        spec.write_text(fill_template(HERE / "files/decube.spec", values | {"ROOT": str(root)}))
        places = (f"--define=_topdir {scratch}", f"--define=_dbpath {scratch}/database")
        target = f"--target={release.architecture.name}-linux"
        variables = {"SOURCE_DATE_EPOCH": str(epoch_seconds(release.time))}
        run("rpmbuild", "-bb", "--quiet", target, *places, spec, variables=variables)
        (built,) = Path(scratch, "RPMS").rglob("*.rpm")
        return Path(shutil.move(built, output / built.name))
