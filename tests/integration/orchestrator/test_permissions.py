"""What users with limited roles can do through the Kubernetes API."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

GROUP = "rbac.authorization.k8s.io"
ROBOT = "system:serviceaccount:team:robot"


def listed(*items: dict[str, object]) -> str:
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


def role(name: str, *rules: dict[str, list[str]]) -> dict[str, object]:
    metadata = {"namespace": "team", "name": name}
    return {"apiVersion": f"{GROUP}/v1", "kind": "Role", "metadata": metadata, "rules": rules}


def binding(subject: str, kind: str, name: str) -> dict[str, object]:
    return {
        "apiVersion": f"{GROUP}/v1",
        "kind": "RoleBinding",
        "metadata": {"namespace": "team", "name": f"{subject}-{name}"},
        "roleRef": {"kind": kind, "name": name},
        "subjects": [{"kind": "Group" if ":" in subject else "User", "name": subject}],
    }


def rule(verb: str, resource: str, *names: str, group: str = "") -> dict[str, list[str]]:
    return {
        "verbs": [verb],
        "apiGroups": [group],
        "resources": [resource],
        "resourceNames": [*names],
    }


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        opened.kubectl("create", "namespace", "team")
        objects = listed(
            binding("ann", "ClusterRole", "admin"),
            role("one", rule("list", "configmaps", "settings"), rule("get", "pods/exec")),
            binding("bob", "Role", "one"),
            role("binder", rule("bind", "clusterroles", "cluster-admin", group=GROUP)),
            binding("cleo", "ClusterRole", "admin"),
            binding("cleo", "Role", "binder"),
            binding("system:serviceaccounts:team", "ClusterRole", "view"),
        )
        opened.kubectl("create", "-f-", given=objects)
        asked = ("auth", "can-i", "--list", "-n=team", f"--as={ROBOT}")
        wait_until(lambda: "configmaps" in opened.kubectl(*asked), "the bindings are known")
        yield opened


def test_users_grant_only_what_they_may_do(server: Orchestrator) -> None:
    """The administrator of a namespace could give itself every permission there."""
    held = listed(role("reader", rule("get", "pods")), binding("dan", "Role", "reader"))
    server.kubectl("apply", "--server-side", "--as=ann", "-f-", given=held)
    server.kubectl("create", "--as=ann", "-f-", given=listed(binding("dan", "ClusterRole", "edit")))
    more = listed(role("reader", rule("update", "resourcequotas")))
    assert '{APIGroups:[""], Resources:["resourcequotas"], Verbs:["update"]}' in server.kubectl(
        "apply", "--server-side", "--as=ann", "-f-", given=more, is_ok=False
    )
    everything = listed(binding("dan", "ClusterRole", "cluster-admin"))
    rejection = server.kubectl("create", "--as=ann", "-f-", given=everything, is_ok=False)
    assert "is attempting to grant RBAC permissions not currently held" in rejection
    missing = listed(binding("dan", "Role", "later"))
    rejection = server.kubectl("create", "--as=ann", "-f-", given=missing, is_ok=False)
    assert f'rolebindings.{GROUP} "later" not found' in rejection  # Flux's tests expect this.
    server.kubectl("create", "--as=cleo", "-f-", given=everything)


def test_the_right_to_escalate_one_role_does_not_cover_its_creation(server: Orchestrator) -> None:
    """The name in the body counted, though RBAC sees no name in a POST."""
    escalator = role("escalator", rule("escalate", "roles", "free", group=GROUP))
    granted = binding("eve", "ClusterRole", "admin"), escalator, binding("eve", "Role", "escalator")
    server.kubectl("create", "-f-", given=listed(*granted))
    asked = ("auth", "can-i", "--list", "-n=team", "--as=eve")
    wait_until(lambda: "escalate" in server.kubectl(*asked), "the bindings are known")
    free = listed(role("free", rule("update", "resourcequotas")))
    assert "not currently held" in server.kubectl(
        "create", "--as=eve", "-f-", given=free, is_ok=False
    )
    server.kubectl("apply", "--server-side", "--as=eve", "-f-", given=free)


def test_a_rule_with_names_allows_lists_of_one_object(server: Orchestrator) -> None:
    """Programs could not watch their own ConfigMap with such a rule."""
    maps = ("get", "configmaps", "-n=team", "--as=bob")
    server.kubectl(*maps, "--field-selector=metadata.name=settings")
    for selector in ("", "metadata.name!=settings", r"metadata.name!=a\,metadata.name=settings"):
        assert "Forbidden" in server.kubectl(*maps, f"--field-selector={selector}", is_ok=False)


def test_the_roles_of_a_namespace_allow_to_read_it(server: Orchestrator) -> None:
    server.kubectl("get", "namespace", "team", "--as=ann")
    assert "Forbidden" in server.kubectl("get", "namespace", "default", "--as=ann", is_ok=False)


def test_the_permission_to_read_does_not_run_commands(server: Orchestrator) -> None:
    """A WebSocket needed only the verb `get`."""
    path = "/api/v1/namespaces/team/pods/any/exec?command=sh"
    rejection = server.kubectl("get", "--raw", path, "--as=bob", is_ok=False)
    assert 'cannot create resource "pods/exec"' in rejection


def test_an_impersonated_user_has_all_its_properties(server: Orchestrator) -> None:
    """Service accounts lacked their groups, and ids were ignored."""
    found = json.loads(server.kubectl("auth", "whoami", "-ojson", f"--as={ROBOT}", "--as-uid=7"))
    assert found["status"]["userInfo"] == {
        "username": ROBOT,
        "uid": "7",
        "groups": ["system:serviceaccounts", "system:serviceaccounts:team", "system:authenticated"],
    }


def test_impersonated_names_are_utf_8(server: Orchestrator) -> None:
    """They were read as Latin-1, so the bindings of such users and groups did not apply."""
    found = json.loads(server.kubectl("auth", "whoami", "-ojson", "--as=jörg", "--as-group=büro"))
    assert found["status"]["userInfo"] == {
        "username": "jörg",
        "groups": ["büro", "system:authenticated"],
    }


def test_access_reviews_ask_the_node_authorizer(server: Orchestrator) -> None:
    """They denied what a node may do."""
    node = ("--as=system:node:one", "--as-group=system:nodes", "-n=team")
    for allowed in (("list", "services"), ("patch", "nodes/one", "--subresource=status")):
        server.kubectl("auth", "can-i", *allowed, *node)
    for denied in (("list", "pods"), ("get", "secrets/any"), ("patch", "nodes/two"), ("*", "*")):
        assert "no" in server.kubectl("auth", "can-i", *denied, *node, is_ok=False).split()


def test_editors_impersonate_the_accounts_of_their_namespace(server: Orchestrator) -> None:
    server.kubectl("create", "serviceaccount", "editor", "-n=team")
    account = ("--clusterrole=edit", "--serviceaccount=team:editor", "-n=team")
    server.kubectl("create", "rolebinding", "editor", *account)
    token = server.kubectl("create", "token", "editor", "-n=team").strip()
    server.kubectl("config", "set-credentials", "editor", f"--token={token}")
    asked = ("--user=editor", "auth", "whoami")
    assert ROBOT in server.kubectl(*asked, f"--as={ROBOT}")
    for more in ("--as=system:serviceaccount:default:robot", "--as-group=system:masters"):
        path = ("get", "--raw=/api", "--user=editor", f"--as={ROBOT}")
        assert "cannot impersonate" in server.kubectl(*path, more, is_ok=False)


def test_charts_find_the_roles_for_delegated_authentication(server: Orchestrator) -> None:
    name = "extension-apiserver-authentication-reader"
    wait_until(lambda: name in server.kubectl("get", "roles", "-A"), "the roles exist")
    assert "tokenreviews" in server.kubectl("describe", "clusterrole", "system:auth-delegator")


def test_an_aggregated_role_shows_what_it_collects(server: Orchestrator) -> None:
    """It had no rules."""
    server.kubectl("create", "clusterrole", "more", "--verb=get", "--resource=storageclasses")
    label = f"{GROUP}/aggregate-to-view"
    shown = ("describe", "clusterrole", "admin")
    server.kubectl("label", "clusterrole", "more", f"{label}=true")
    wait_until(lambda: "storageclasses" in server.kubectl(*shown), "the rule is collected")
    server.kubectl("label", "clusterrole", "more", f"{label}-")
    wait_until(lambda: "storageclasses" not in server.kubectl(*shown), "the rule is gone")
