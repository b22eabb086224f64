"""Commands of `decube access` look up resources and namespaces in the Kubernetes API."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.cli import InnerCli
from tests.support.orchestrator.server import Orchestrator

if TYPE_CHECKING:
    from pathlib import Path


def test_names_are_resolved_by_discovery(tmp_path: Path) -> None:
    """`deployments` and `pod` were sent as resources of the core group, which no role names."""
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        environment = {"DECUBE_ADDRESS": server.rest_address, "XDG_CONFIG_HOME": str(tmp_path)}
        owner = InnerCli({**environment, "KUBECONFIG": str(tmp_path / "another-cluster")})
        resources = "deployments,deployments/scale,cronjobs,jobs,pods,secrets,persistentvolumes"
        server.kubectl("wait", "--for=create", "namespace/default", "--timeout=60s")
        server.kubectl("create", "clusterrole", "reader", "--verb=get", f"--resource={resources}")
        server.kubectl("create", "rolebinding", "reader", "--clusterrole=reader", "--user=bob")
        token = owner("access", "tokens", "create", "bob").stdout.strip()
        bob = InnerCli({**environment, "DECUBE_TOKEN": token})

        allowed = ("deployments", "deploy/scale", "Deployment.v1.apps", "cj", "pod", "secret")
        for name in (*allowed, "jobs", "job", "pv", "users", "*"):
            listed = owner("access", "who-can", "get", name)
            assert ("bob" in listed.stdout, listed.stderr) == (name in allowed, ""), name
        assert bob("access", "can-i", "get", "job.batch").stdout == "yes\n"
        for name in ("deploymnts", "all", "pods.apps", "pods.decube"):
            listed = owner("access", "who-can", "get", name)
            assert listed.returncode == 0
            assert f'no resource type "{name}"' in listed.stderr


def test_a_grant_or_revocation_in_the_wrong_namespace_warns(tmp_path: Path) -> None:
    """A misspelled or forgotten namespace went unnoticed."""
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        owner = InnerCli({"DECUBE_ADDRESS": server.rest_address, "XDG_CONFIG_HOME": str(tmp_path)})
        server.kubectl("create", "namespace", "web")
        assert owner("access", "grant", "view", "--user", "bob", "-n", "web").stderr == ""
        granted = owner("access", "grant", "edit", "--user", "bob", "-n", "wbe")
        assert granted.returncode == 0
        assert "namespace wbe does not exist" in granted.stderr
        assert "--namespace" in owner("access", "revoke", "edit", "--user", "bob").stderr
