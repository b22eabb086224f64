"""A Deployment with one claim, as a member of its team sees it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tests.support.nodes.agent import is_ready
from tests.support.nodes.containerd import IMAGE
from tests.support.users import logged_in

from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PODS
from decube.kube.volume_kinds import KIND

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.nodes.agent import Cluster


class Workload:
    """Its Deployment and its claim have the same name. The volume is at /data."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster, self.name = cluster, name
        self.cli = logged_in(cluster, "edit", "default")

    def start(self, kind: str = "", size: str = "256Mi", script: str = "sleep 9999") -> Workload:
        self.request(size, kind)
        container = {
            "name": "main",
            "image": IMAGE,
            "command": ["sh", "-c", script],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        }
        pod = {
            "containers": [container],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": self.name}}],
            "terminationGracePeriodSeconds": 1,
        }
        labels = {"app": self.name}
        template = {"metadata": {"labels": labels}, "spec": pod}
        spec = {"selector": {"matchLabels": labels}, "template": template}
        item = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": self.name}}
        self.cluster.objects.apply({**item, "spec": spec})
        self.pod()
        return self

    def request(self, size: str, kind: str = "") -> None:
        """Create or change the claim."""
        metadata = {"name": self.name, "annotations": {KIND: kind} if kind else {}}
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
        item = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata}
        self.cluster.objects.apply({**item, "spec": spec})

    def pod(self, other_than: str = "") -> str:
        """Wait for a ready pod, and return its name."""

        def ready(pods: dict[str, Any]) -> list[str]:
            return [
                name
                for name, pod in pods.items()
                if name.startswith(f"{self.name}-") and name != other_than
                if is_ready(pod["status"]) and "deletionTimestamp" not in pod["metadata"]
            ]

        return ready(self.cluster.objects.wait_for_all(PODS, ready, f"{self.name} is ready"))[0]

    def run(self, script: str) -> str:
        """Return the output of a shell script in its pod."""
        return self.cluster.kubectl("exec", self.pod(), "--", "sh", "-c", script)

    def can_add(self, size_mib: int) -> bool:
        """Return whether a file of this size fits."""
        script = f"fallocate -l {size_mib << 20} /data/try && echo yes; : > /data/try; rm /data/try"
        return "yes" in self.run(script)

    def scale(self, replicas: int) -> None:
        self.cli.succeed("scale", f"deployment/{self.name}", "--replicas", str(replicas))
        if not replicas:
            self.cluster.objects.wait_for_all(
                PODS, lambda pods: not any(n.startswith(f"{self.name}-") for n in pods), "no pod"
            )

    def wait_for_claim(self, capacity: str, *conditions: str) -> None:
        """Wait until the claim has this capacity, and exactly these conditions."""

        def holds(claim: dict[str, Any]) -> bool:
            status = claim["status"]
            found = tuple(condition["type"] for condition in status.get("conditions", ()))
            return (status.get("capacity"), found) == ({"storage": capacity}, conditions)

        what = f"the claim has {capacity} and {conditions}"
        self.cluster.objects.wait_for(PERSISTENT_VOLUME_CLAIMS, self.name, holds, what)

    def files(self) -> Path:
        """Return the volume's place on the first node."""
        volume = self.cluster.objects.get(PERSISTENT_VOLUME_CLAIMS, self.name)["spec"]["volumeName"]
        return self.cluster.agents[0].directory / "data" / "storage" / str(volume)
