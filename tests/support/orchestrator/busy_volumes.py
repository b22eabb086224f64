"""Namespaces whose pods write to their claims, for tests and measurements of backups."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tests.support.nodes.agent import is_ready
from tests.support.nodes.containerd import IMAGE
from tests.support.orchestrator.backups import Backups
from tests.support.waiting import wait_until

from decube.agent.backups.freezer import find_freezer
from decube.kube.volume_kinds import KIND

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.support.nodes.agent import Agent, Cluster

_HOST_PROGRAMS = ("/usr", "/lib", "/lib64", "/etc/passwd")


class Namespace:
    """A new namespace. Each claim of a pod is mounted at `/NAME`."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster, self.name, self.backups = cluster, name, Backups(cluster, name)
        cluster.kubectl("create", "namespace", name)
        wait_until(lambda: "default" in self.kubectl("get", "serviceaccounts"), "the account")

    def kubectl(self, *arguments: str) -> str:
        """Run kubectl in it."""
        return self.cluster.kubectl("-n", self.name, *arguments)

    def add_claims(self, *names: str, kind: str = "", size: str = "1Gi", **spec: object) -> None:
        """Create claims, for a `kind` of volume if one is given."""
        spec |= {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
        for name in names:
            self._create("PersistentVolumeClaim", name, spec, {KIND: kind} if kind else {})

    def add_pod(
        self,
        name: str,
        script: str,
        claims: Sequence[str],
        *,
        node: str = "",
        has_host_programs: bool = False,
        **container: Any,  # noqa: ANN401 - its fields
    ) -> None:
        """Create a pod that runs a script once. Its volumes are not named like their claims."""
        sources: dict[str, Any] = {
            f"/{c}": {"persistentVolumeClaim": {"claimName": c}} for c in claims
        }
        if has_host_programs:
            sources |= {p: {"hostPath": {"path": p}} for p in _HOST_PROGRAMS if Path(p).exists()}
        mounts = [
            {"name": f"v{number}", "mountPath": path, "readOnly": "hostPath" in source}
            for number, (path, source) in enumerate(sources.items())
        ]
        main = {"name": "main", "image": IMAGE, "command": ["sh", "-ec", script], **container}
        spec = {
            "containers": [{**main, "volumeMounts": mounts}],
            "volumes": [{"name": f"v{n}", **source} for n, source in enumerate(sources.values())],
            "nodeSelector": {"kubernetes.io/hostname": node} if node else {},
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 0,
            "automountServiceAccountToken": False,
        }
        self._create("Pod", name, spec)

    def wait_until_ready(self, *pods: str) -> None:
        """Wait for pods."""
        for name in pods:
            wait_until(partial(self._is_ready, name), f"{name} is ready", 300)

    def pod(self, name: str) -> Any:  # noqa: ANN401 - decoded JSON
        """Return a pod."""
        return json.loads(self.kubectl("get", "pod", name, "-o", "json"))

    def files(self, claim: str, agent: Agent | None = None) -> Path:
        """Return the directory of a claim, by default on the first node."""
        volume = self.kubectl("get", "pvc", claim, "-o", "jsonpath={.spec.volumeName}")
        return (agent or self.cluster.agents[0]).directory / "data" / "storage" / volume

    def freezer(self, pod: str) -> Path:
        """Return the file that freezes a pod."""
        file = find_freezer(self.pod(pod)["metadata"]["uid"])
        assert file is not None
        return file

    def _is_ready(self, name: str) -> bool:
        status = self.pod(name)["status"]
        assert status["phase"] != "Failed", self.kubectl("logs", name)
        return bool(is_ready(status))

    def _create(
        self, kind: str, name: str, spec: dict[str, Any], annotations: dict[str, str] | None = None
    ) -> None:
        metadata = {"name": name, "annotations": annotations or {}}
        item = {"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec}
        (file := self.cluster.directory / f"{self.name}.json").write_text(json.dumps(item))
        self.kubectl("create", "-f", str(file))


def is_frozen(freezer: Path) -> bool:
    """Return whether a cgroup is frozen, or on its way there."""
    return freezer.read_text().strip() not in ("0", "THAWED")
