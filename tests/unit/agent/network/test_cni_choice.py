"""A third-party CNI plugin is a choice: by the option, or by its file at the first start."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.agent.cluster_networks import NETWORKS_FILE
from decube.agent.network.cni_choice import (
    apply_cni_choice,
    copy_third_party_configs,
    forget_cni_choice,
)
from decube.agent.network.cni_config import CniPaths, read_plugin_types

if TYPE_CHECKING:
    from pathlib import Path


def node_with(directory: Path, *files: str) -> CniPaths:
    paths = CniPaths(directory / "net.d", directory)
    paths.config_directory.mkdir()
    for name in files:
        (paths.config_directory / name).write_text("{}")
    return paths


def test_the_file_of_a_plugin_is_the_choice_of_a_new_node(tmp_path: Path) -> None:
    """Scripts that set up Calico and then start the agent got nodes without a pod network."""
    paths = node_with(tmp_path, "10-calico.conflist", "87-podman-bridge.conflist")
    assert apply_cni_choice(paths, None) == "external"
    assert apply_cni_choice(paths, "decube") == apply_cni_choice(paths, None) == "decube"


@pytest.mark.parametrize(
    "file", ["87-podman-bridge.conflist", "nerdctl-bridge.conflist", "100-crio-bridge.conf"]
)
def test_the_file_of_a_container_engine_is_no_choice_at_any_start(
    tmp_path: Path, file: str
) -> None:
    paths = node_with(tmp_path, file)
    assert apply_cni_choice(paths, None) == "decube"
    (tmp_path / NETWORKS_FILE).touch()
    assert apply_cni_choice(paths, None) == "decube"


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (["10-flannel.conflist"], "external"),
        (["10-calico.conflist", "10-decube.conflist"], "external"),
        (["10-decube.conflist", "87-podman-bridge.conflist"], "decube"),
        (["README", "10-calico.conflist.bak"], "decube"),
    ],
)
def test_a_node_of_an_earlier_release_keeps_the_network_that_its_runtime_uses(
    tmp_path: Path, files: list[str], expected: str
) -> None:
    paths = node_with(tmp_path, *files)
    (tmp_path / NETWORKS_FILE).touch()
    assert apply_cni_choice(paths, None) == expected
    assert len(list(paths.config_directory.iterdir())) == len(files)


def test_a_choice_lasts_until_the_next_one_or_a_reset(tmp_path: Path) -> None:
    paths = node_with(tmp_path, "10-decube.conflist", "87-podman-bridge.conflist")
    assert apply_cni_choice(paths, "external") == apply_cni_choice(paths, None) == "external"
    assert not paths.config_file.exists()
    forget_cni_choice(paths)
    assert apply_cni_choice(paths, None) == "decube"


def test_copies_follow_the_files_of_a_plugin(tmp_path: Path) -> None:
    source, target = node_with(tmp_path, "a.conf", "b.conf").config_directory, tmp_path / "own"
    copy_third_party_configs(target, source)
    (source / "a.conf").unlink()
    (source / "b.conf").write_text("changed")
    copy_third_party_configs(target, source)
    assert {file.name: file.read_text() for file in target.iterdir()} == {"b.conf": "changed"}


def test_only_the_plugins_in_use_count(tmp_path: Path) -> None:
    for name, plugin in (("1", "multus-shim"), ("2", "flannel"), ("3", "calico")):
        (tmp_path / f"{name}.conf").write_text(f'{{"type": "{plugin}"}}')
    assert read_plugin_types(tmp_path) == {"multus-shim", "flannel"}
