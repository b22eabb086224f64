"""The layer of restic: conda-forge's static build for x86-64, and Debian 13's for ARM.

conda-forge has none for ARM. Debian's starts like the network tools, with the C library in `lib/`.
"""

from __future__ import annotations

import json
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tools.dist import debian
from tools.dist.components import Component, add_licence_texts, record_components
from tools.dist.layers import HERE, copy_file, ensure_layer, regular_files, run

if TYPE_CHECKING:
    from tools.dist.architectures import Architecture

_LICENCE: Final = "BSD-2-Clause"
_CONDA_VERSION: Final = "0.18.1"
_CONDA_PACKAGE: Final = (
    f"https://conda.anaconda.org/conda-forge/linux-64/restic-{_CONDA_VERSION}-ha8f183a_0.conda"
    "#1e2d4fe6361205cc1e40282284fe616f504999368f5bed1a5791b670a63f451c"
)
_DEBIAN_SUITE: Final = "trixie"
_DEBIAN_PACKAGE: Final = debian.Package(
    "restic",
    "0.18.0-1+b4",
    "3877c6ef8efe052e80a6417b0ac0a672e644fd8bf5ef14e8b803ab6744e43be2",
    "restic",
    "0.18.0-1",
)
_MODULE: Final = "github.com/restic/restic"
CONDA_MODULE: Final = f"{_MODULE}@v{_CONDA_VERSION}"
DEBIAN_MODULE: Final = f"{_MODULE}@v{_DEBIAN_PACKAGE.source_version.partition('-')[0]}"
_SCRIPT: Final = HERE / "files" / "network-tool.sh"


def ensure_restic(architecture: Architecture) -> Path:
    """Return the layer."""

    def build(layer: Path) -> None:
        with tempfile.TemporaryDirectory() as scratch:
            if architecture.debian == "amd64":
                _add_from_conda(Path(scratch), layer)
            else:
                _add_from_debian(architecture, Path(scratch), layer)

    return ensure_layer(f"restic-{architecture.name}", (_SCRIPT, Path(__file__)), build)


def _add_from_conda(scratch: Path, layer: Path) -> None:
    prefix, lock = scratch / "restic", scratch / "lock.txt"
    lock.write_text(f"@EXPLICIT\n{_CONDA_PACKAGE}\n")
    create = ("create", "--yes", "--always-copy", "--platform", "linux-64", "--prefix", prefix)
    run("micromamba", *create, "--file", lock)
    copy_file(prefix / "bin/restic", layer / "libexec/restic")
    package = json.loads(next((prefix / "conda-meta").glob("restic-*.json")).read_text())
    texts = Path(package["extracted_package_dir"], "info/licenses")
    for text in regular_files(texts):  # also those of its Go modules
        add_licence_texts(layer, "restic", f"restic/{text.parent.relative_to(texts)}", [text])
    component = Component("restic", package["version"], _LICENCE, package["url"])
    record_components(layer, "restic", [component])


def _add_from_debian(architecture: Architecture, scratch: Path, layer: Path) -> None:
    package = _DEBIAN_PACKAGE
    debian.unpack(architecture, [package], scratch, _DEBIAN_SUITE)
    copy_file(scratch / "usr/bin/restic", layer / "lib/bin/restic")
    copy_file(_SCRIPT, layer / "libexec/restic")
    add_licence_texts(layer, "restic", "restic", [scratch / "usr/share/doc/restic/copyright"])
    source = f"https://snapshot.debian.org/package/restic/{package.source_version}/"
    record_components(layer, "restic", [Component("restic", package.version, _LICENCE, source)])
