"""Which containerd of a machine runs the pods."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from decube.cri.containerd_config import ContainerdVersion, render_config
from decube.cri.containerd_paths import (
    MACHINE_PATHS,
    OWN_PATHS,
    ContainerdPaths,
    locate_containerd,
)

SERVICE = {"run/systemd/system/x": "", "lib/systemd/system/containerd.service": ""}
DOCKER = SERVICE | {"etc/containerd/config.toml": 'disabled_plugins = ["cri"]'}
MACHINE_PODS = {"var/lib/containerd/io.containerd.grpc.v1.cri/sandboxes/x": ""}
OWN_PODS = {"var/lib/decube-containerd/io.containerd.grpc.v1.cri/sandboxes/x": ""}


def installation(program: str, paths: ContainerdPaths, major: int = 2) -> dict[str, str]:
    version, plugins = ContainerdVersion(major, 1), [Path("/opt/cni/bin")]
    return {
        "etc/decube/installation.json": json.dumps({"roles": ["node"], "containerd": program}),
        "etc/decube/containerd.toml": render_config(
            version, plugins, paths, is_restricted=False, has_overlay=True
        ),
    }


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        pytest.param({}, OWN_PATHS, id="blank"),
        pytest.param(DOCKER, OWN_PATHS, id="Docker"),
        pytest.param(DOCKER | MACHINE_PODS, OWN_PATHS, id="Docker, after Kubernetes"),
        pytest.param(SERVICE, MACHINE_PATHS, id="a service that has not started yet"),
        pytest.param(MACHINE_PODS, MACHINE_PATHS, id="an earlier release's node after a boot"),
        pytest.param(SERVICE | OWN_PODS, OWN_PATHS, id="a service that came later"),
        pytest.param(SERVICE | installation("containerd", OWN_PATHS), OWN_PATHS, id="installed"),
        pytest.param(installation("containerd", OWN_PATHS, 1), OWN_PATHS, id="installed with 1.x"),
        pytest.param(installation("containerd", MACHINE_PATHS), MACHINE_PATHS, id="upgraded"),
        pytest.param(OWN_PODS | installation("", OWN_PATHS), MACHINE_PATHS, id="the machine's"),
    ],
)
def test_a_node_stays_with_its_containerd_and_a_new_one_avoids_that_of_docker(
    tmp_path: Path, files: dict[str, str], expected: ContainerdPaths
) -> None:
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert locate_containerd(root=tmp_path) == expected


def test_a_named_socket_has_the_usual_cni_directory(tmp_path: Path) -> None:
    located = locate_containerd(Path("/run/other.sock"), tmp_path)
    assert (located.socket, located.cni) == (Path("/run/other.sock"), Path("/etc/cni/net.d"))


def test_the_former_default_of_the_cni_option_follows_the_containerd() -> None:
    """The agent wrote its file where DeCube's own containerd does not look."""
    assert OWN_PATHS.with_cni_option(Path("/etc/cni/net.d")) == OWN_PATHS
    assert OWN_PATHS.with_cni_option(Path("/srv/cni")).cni == Path("/srv/cni")
