"""A StatefulSet that writes to two volumes on a cluster of two nodes, for tests of moves."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from tests.support.nodes.containerd import IMAGE
from tests.support.orchestrator.backups import Backups
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.kube.volume_kinds import KIND

if TYPE_CHECKING:
    from pathlib import Path
    from subprocess import CompletedProcess

    from tests.support.nodes.agent import Agent, Cluster

_WRITER = """
trap 'exit 0' TERM
n=$(tail -n 1 /data/log)
while :; do
  n=$((n + 1)); echo $n >> /data/log; echo $n >> /wal/log; echo $n >> /seen/$0; usleep 50000
done
"""
"""It appends the next number to both volumes, and then to a file that all nodes share."""


class Writer:
    """The StatefulSet `db` in a new namespace, with the claims `data-db-0` and `wal-db-0`."""

    def __init__(self, cluster: Cluster, namespace: str, kind: str = "") -> None:
        self.cluster, self.namespace = cluster, namespace
        self.backups = Backups(cluster, namespace)
        self._seen = cluster.directory / "seen" / namespace
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        container = {
            "name": "main",
            "image": IMAGE,
            "command": ["sh", "-c", _WRITER, namespace],
            "volumeMounts": [{"name": n, "mountPath": f"/{n}"} for n in ("data", "wal", "seen")],
        }
        seen = {"path": str(self._seen.parent), "type": "DirectoryOrCreate"}
        pod = {"containers": [container], "volumes": [{"name": "seen", "hostPath": seen}]}
        excluded = {"backups.decube.io/exclude-volumes": "seen"}
        spec = {
            "selector": {"matchLabels": {"app": "db"}},
            "template": {
                "metadata": {"labels": {"app": "db"}, "annotations": excluded},
                "spec": pod,
            },
            "volumeClaimTemplates": [
                {
                    "metadata": {"name": name, "annotations": {KIND: kind} if kind else {}},
                    "spec": claim,
                }
                for name in ("data", "wal")
            ],
        }
        item = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}}
        cluster.kubectl("create", "namespace", namespace)
        self.kubectl("create", "-f", "-", given=json.dumps({**item, "spec": spec}))
        self.wait_for_writes()

    def kubectl(self, *arguments: str, **options: Any) -> str:  # noqa: ANN401 - passed on
        return self.cluster.kubectl("-n", self.namespace, *arguments, **options)

    def decube(self, *arguments: str) -> CompletedProcess[str]:
        """Run a command as a user with `edit`, or as an administrator if it is about nodes."""
        is_about_nodes = {"drain", "why", "list", "recover", "recreate"} & {*arguments[:2]}
        user = logged_in(self.cluster, "cluster-admin" if is_about_nodes else "edit")
        return user(*arguments, "-n", self.namespace)

    def succeed(self, *arguments: str) -> str:
        done = self.decube(*arguments)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def fail(self, *arguments: str) -> str:
        done = self.decube(*arguments)
        assert done.returncode != 0, done.stdout
        return " ".join(done.stderr.split())

    def files(self, claim: str = "data") -> Path:
        """Return the directory that a claim names."""
        spec = json.loads(self.kubectl("get", "pvc", f"{claim}-db-0", "-o", "json"))["spec"]
        (path,) = self.cluster.directory.glob(f"*/data/storage/{spec['volumeName']}")
        return path

    def agents(self) -> tuple[Agent, Agent]:
        """Return the agent with the volume `data`, and the other one."""
        files = self.files()
        one, other = sorted(self.cluster.agents, key=lambda a: a.directory not in files.parents)
        return one, other

    def seen(self) -> list[int]:
        """Return the numbers that were written to both volumes."""
        return [*map(int, self._seen.read_text().split())] if self._seen.exists() else []

    def wait_for_writes(self) -> None:
        count = len(self.seen())
        wait_until(lambda: len(self.seen()) > count + 2, "the pod writes", 120)

    def assert_nothing_is_lost(self) -> None:
        """Check the numbers: a pod that started without the last write would repeat one."""
        self.wait_for_writes()
        seen = self.seen()
        assert seen == sorted(set(seen))
        for claim in ("data", "wal"):
            assert set(seen) <= set(map(int, (self.files(claim) / "log").read_text().split()))
