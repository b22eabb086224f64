"""A wheel of this source tree, and an installation of it."""

from __future__ import annotations

import fcntl
import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.support.tools import uv_program

ROOT = Path(__file__).resolve().parents[3]


@pytest.fixture(scope="session")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the wheel as `make wheel` does."""
    dist = tmp_path_factory.mktemp("dist")
    programs = ROOT / ".venv" / "bin"
    environment = {**os.environ, "PATH": f"{programs}:{os.environ['PATH']}"}
    build = [programs / "python", ROOT / "tools" / "build_backend.py", dist]
    # Each worker builds one, and maturin moves the library within the shared `target`.
    with Path(__file__).open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        subprocess.run(build, env=environment, check=True, capture_output=True, text=True)
    (built,) = dist.glob("*.whl")
    return built


def install(package: str | Path, venv: Path, python: str | Path = sys.executable) -> Path:
    """Install a wheel or a URL into a new venv that has pip, and return the venv's programs."""
    uv = uv_program()
    make = [uv, "venv", "--seed", "--python", python, venv]
    subprocess.run(make, check=True, capture_output=True)
    into = [uv, "pip", "install", "--python", venv / "bin" / "python", package]
    # The Makefile asks for bytecode, which takes longer than all else here.
    environment = os.environ | {"UV_COMPILE_BYTECODE": "0"}
    subprocess.run(into, env=environment, check=True, capture_output=True, text=True)
    return venv / "bin"


@pytest.fixture(scope="session")
def installed(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the directory of programs of a venv with only the wheel, without the source tree."""
    return install(wheel, tmp_path_factory.mktemp("installed") / "venv")
