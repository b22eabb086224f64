"""A real Kubernetes control plane as the source of a migration."""

from __future__ import annotations

import json
import os
import subprocess
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from tests.support.tools import require
from tools.kubernetes_cluster import ControlPlane

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@dataclass(frozen=True)
class Clients:
    """kubectl and Helm for the cluster of a kubeconfig."""

    kubeconfig: Path

    def run(self, program: str, *arguments: str, given: str = "") -> str:
        """Run a program that must succeed, and return its output."""
        home = str(self.kubeconfig.parent)
        environment = {"PATH": os.environ["PATH"], "HOME": home, "KUBECONFIG": str(self.kubeconfig)}
        done = subprocess.run(
            [require(program), *arguments],
            input=given,
            capture_output=True,
            text=True,
            env=environment,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def kubectl(self, words: str, *arguments: str, given: str = "") -> str:
        """Run kubectl. `words` are split at spaces."""
        return self.run("kubectl", *words.split(), *arguments, given=given)

    def objects(self, words: str) -> dict[str, dict[str, Any]]:
        """Return the result of `kubectl get`, by `Kind/name`."""
        found = json.loads(self.kubectl(f"get {words} -o json --show-managed-fields"))
        return {
            f"{obj['kind']}/{obj['metadata']['name']}": obj for obj in found.get("items", [found])
        }

    def kubeconfig_of_account(self, namespace: str, name: str, current: str = "") -> Path:
        """Write a kubeconfig whose context `old` gets a ServiceAccount's token from a plugin."""
        version = "client.authentication.k8s.io/v1"
        token = self.kubectl(f"create token {name} -n {namespace}").strip()
        credential = {"apiVersion": version, "kind": "ExecCredential", "status": {"token": token}}
        plugin = {"apiVersion": version, "interactiveMode": "Never", "command": "echo"}
        config = json.loads(self.kubectl("config view --raw -o json"))
        cluster = config["clusters"][0]["name"]
        config["users"] = [
            {"name": "old", "user": {"exec": {**plugin, "args": [json.dumps(credential)]}}}
        ]
        config["contexts"] = [{"name": "old", "context": {"cluster": cluster, "user": "old"}}]
        config["current-context"] = current
        file = self.kubeconfig.with_name(f"{name}.kubeconfig")
        file.write_text(json.dumps(config))
        return file


@contextmanager
def kubernetes_source(directory: Path) -> Iterator[Clients]:
    """Run kube-apiserver with its controllers, or skip the test."""
    for program in ("kube-apiserver", "kube-controller-manager", "kube-scheduler"):
        require(program)
    with ControlPlane(directory) as plane:
        yield Clients(plane.kubeconfig)
