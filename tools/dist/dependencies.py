"""The layer of DeCube's Python dependencies with all extras, as `uv.lock` pins them."""

from __future__ import annotations

import shutil
import tempfile
from importlib import metadata
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tools.dist import interpreter
from tools.dist.architectures import MANYLINUX
from tools.dist.components import Component, record_components
from tools.dist.elf import elf_files, strip
from tools.dist.layers import ROOT, ensure_layer, remove_matching, run
from tools.licences import python_licence

if TYPE_CHECKING:
    from tools.dist.architectures import Architecture

_UNUSED_FILES: Final = (
    *("bin", ".lock", "**/__pycache__", "**/tests", "**/*.pyi"),
    *(f"**/*.{suffix}" for suffix in ("a", "c", "cpp", "h", "pxd", "pxi", "pyx")),
    "botocore/data/*/*/examples-1.json",
)


def ensure_dependencies(architecture: Architecture) -> Path:
    """Return the layer with the packages, without bytecode."""
    plain = ("--no-emit-project", "--no-header", "--no-annotate")
    requirements = run(
        uv_program(), "export", "--frozen", "--no-default-groups", "--all-extras", *plain
    )

    def build(layer: Path) -> None:
        packages = layer / interpreter.SITE_PACKAGES
        platform = f"--python-platform={architecture.name}-{MANYLINUX}"
        install_wheels(requirements, packages, platform, f"--python-version={interpreter.VERSION}")
        remove_matching(packages, _UNUSED_FILES)
        # auditwheel has rewritten the libraries in `*.libs`, after which strip damages them.
        strip((file for file in elf_files(packages) if file.parent.suffix != ".libs"), architecture)
        installed = metadata.distributions(path=[str(packages)])
        record_components(layer, "python-packages", map(_describe, installed))

    inputs = (requirements, interpreter.VERSION, MANYLINUX, Path(__file__))
    return ensure_layer(f"packages-{architecture.name}", inputs, build)


def install_wheels(requirements: str, directory: Path, *options: str) -> None:
    """Install exactly these requirements into a directory."""
    with tempfile.NamedTemporaryFile("w", suffix=".txt") as file:
        file.write(requirements)
        file.flush()
        exact = ("--require-hashes", "--no-deps", "--only-binary=:all:", "--link-mode=copy")
        command = ("pip", "install", "--target", directory, "--requirement", file.name)
        run(uv_program(), *command, *exact, *options, variables={"UV_COMPILE_BYTECODE": "0"})


def uv_program() -> str | Path:
    """Return the installed uv, or the one that `make` has fetched."""
    return shutil.which("uv") or ROOT / ".tools/uv/bin/uv"


def _describe(package: metadata.Distribution) -> Component:
    source = f"https://pypi.org/project/{package.name}/{package.version}/"
    return Component(package.name, package.version, python_licence(package), source)
