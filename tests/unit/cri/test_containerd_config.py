"""Each version of containerd gets its settings where it looks for them."""

from __future__ import annotations

import tomllib
from pathlib import Path
from typing import Any

import pytest

from decube.cri.containerd_config import (
    PAUSE_IMAGE,
    ContainerdVersion,
    parse_version,
    render_config,
    render_imports,
)
from decube.cri.containerd_paths import MACHINE_PATHS
from decube.cri.managed_containerd import generate_config

PLUGIN_DIRECTORIES = [Path("/usr/lib/cni"), Path("/opt/cni/bin")]


def plugins(version: ContainerdVersion) -> dict[str, Any]:
    text = render_config(version, PLUGIN_DIRECTORIES, is_restricted=True, has_overlay=False)
    found: dict[str, Any] = tomllib.loads(text)["plugins"]
    return found


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("containerd github.com/containerd/containerd 1.6.20~ds1 1.6.20~ds1-1", (1, 6)),
        ("containerd github.com/containerd/containerd/v2 v2.1.4 75cb2b7", (2, 1)),
        ("containerd 2.10.0", (2, 10)),
        ("containerd built by hand", (1, 0)),
    ],
)
def test_versions_are_found(text: str, expected: tuple[int, int]) -> None:
    assert parse_version(text) == expected


def test_the_first_version_has_one_plugin() -> None:
    pods = plugins(ContainerdVersion(1, 7))["io.containerd.grpc.v1.cri"]
    assert pods["sandbox_image"] == PAUSE_IMAGE
    assert pods["restrict_oom_score_adj"] is True
    assert pods["enable_cdi"] is True
    assert pods["containerd"]["snapshotter"] == "native"
    assert pods["cni"] == {"conf_dir": "/etc/cni/net.d", "bin_dir": "/usr/lib/cni"}


@pytest.mark.parametrize(
    ("minor", "cni"),
    [(0, {"bin_dir": "/usr/lib/cni"}), (1, {"bin_dirs": ["/usr/lib/cni", "/opt/cni/bin"]})],
)
def test_the_second_version_separates_images(minor: int, cni: dict[str, object]) -> None:
    found = plugins(ContainerdVersion(2, minor))
    images, runtime = (found[f"io.containerd.cri.v1.{name}"] for name in ("images", "runtime"))
    assert images["pinned_images"] == {"sandbox": PAUSE_IMAGE}
    assert images["snapshotter"] == "native"
    assert runtime == {"restrict_oom_score_adj": True, "cni": {"conf_dir": "/etc/cni/net.d", **cni}}


async def test_an_installed_runtime_of_nvidia_gets_a_handler(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its toolkit configures only the machine's containerd."""
    for name in ("containerd", "nvidia-container-runtime"):
        (tmp_path / name).write_text("#!/bin/sh\necho containerd v2.1.4")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    text = await generate_config(PLUGIN_DIRECTORIES, MACHINE_PATHS._replace(root=tmp_path))
    config = tomllib.loads(render_imports(tmp_path) + text)
    assert config["imports"] == [f"{tmp_path}/*.toml"]
    nvidia = config["plugins"]["io.containerd.cri.v1.runtime"]["containerd"]["runtimes"]["nvidia"]
    assert nvidia["options"] == {"BinaryName": f"{tmp_path}/nvidia-container-runtime"}
