"""The files of static pods are read like those of `decube apply`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.kit.clock import ManualClock
from decube.parts.orchestrator.agent.runtime.manifests import Manifests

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


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_static_pod_has_the_scalars_of_kubectl(tmp_path: Path, encoding: str) -> None:
    """`22:22` was a number, and UTF-16 was not read. Line endings do not change the uid."""
    (tmp_path / "unix.yaml").write_text(POD)
    (tmp_path / "windows.yaml").write_bytes(POD.replace("\n", "\r\n").encode(encoding))
    manifests = Manifests(tmp_path, "node", ManualClock())
    (pod,) = manifests.read().values()
    assert pod["spec"]["containers"][0]["args"] == ["22:22", "2026-01-01"]
    (tmp_path / "unix.yaml").unlink()
    assert list(manifests.read()) == [pod["metadata"]["uid"]]
