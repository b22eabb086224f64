"""Finds the program of etcd that restores backups."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid
from decube.parts.etcd_clusters.process.binary import Version, read_version

if TYPE_CHECKING:
    from collections.abc import Iterator

RELEASES: Final = "https://github.com/etcd-io/etcd/releases"
_FIRST_WITH_ETCDUTL: Final = Version(3, 5)


def find_restore_program(etcd: Path, explicit: Path | None) -> tuple[Path, Version]:
    """Find the `etcdutl` or `etcdctl` that matches an etcd binary, and its version."""
    etcd_version = read_version(etcd)
    name = "etcdutl" if etcd_version >= _FIRST_WITH_ETCDUTL else "etcdctl"
    mismatches: list[str] = []
    for program in [explicit] if explicit is not None else _candidates(etcd, name):
        try:
            version = read_version(program)
        except Invalid as error:
            mismatches.append(error.message)
            continue
        if version.line == etcd_version.line:
            return program, version
        mismatches.append(f"{program} is version {version}")
    raise Invalid(
        f"etcd {etcd_version} needs {name} {etcd_version.line} to restore backups: "
        + ("; ".join(mismatches) or f"there is no {name} next to {etcd} or in PATH"),
        hint=f"install {name} from {RELEASES}/tag/v{etcd_version} next to {etcd}",
    )


def _renamed(etcd: Path, name: str) -> Path:
    return etcd.with_name(etcd.name.replace("etcd", name, 1))


def _candidates(etcd: Path, name: str) -> Iterator[Path]:
    """Yield the programs with a name that exist next to etcd, next to its link target, or in PATH."""
    located = Path(shutil.which(etcd) or etcd)
    paths = [
        path
        for program in (located, located.resolve())
        # Versions in one directory have names such as etcd-3.6 and etcdutl-3.6.
        for path in (program.with_name(name), _renamed(program, name))
    ]
    paths.append(Path(shutil.which(name) or ""))
    yield from dict.fromkeys(path for path in paths if path.is_file())
