"""Builds the wheel: the backend of pip and uv (PEP 517), and of `make wheel`.

It is maturin, with two additions, so that all ways to install give the same product:

* Files that the server only passes on are added first: the JavaScript of the API's docs page
  (`docs_assets`), the libraries of the web page (`web_libraries`), the documents of the
  Kubernetes API (`kubernetes_openapi`), and the manual (`manual`).
* Each build has a higher version than earlier ones (`wheel_version`).
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import docs_assets
import kubernetes_openapi
import maturin
import web_libraries
from maturin import get_requires_for_build_sdist, get_requires_for_build_wheel
from wheel_version import build_time, stamp

if TYPE_CHECKING:
    from collections.abc import Mapping

__all__ = [
    "build_editable",
    "build_sdist",
    "build_wheel",
    "get_requires_for_build_editable",
    "get_requires_for_build_sdist",
    "get_requires_for_build_wheel",
]

ROOT = Path(__file__).resolve().parent.parent
get_requires_for_build_editable = get_requires_for_build_wheel


def add_files() -> None:
    """Add the files that git does not contain."""
    docs_assets.main()
    kubernetes_openapi.main()
    web_libraries.main()
    subprocess.run([sys.executable, ROOT / "tools/manual.py"], check=True)


def build_wheel(
    wheel_directory: str,
    config_settings: Mapping[str, str] | None = None,
    metadata_directory: str | None = None,
) -> str:
    """Build a wheel into a directory and return its name."""
    add_files()
    name = maturin.build_wheel(wheel_directory, config_settings, metadata_directory)
    return stamp(Path(wheel_directory) / name, build_time()).name


def build_editable(
    wheel_directory: str,
    config_settings: Mapping[str, str] | None = None,
    metadata_directory: str | None = None,
) -> str:
    """Build an installation that uses the source tree."""
    add_files()
    return maturin.build_editable(wheel_directory, config_settings, metadata_directory)


def build_sdist(sdist_directory: str, config_settings: Mapping[str, str] | None = None) -> str:
    """Build a source archive and return its name."""
    return maturin.build_sdist(sdist_directory, config_settings)


def main(directory: Path, *options: str) -> None:
    """Build a wheel for machines with at least the version of the C library in its tag.

    `options` are those of `maturin build`.
    """
    add_files()
    before = set(directory.glob("*.whl"))
    command = ["maturin", "build", "--release", "--locked", "--out", str(directory), *options]
    subprocess.run(command, cwd=ROOT, check=True)
    for wheel in set(directory.glob("*.whl")) - before:
        print(stamp(wheel, build_time()))


if __name__ == "__main__":
    main(Path(sys.argv[1]), *sys.argv[2:])
