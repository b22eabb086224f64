"""What works as soon as a new server reports that it is ready."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until
from tools.servers import ServerProcess

if TYPE_CHECKING:
    from pathlib import Path

_BOB = {
    "apiVersion": "rbac.authorization.k8s.io/v1",
    "kind": "ClusterRoleBinding",
    "metadata": {"name": "bob"},
    "subjects": [{"kind": "User", "name": "bob", "apiGroup": "rbac.authorization.k8s.io"}],
    "roleRef": {"kind": "ClusterRole", "name": "edit", "apiGroup": "rbac.authorization.k8s.io"},
}
_POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "first"},
    "spec": {"containers": [{"name": "first", "image": "nginx"}]},
}


def test_the_first_commands_of_users_work(tmp_path: Path) -> None:
    """The server was ready before it knew the roles, and before it had its first objects."""
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        assert server.kubectl("get", "--raw", "/readyz") == "ok"
        found = server.kubectl("get", "service/kubernetes", "serviceaccount/default", "-o", "name")
        assert found.split() == ["service/kubernetes", "serviceaccount/default"]
        server.kubectl("create", "-f", "-", given=json.dumps(_BOB))
        server.stop()
        server.ensure_started()
        server.kubectl("apply", "-f", "-", "--as=bob", given=json.dumps(_POD))


def test_a_server_is_not_healthy_before_its_system_objects_exist(tmp_path: Path) -> None:
    """Scripts that waited for `decube health` found no namespaces. A quota prolongs that state."""
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        server.kubectl("create", "quota", "none", "--hard=services=0")
        server.kubectl("wait", "quota/none", "--for=jsonpath={.status.hard.services}=0")
        server.kubectl("delete", "service/kubernetes")
        server.stop()
        server.start()
        ServerProcess.wait_until_ready(server)
        assert "waits for its system objects" in server.get_from_rest_port("/health").text
        server.kubectl("delete", "quota/none")
        wait_until(lambda: '"healthy"' in server.get_from_rest_port("/health").text, "healthy")
