"""The releases that users get: arm64 in QEMU, and the container image in containerd.

The first run builds both architectures, and later ones use the cache in `target/dist`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.containerd import private_containerd
from tests.support.tools import require
from tests.support.waiting import wait_until
from tools.dist.architectures import ARCHITECTURES
from tools.dist.archive import write_archive
from tools.dist.build import portable_release
from tools.dist.checks import check_clusters, check_programs, unpack_archive
from tools.dist.image import write_image
from tools.wheel_version import build_time

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tools.dist.release import Release

pytestmark = [pytest.mark.slow, pytest.mark.timeout(7_200)]


@pytest.fixture(scope="module")
def x86() -> Iterator[Release]:
    require("go")
    require("micromamba")
    with portable_release(ARCHITECTURES["x86_64"], build_time()) as (release, _):
        yield release


@pytest.mark.requires("root", "bwrap", "qemu for arm64", "binutils for arm64", "Rust for arm64")
def test_arm64_runs_a_cluster_on_the_data_of_x86_and_back(x86: Release, tmp_path: Path) -> None:
    """The Kubernetes API's /version said linux/amd64 on every machine."""
    with portable_release(ARCHITECTURES["aarch64"], x86.time) as (arm64, _):
        unpacked = unpack_archive(write_archive(arm64, tmp_path, is_quick=True), tmp_path / "arm64")

    check_programs(unpacked, arm64.architecture)
    releases = {x86.architecture: x86.directory, arm64.architecture: unpacked}
    check_clusters(releases, x86.version, tmp_path / "data")


def test_containerd_runs_the_image_as_its_user(x86: Release, tmp_path: Path) -> None:
    with private_containerd() as containerd:

        def ctr(*command: str) -> str:
            done = containerd.control(*command)
            assert not done.returncode, done.stderr
            return done.stdout.decode()

        ctr("images", "import", str(write_image(x86, tmp_path)))
        image = f"docker.io/library/decube:{x86.version}"
        ctr("run", "--detach", "--null-io", image, "server")
        try:
            inside = ("tasks", "exec", "--exec-id=test", "server")
            wait_until(
                lambda: not containerd.control(*inside, "decube", "health").returncode,
                "the server is healthy",
                120,
            )
            assert ctr(*inside, "id", "-un") == "decube\n"
            assert x86.version in ctr(*inside, "wget", "-qO-", "http://127.0.0.1:2379/version")
        finally:
            ctr("tasks", "delete", "--force", "server")
