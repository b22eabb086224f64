"""Commands of `decube access` look up resources and namespaces in the Kubernetes API."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in

if TYPE_CHECKING:
    from pathlib import Path


def test_names_are_resolved_by_discovery(tmp_path: Path) -> None:
    """`deployments` and `pod` were sent as resources of the core group, which no role names."""
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        other = str(tmp_path / "another-cluster")
        admin = logged_in(server, "cluster-admin").with_variables(KUBECONFIG=other)
        resources = "deployments,deployments/scale,cronjobs,jobs,pods,secrets,persistentvolumes"
        server.kubectl("wait", "--for=create", "namespace/default", "--timeout=60s")
        server.kubectl("create", "clusterrole", "reader", "--verb=get", f"--resource={resources}")
        server.kubectl("create", "rolebinding", "reader", "--clusterrole=reader", "--user=bob")
        bob = logged_in(server, "", user="bob")

        allowed = ("deployments", "deploy/scale", "Deployment.v1.apps", "cj", "pod", "secret")
        for name in (*allowed, "jobs", "job", "pv", "users", "*"):
            listed = admin("access", "who-can", "get", name)
            assert ("bob" in listed.stdout, listed.stderr) == (name in allowed, ""), name
        assert bob("access", "can-i", "get", "job.batch").stdout == "yes\n"
        for name in ("deploymnts", "all", "pods.apps", "pods.decube"):
            listed = admin("access", "who-can", "get", name)
            assert listed.returncode == 0
            assert f'no resource type "{name}"' in listed.stderr


def test_a_grant_or_revocation_in_the_wrong_namespace_warns(tmp_path: Path) -> None:
    """A misspelled or forgotten namespace went unnoticed."""
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        admin = logged_in(server, "cluster-admin")
        server.kubectl("create", "namespace", "web")
        assert admin("access", "grant", "view", "--user", "bob", "-n", "web").stderr == ""
        granted = admin("access", "grant", "edit", "--user", "bob", "-n", "wbe")
        assert granted.returncode == 0
        assert "namespace wbe does not exist" in granted.stderr
        assert "--namespace" in admin("access", "revoke", "edit", "--user", "bob").stderr
