"""The release of an earlier commit: its own Python code, core, dependencies and packaging.

The commit is unpacked into `target/released`, where its core is built once, without optimizations.
Layers with the same inputs, such as etcd and containerd, are shared with today's releases.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support.installation.release import Release
from tests.support.tools import ROOT, require


def build_released(commit: str, output: Path) -> Release:
    """Build a commit's release into a directory. The first time takes minutes."""
    require("go")
    require("micromamba")
    tree = ROOT / "target/released" / commit
    if not (core := tree / "src/decube/_native.abi3.so").exists():
        _unpack(commit, tree)
        _add_generated_files(tree)
        _build_core(tree, core)
    time = _run(ROOT, "git", "log", "-1", "--format=%ct", commit).strip()
    command = (sys.executable, "-m", "tools.dist", "--quick", "--output", output)
    return Release(Path(_run(tree, *command, SOURCE_DATE_EPOCH=time).strip()))


def _unpack(commit: str, tree: Path) -> None:
    (tree / "target").mkdir(parents=True, exist_ok=True)
    (ROOT / "target/dist").mkdir(exist_ok=True)
    _run(ROOT, "bash", "-o", "pipefail", "-c", 'git archive "$0" | tar -x -C "$1"', commit, tree)
    for shared in (".tools", "target/dist"):
        (tree / shared).unlink(missing_ok=True)
        (tree / shared).symlink_to(ROOT / shared)


def _add_generated_files(tree: Path) -> None:
    paths = f"{tree / 'src'}:{tree / 'tools'}"
    _run(tree, sys.executable, "-c", "import build_backend as b; b.add_files()", PYTHONPATH=paths)


def _build_core(tree: Path, core: Path) -> None:
    options = ("--locked", "--package=decube-python", "--features=pyo3/extension-module")
    target = tree / "target"
    _run(tree, "cargo", "build", *options, PYO3_PYTHON=sys.executable, CARGO_TARGET_DIR=str(target))
    stripped = target / "stripped.so"
    _run(tree, "strip", "-o", stripped, target / "debug/lib_native.so")
    stripped.rename(core)
    shutil.rmtree(target / "debug")


def _run(directory: Path, *command: str | Path, **variables: str) -> str:
    environment = os.environ | variables
    done = subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
    return done.stdout
