"""The wheel can be installed into an empty venv, and runs without a Rust toolchain."""

from __future__ import annotations

import os
import subprocess
import zipfile
from typing import TYPE_CHECKING

import pytest
from tests.integration.packaging.conftest import ROOT, install
from tests.support.node import NodeProcess
from tests.support.tools import require

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.timeout(600)
WHEEL_BYTES_MAX = 22 << 20


def test_one_small_wheel_supports_every_python_version(wheel: Path) -> None:
    """The extension module contained debug information, and the wheel had 15 MB."""
    assert "abi3" in wheel.name
    assert wheel.stat().st_size < WHEEL_BYTES_MAX


def test_the_wheel_has_every_file_of_the_package(wheel: Path) -> None:
    """It lacked the OpenAPI documents of Kubernetes, because git ignores them."""
    files = (path for path in (ROOT / "src/decube").rglob("*") if "__pycache__" not in path.parts)
    names = {str(path.relative_to(ROOT / "src")) for path in files if path.is_file()}
    with zipfile.ZipFile(wheel) as archive:
        assert names - set(archive.namelist()) == set()


def test_the_installed_command_reports_the_version_of_its_build(
    wheel: Path, installed: Path
) -> None:
    done = subprocess.run(
        [installed / "decube", "version"], capture_output=True, text=True, check=True
    )
    assert wheel.name.split("-")[1] in done.stdout


def require_pages(installed: Path, directory: Path) -> None:
    """Start the installed server without a Rust toolchain, and read its pages."""
    kubernetes = {"ENABLED": "true", "ADDRESS": "127.0.0.1:0"}
    settings = {f"DECUBE_ORCHESTRATOR_{name}": value for name, value in kubernetes.items()}
    node = NodeProcess(directory, **settings)
    node.command = [str(installed / "decube"), "up"]
    without_rust = os.pathsep.join(["/usr/bin", "/bin"])
    node.environment = {**node.environment, "PATH": without_rust}
    with node:
        node.ensure_started()
        for page in ("health", "openapi.json", "docs", "docs/swagger-ui-bundle.js", "manual/"):
            subprocess.run(
                [require("curl"), "-sf", f"http://{node.rest_address}/{page}"],
                check=True,
                capture_output=True,
            )
        assert node.stop() == 0


def test_the_installed_server_serves_rest_and_its_pages(installed: Path, tmp_path: Path) -> None:
    require_pages(installed, tmp_path)


def require_job(installed: Path) -> None:
    """Run a job on a whole cluster."""
    decube = installed / "decube"
    job = [decube, "jobs", "run", "greet", "--wait"]
    command = [decube, "dev", "--temporary", "--demo", "--", *job]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.stdout == "Hello, world\n", done.stderr


@pytest.mark.slow
def test_jobs_run_on_the_python_of_conda_forge(wheel: Path, tmp_path: Path) -> None:
    """The executor crashed, because `posix_spawn` of these builds has no `setsid`."""
    prefix = tmp_path / "conda"
    create = ["create", "--yes", "--prefix", prefix, "--channel", "conda-forge"]
    subprocess.run([require("micromamba"), *create, "python=3.15"], check=True)
    require_job(install(wheel, tmp_path / "venv", prefix / "bin" / "python"))


@pytest.mark.slow
@pytest.mark.timeout(3_600)
def test_an_installation_from_git_is_complete(tmp_path: Path) -> None:
    """It had no JavaScript for `/docs`, because only `make` added it."""
    require_pages(install(f"decube @ git+file://{ROOT}", tmp_path / "venv"), tmp_path)
