"""The command that a migration prints for a volume moves its files to a real node."""

from __future__ import annotations

import json
import os
import subprocess
from typing import TYPE_CHECKING

from tests.support.nodes.agent import cluster_of_one
from tests.support.nodes.containerd import IMAGE
from tests.support.tools import require
from tools.servers import DECUBE

from decube.cli.migrate.clusters import Source, WholeCluster
from decube.cli.migrate.plan_output import command_for_volume
from decube.object_transfer.items import CLAIM, DATA, Key
from decube.object_transfer.volumes import DataMove

if TYPE_CHECKING:
    from pathlib import Path


def test_files_move_from_a_node_and_from_a_claim(tmp_path: Path) -> None:
    files, programs = tmp_path / "old files", tmp_path / "bin"
    for directory in (files, programs, tmp_path / "cluster"):
        directory.mkdir()
    (files / "table").write_bytes(b"precious\n" * 300_000)
    (files / "table").chmod(0o640)
    os.chown(files / "table", 999, 998)
    # The old node is this machine.
    for name, script in (("ssh", 'shift 2; exec sh -c "$*"'), ("sudo", 'exec "$@"')):
        (programs / name).write_text(f"#!/bin/sh\n{script}\n")
        (programs / name).chmod(0o755)
    path = f"{programs}:{DECUBE.parent}:{require('kubectl').parent}:{os.environ['PATH']}"

    with cluster_of_one(tmp_path / "cluster") as cluster:

        def shell(command: str) -> subprocess.CompletedProcess[str]:
            environment = {**os.environ, **cluster.client_environment(), "PATH": path}
            words = ["sh", "-c", command]
            return subprocess.run(
                words, env=environment, capture_output=True, text=True, check=False
            )

        def command_for(claim: str, node: str = "", path: str = "") -> str:
            move = DataMove(Key(CLAIM, "default", claim), "1Gi", node, path)
            source, target = Source(file=cluster.kubeconfig), WholeCluster()
            command = command_for_volume(move, source, target).replace("=busybox", f"={IMAGE}")
            return command.replace("migrate volume", f"migrate volume --image {IMAGE}")

        def files_of(claim: str) -> Path:
            obj = json.loads(cluster.kubectl("get", "pvc", claim, "-o", "json"))
            assert obj["metadata"]["annotations"][DATA] == "copied"
            return cluster.agents[0].directory / "data" / "storage" / obj["spec"]["volumeName"]

        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        for name in ("first", "second"):
            metadata = {"name": name, "annotations": {DATA: "pending"}}
            claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata}
            cluster.objects.apply({**claim, "spec": spec})

        from_node = command_for("first", "old", str(files))
        truncated = shell(from_node.replace(" | ", " | head -c 512 | "))
        assert "the claim still counts as empty" in truncated.stderr
        assert "unpacked into first" in (done := shell(from_node)).stdout, done.stderr
        assert "--overwrite" in shell(from_node).stderr

        # Here, the source's claim is another one of the same cluster.
        from_claim = command_for("second").replace('"claimName":"second"', '"claimName":"first"')
        assert "unpacked into second" in (done := shell(from_claim)).stdout, done.stderr
        for name in ("first", "second"):
            table = files_of(name) / "table"
            assert table.read_bytes() == (files / "table").read_bytes()
            status = table.stat()
            assert (status.st_uid, status.st_gid, status.st_mode & 0o777) == (999, 998, 0o640)
        assert cluster.kubectl("get", "pods", "-o", "name") == ""
