"""Assembles the directory of a release, whose layout `decube.kit.release` describes."""

from __future__ import annotations

import json
import shutil
import tempfile
import tomllib
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from tools.dist import interpreter
from tools.dist.architectures import host_architecture
from tools.dist.dependencies import ensure_dependencies
from tools.dist.go_programs import PROJECTS, ensure_programs
from tools.dist.layers import (
    CACHE,
    HERE,
    ROOT,
    BuildError,
    copy_file,
    hash_inputs,
    link_tree,
    normalize_modes,
    regular_files,
    run,
)
from tools.dist.network_tools import ensure_network_tools
from tools.dist.restic import ensure_restic

if TYPE_CHECKING:
    from collections.abc import Callable

    from tools.dist.architectures import Architecture

VERSION: Final[str] = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
_FILES: Final = {
    "bin/decube": HERE / "files/decube.sh",
    "lib/environment.sh": HERE / "files/environment.sh",
    "libexec/containerd": HERE / "files/containerd.sh",
    "python/bin/decube": HERE / "files/entry_point.py",
    "LICENSE": ROOT / "LICENSE",
}


class Release(NamedTuple):
    """An assembled release. `time` is that of `tools/wheel_version.py`.

    A development build sorts after the final release of its version, and before the next one.
    """

    directory: Path
    id: str
    architecture: Architecture
    time: str
    is_final: bool = False

    @property
    def version(self) -> str:
        """What the command and the wheel state."""
        return VERSION if self.is_final else _development_version(self.time)

    @property
    def package_version(self) -> str:
        """The version for dpkg and rpm."""
        return VERSION if self.is_final else self.id.replace("-", "+", 1).replace("-", ".")

    @property
    def file_stem(self) -> str:
        """The start of the names of its published files."""
        return f"decube-{VERSION if self.is_final else self.id}-{self.architecture.name}"


def assemble_release(
    output: Path,
    architecture: Architecture,
    time: str,
    add_decube: Callable[[Path], None],
    *,
    is_final: bool = False,
) -> Release:
    """Create `output/decube-ID`. `add_decube` puts DeCube itself into the new directory."""
    layers = [
        interpreter.ensure_interpreter(architecture),
        ensure_dependencies(architecture),
        ensure_network_tools(architecture),
        ensure_restic(architecture),
        *(ensure_programs(project, architecture) for project in PROJECTS),
    ]
    output.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".partial-", dir=output) as scratch:
        tree = Path(scratch, "release")
        for path, source in _FILES.items():
            copy_file(source, tree / path)
        add_decube(tree)
        normalize_modes(tree)
        release_id = f"{VERSION}-{time}-{_hash_content(tree, layers)}"
        for layer in layers:
            link_tree(layer, tree)
        _add_bytecode(tree / interpreter.STANDARD_LIBRARY)
        release = Release(output / f"decube-{release_id}", release_id, architecture, time, is_final)
        manifest = {"id": release_id, "version": release.version, "architecture": architecture.name}
        sizes = {str(file.relative_to(tree)): file.stat().st_size for file in regular_files(tree)}
        (tree / "release.json").write_text(
            json.dumps({**manifest, "sizes": sizes}, indent=2) + "\n"
        )
        shutil.rmtree(release.directory, ignore_errors=True)
        tree.rename(release.directory)
    return release


def add_source_tree(tree: Path, source: Path, time: str) -> None:
    """Add DeCube from the directory of its package, with the extension module built there."""
    if not any(source.glob("_native*.so")):
        raise BuildError(f"{source} has no extension module: run `make build`")
    packages = tree / interpreter.SITE_PACKAGES
    shutil.copytree(source, packages / "decube", ignore=shutil.ignore_patterns("__pycache__"))
    version = _development_version(time)
    about = packages / f"decube-{version}.dist-info" / "METADATA"
    about.parent.mkdir()
    about.write_text(f"Metadata-Version: 2.1\nName: decube\nVersion: {version}\n")


def _development_version(time: str) -> str:
    return f"{VERSION}.post{time}"


def _hash_content(tree: Path, layers: list[Path]) -> str:
    files = regular_files(tree)
    names = [str(file.relative_to(tree)) for file in files]
    return hash_inputs([*(layer.name for layer in layers), *names, *files])


def _add_bytecode(library: Path) -> None:
    """Compile all modules. Bytecode is the same on all architectures."""
    python = interpreter.ensure_interpreter(host_architecture()) / interpreter.EXECUTABLE
    run(python, "-I", "-B", HERE / "compile_bytecode.py", library, CACHE / "bytecode")
