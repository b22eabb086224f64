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
    regular_files,
    run,
)
from tools.dist.network_tools import ensure_network_tools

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
    """An assembled release. `time` is that of `tools/wheel_version.py`."""

    directory: Path
    id: str
    architecture: Architecture
    time: str

    @property
    def file_stem(self) -> str:
        """The start of the names of its published files."""
        return f"decube-{self.id}-{self.architecture.name}"


def assemble_release(
    output: Path, architecture: Architecture, time: str, add_decube: Callable[[Path], None]
) -> Release:
    """Create `output/decube-ID`. `add_decube` puts DeCube itself into the new directory."""
    layers = [
        interpreter.ensure_interpreter(architecture),
        ensure_dependencies(architecture),
        ensure_network_tools(architecture),
        *(ensure_programs(project, architecture) for project in PROJECTS),
    ]
    output.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".partial-", dir=output) as scratch:
        tree = Path(scratch, "release")
        for path, source in _FILES.items():
            copy_file(source, tree / path)
        add_decube(tree)
        release_id = f"{VERSION}-{time}-{_hash_content(tree, layers)}"
        for layer in layers:
            link_tree(layer, tree)
        _add_bytecode(tree / interpreter.STANDARD_LIBRARY)
        version = _wheel_version(time)
        manifest = {"id": release_id, "version": version, "architecture": architecture.name}
        sizes = {str(file.relative_to(tree)): file.stat().st_size for file in regular_files(tree)}
        (tree / "release.json").write_text(
            json.dumps({**manifest, "sizes": sizes}, indent=2) + "\n"
        )
        directory = output / f"decube-{release_id}"
        shutil.rmtree(directory, ignore_errors=True)
        tree.rename(directory)
    return Release(directory, release_id, architecture, time)


def add_source_tree(tree: Path, source: Path, time: str) -> None:
    """Add DeCube from the directory of its package, with the extension module built there."""
    if not any(source.glob("_native*.so")):
        raise BuildError(f"{source} has no extension module: run `make build`")
    packages = tree / interpreter.SITE_PACKAGES
    shutil.copytree(source, packages / "decube", ignore=shutil.ignore_patterns("__pycache__"))
    version = _wheel_version(time)
    about = packages / f"decube-{version}.dist-info" / "METADATA"
    about.parent.mkdir()
    about.write_text(f"Metadata-Version: 2.1\nName: decube\nVersion: {version}\n")


def _wheel_version(time: str) -> str:
    return f"{VERSION}.post{time}"


def _hash_content(tree: Path, layers: list[Path]) -> str:
    files = regular_files(tree)
    names = [str(file.relative_to(tree)) for file in files]
    return hash_inputs([*(layer.name for layer in layers), *names, *files])


def _add_bytecode(library: Path) -> None:
    """Compile all modules. Bytecode is the same on all architectures."""
    python = interpreter.ensure_interpreter(host_architecture()) / interpreter.EXECUTABLE
    run(python, "-I", "-B", HERE / "compile_bytecode.py", library, CACHE / "bytecode")
