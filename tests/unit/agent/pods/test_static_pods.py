"""The files of static pods are read like those of `decube apply`."""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING

import pytest

from decube.agent.pods.static_pods import StaticPodManifestReader, static_pod_uid_of_mirror
from decube.kit.clock import ManualClock

if TYPE_CHECKING:
    from pathlib import Path

POD = """apiVersion: v1
kind: Pod
metadata:\t{name: a}
spec:
  containers:
    - name: main
      image: busybox
      args: [22:22, 2026-01-01]
"""
RELEASED = POD.replace("\t", " ").replace("22:22, 2026-01-01", "ARGUMENT")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_a_static_pod_has_the_scalars_of_kubectl(tmp_path: Path, encoding: str) -> None:
    """`22:22` was a number, and UTF-16 was not read. Line endings do not change the uid."""
    (tmp_path / "unix.yaml").write_text(POD)
    (tmp_path / "windows.yaml").write_bytes(POD.replace("\n", "\r\n").encode(encoding))
    manifests = StaticPodManifestReader(tmp_path, "node", ManualClock())
    (pod,) = manifests.read().values()
    assert pod["spec"]["containers"][0]["args"] == ["22:22", "2026-01-01"]
    (tmp_path / "unix.yaml").unlink()
    assert list(manifests.read()) == [pod["metadata"]["uid"]]


@pytest.mark.parametrize(
    ("text", "argument"),
    [
        (RELEASED.replace("  ", "\xa0\xa0").replace("ARGUMENT", "a"), "a"),
        (RELEASED.replace("ARGUMENT", "y"), "y"),
        ("\ufeff" + RELEASED.replace("ARGUMENT", "a"), "a"),
    ],
    ids=["no-break-spaces", "yaml-1.1", "byte-order-mark"],
)
def test_an_upgrade_keeps_the_pods_of_released_files(
    tmp_path: Path, text: str, argument: str
) -> None:
    """The agent stopped these pods: their files were rejected, or got another uid."""
    (tmp_path / "pod.yaml").write_text(text, encoding="utf-8")
    ((uid, pod),) = StaticPodManifestReader(tmp_path, "node", ManualClock()).read().items()
    assert uid == sha256(f"node\n{text}".encode()).hexdigest()[:32]
    assert pod["spec"]["containers"][0]["args"] == [argument]


def test_a_file_that_cannot_be_read_fails_alone(tmp_path: Path) -> None:
    """One I/O error at the start of an agent stopped the pods of all files."""
    (tmp_path / "broken.yaml").symlink_to("/proc/self/mem")  # reading its start gives EIO
    (tmp_path / "pod.yaml").write_text(POD)
    assert len(StaticPodManifestReader(tmp_path, "node", ManualClock()).read()) == 1


def test_a_static_pod_cannot_project_a_service_account_token(tmp_path: Path) -> None:
    """It waited for ever for the token. Its denied mirror pod would hold up those of others."""
    volumes = "  volumes: [{name: a, projected: {sources: [{serviceAccountToken: {path: a}}]}}]\n"
    (tmp_path / "pod.yaml").write_text(POD + volumes)
    assert StaticPodManifestReader(tmp_path, "node", ManualClock()).read() == {}


def test_a_record_is_no_mirror_pod() -> None:
    """The agent deleted a record that had the annotation."""
    annotations = {"kubernetes.io/config.mirror": "1"}
    assert not static_pod_uid_of_mirror({"metadata": {"annotations": annotations}, "spec": {}})
