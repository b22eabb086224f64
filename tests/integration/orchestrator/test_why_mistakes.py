"""`decube why` and `decube plan` on everyday mistakes, with a real server and a simulated node."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.plan_clusters import manifest, workload
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import InnerCli

Json = dict[str, Any]
CRASH = {"command": ["false"]}
RBAC = "rbac.authorization.k8s.io"


def app(name: str, container: Json | None = None, kind: str = "Deployment", **pod: object) -> Json:
    obj = workload(name, 1, kind=kind)
    spec = obj["spec"]["template"]["spec"]
    spec["containers"][0] |= container or {}
    spec |= pod
    return obj


def egress_policy(name: str, *ports: Json) -> Json:
    spec = {"podSelector": {"matchLabels": {"app": name}}, "egress": [{"ports": list(ports)}]}
    return manifest("networking.k8s.io/v1", "NetworkPolicy", f"{name}-egress", spec=spec)


def binding(account: str, role: str) -> Json:
    subjects = [{"kind": "ServiceAccount", "name": account, "namespace": "default"}]
    reference = {"apiGroup": RBAC, "kind": "Role", "name": role}
    return manifest(f"{RBAC}/v1", "RoleBinding", account, subjects=subjects, roleRef=reference)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as running:
        running.ensure_started()
        with running.simulated_nodes(1):
            yield running


@pytest.fixture(scope="module")
def cli(server: Orchestrator) -> InnerCli:
    return logged_in(server, "cluster-admin")


def apply(server: Orchestrator, *objects: Json) -> None:
    server.kubectl("apply", "-f", "-", given="\n".join(map(json.dumps, objects)))


def wait_for(cli: InnerCli, target: str, code: int, *texts: str) -> None:
    def is_said() -> bool:
        done = cli("why", target)
        return done.returncode == code and all(text in done.stdout for text in texts)

    wait_until(is_said, f"{target} has the code {code} and {texts}")


def test_a_policy_without_dns_is_the_likely_cause_of_a_crash(
    server: Orchestrator, cli: InnerCli
) -> None:
    apply(server, app("lookup", CRASH), egress_policy("lookup", {"port": 5432}))
    wait_for(cli, "deploy/lookup", 7, "because NetworkPolicy lookup-egress allows no egress to DNS")
    apply(server, egress_policy("lookup", {"port": 53, "protocol": "UDP"}))
    wait_until(lambda: "lookup-egress" not in cli("why", "deploy/lookup").stdout, "DNS is allowed")


def test_a_denied_request_counts_until_it_is_allowed(server: Orchestrator, cli: InnerCli) -> None:
    apply(server, manifest("v1", "ServiceAccount", "reader"), binding("reader", "lists"))
    apply(server, app("reader", CRASH, serviceAccountName="reader"))
    token = server.kubectl("create", "token", "reader").strip()
    address = ("--kubeconfig=/dev/null", f"--server=https://{server.kubernetes_address}")
    login = (*address, "--insecure-skip-tls-verify", f"--token={token}")
    assert "Forbidden" in server.kubectl(*login, "get", "pods", is_ok=False)
    server.kubectl("--as=system:serviceaccount:default:reader", "get", "secrets", is_ok=False)
    wait_for(cli, "deploy/reader", 7, "cannot list pods", "Role lists does not exist")
    server.kubectl("create", "role", "lists", "--verb=list", "--resource=pods")
    wait_for(cli, "serviceaccount/reader", 0, "has no known problem")


@pytest.mark.parametrize("use", ["env", "volume"])
def test_a_simulated_pod_waits_for_a_missing_key(
    server: Orchestrator, cli: InnerCli, use: str
) -> None:
    source = {"configMapKeyRef": {"name": use, "key": "DB_URL"}}
    obj = app(use, {"env": [{"name": "URL", "valueFrom": source}]})
    if use == "volume":
        files = {"name": use, "items": [{"key": "DB_URL", "path": "url"}]}
        mounts = {"volumeMounts": [{"name": "files", "mountPath": "/files"}]}
        obj = app(use, mounts, volumes=[{"name": "files", "configMap": files}])
    apply(server, manifest("v1", "ConfigMap", use, data={"db_url": "a"}), obj)
    wait_for(cli, f"deploy/{use}", 7, "has 0 of 1 pods ready", "key DB_URL", "use the key db_url")
    apply(server, manifest("v1", "ConfigMap", use, data={"DB_URL": "a"}))
    server.kubectl("rollout", "status", f"deploy/{use}", "--timeout=30s")
    wait_for(cli, f"deploy/{use}", 0, "has no known problem")


def test_a_budget_holds_up_a_drain(server: Orchestrator, cli: InnerCli) -> None:
    apply(server, app("kept"))
    server.kubectl("create", "pdb", "keep", "--selector=app=kept", "--min-available=1")
    server.kubectl("rollout", "status", "deploy/kept", "--timeout=30s")
    wait_for(cli, "node/simulated-0", 0)
    server.kubectl("cordon", "simulated-0")
    wait_for(cli, "node/simulated-0", 7, "PodDisruptionBudget keep allows no eviction")
    server.kubectl("uncordon", "simulated-0")


def test_the_pod_of_a_reverted_stateful_set_is_to_be_deleted(
    server: Orchestrator, cli: InnerCli
) -> None:
    apply(server, app("db", kind="StatefulSet", nodeSelector={"disk": "sdd"}))
    wait_for(cli, "statefulset/db", 7, "nodeSelector")
    apply(server, app("db", kind="StatefulSet"))
    wait_for(cli, "statefulset/db", 7, "Next step: run `decube delete pod/db-0 -n default`")


def test_a_kind_without_a_rule_is_not_checked(cli: InnerCli) -> None:
    wait_for(cli, "namespace/default", 0, "Namespace default is not checked")


def test_a_plan_warns_of_mistakes(server: Orchestrator, cli: InnerCli, tmp_path: Path) -> None:
    apply(server, egress_policy("nobody"))
    objects = [
        app("new", imagePullSecrets=[{"name": "registry"}]),
        egress_policy("new", {"port": 5432}),
        binding("default", "absent"),
    ]
    (tmp_path / "new.yaml").write_text("\n---\n".join(map(json.dumps, objects)))
    report = json.loads(cli("plan", "-f", str(tmp_path / "new.yaml"), "-o", "json").stdout)
    warned = {(entry["subject"]["kind"], entry["reason"]) for entry in report["entries"]}
    assert warned >= {
        ("Deployment", "SecretNotFound"),
        ("Deployment", "DnsNotAllowed"),
        ("RoleBinding", "RoleNotFound"),
    }
    # Built-in objects have no mistakes.
    assert {entry["subject"].get("namespace") for entry in report["existing"]} <= {"default"}
    existing = {entry["subject"]["name"] for entry in report["existing"]}
    assert not existing & {"kubernetes", "nobody-egress"}, "a suspicion is no standing problem"
