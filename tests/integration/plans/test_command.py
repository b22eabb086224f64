"""`decube plan` and `--plan` with a real server, for an administrator and for a team."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.plan_clusters import manifest
from tests.support.tools import require
from tests.support.users import logged_in

from decube.kube.charts.records import encode_record

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import InnerCli

SAFE, HARM, UNKNOWN, DENIED, INVALID, NOT_FOUND = 40, 41, 42, 11, 2, 3
ROUTE = "/decube/v1/change-plans"
MANIFEST = "{apiVersion: v1, kind: Secret, metadata: {name: key}, stringData: {password: %s}}"


def deployment(name: str, replicas: int, cpu: str, **spec: str) -> str:
    container = {"name": "a", "image": "a:1", "resources": {"requests": {"cpu": cpu}}}
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], **spec}}
    selector = {"matchLabels": {"app": name}}
    obj = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}}
    return json.dumps(
        obj | {"spec": {"replicas": replicas, "selector": selector, "template": template}}
    )


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("server")) as running:
        running.ensure_started()
        with running.simulated_nodes(2):
            for words in (
                "namespace shop",
                "priorityclass high --value=1000",
                "rolebinding ann --clusterrole=edit --user=ann -n shop",
            ):
                running.kubectl("create", *words.split())
            running.kubectl("apply", "-f", "-", given=deployment("payroll", 2, "1"))
            running.kubectl("rollout", "status", "deployment/payroll")
            yield running


@pytest.fixture
def cli(server: Orchestrator) -> InnerCli:
    return logged_in(server, "edit", "default", "shop")


@pytest.fixture
def admin(server: Orchestrator) -> InnerCli:
    """Return an administrator: no smaller built-in role may list or drain nodes."""
    return logged_in(server, "cluster-admin")


def post(server: Orchestrator, user: str, body: object, *, is_ok: bool = True) -> str:
    arguments = ("create", f"--as={user}", "--raw", ROUTE, "-f", "-")
    return server.kubectl(*arguments, given=json.dumps(body), is_ok=is_ok)


def test_the_exit_code_tells_the_verdict_and_nothing_changes(
    server: Orchestrator, cli: InnerCli, admin: InnerCli
) -> None:
    same = cli("plan", "-f", "-", typed=deployment("payroll", 2, "1"))
    assert (same.returncode, same.stdout.splitlines()[-1:]) == (0, ["No change."]), same
    safe = admin("plan", "--scale", "deploy/payroll=3", "--add-machines", "1", "-o", "json")
    assert (safe.returncode, json.loads(safe.stdout)["verdict"]) == (SAFE, "safe")
    harm = admin("plan", "--drain", "simulated-0", "--lose", "simulated-1", "-o", "markdown")
    assert harm.returncode == HARM, harm
    assert "\n- deployment/payroll " in harm.stdout
    assert "2/2" in server.kubectl("get", "deployment/payroll")
    assert "SchedulingDisabled" not in server.kubectl("get", "nodes")


def test_apply_asks_first_and_a_new_secret_value_is_a_change(
    server: Orchestrator, cli: InnerCli
) -> None:
    asked = cli("apply", "--plan", "-f", "-", typed=MANIFEST % "one")
    assert "secret/key" in asked.stderr
    assert "--yes is required" in asked.stderr
    assert "key" not in server.kubectl("get", "secrets")
    server.kubectl("apply", "-f", "-", given=MANIFEST % "one")
    assert cli("plan", "-f", "-", typed=MANIFEST % "one").returncode == 0
    assert cli("plan", "-f", "-", typed=MANIFEST % "two").returncode == SAFE
    assert cli("delete", "secret/key", "--plan", "--yes").stdout == "secret/key deleted\n"


def test_a_team_learns_nothing_about_others(server: Orchestrator) -> None:
    cpu = server.kubectl("get", "node/simulated-0", "-o", "jsonpath={.status.allocatable.cpu}")
    big: dict[str, Any] = json.loads(deployment("big", 2, cpu, priorityClassName="high"))
    big["metadata"]["namespace"] = "shop"
    body = {"changes": [{"type": "apply", "manifest": big}]}
    whole = post(server, "", body)
    assert "payroll" in whole
    assert json.loads(whole)["verdict"] == "harm"

    own = post(server, "ann", body)
    assert '"big"' in own
    assert "payroll" not in own
    assert "simulated-" not in own
    assert (json.loads(own)["verdict"], json.loads(own)["capacity"]) == ("safe", [])


@pytest.mark.parametrize(
    ("body", "error"),
    [
        ({"survive": 1}, "Forbidden"),
        ({"changes": [{"type": "drain", "node": "simulated-0"}]}, "Forbidden"),
        ({"changes": [{"type": "scale", "resource": "deployments", "name": "a", "replicas": 0}]},
         "Forbidden"),
        ({"changes": [{"type": "apply", "manifest": {"kind": "Pod"}}]}, "a manifest needs"),
        ({"user": {"name": "admin"}}, "unknown field `user`"),
        ({}, "has no changes"),
    ],
)  # fmt: skip
def test_a_request_is_rejected_before_it_starts_a_sandbox(
    server: Orchestrator, body: object, error: str
) -> None:
    assert error in post(server, "ann", body, is_ok=False)


def test_a_compose_file_is_planned_without_a_build(server: Orchestrator, tmp_path: Path) -> None:
    path = str(require("decube-compose").parent)
    cli = logged_in(server, "cluster-admin").with_variables(PATH=path)  # for a new namespace
    (tmp_path / "Dockerfile").write_text("FROM scratch\n")
    (tmp_path / "compose.yaml").write_text("name: blog\nservices:\n  app: {build: .}\n")
    done = cli("plan", "-f", str(tmp_path))
    assert done.returncode == SAFE, done
    assert "deployment/app" in done.stdout
    assert "does not see changes of the image" in done.stderr
    assert "blog" not in server.kubectl("get", "namespaces")


@pytest.mark.slow
def test_the_role_deploy_plans_a_project_with_secrets(server: Orchestrator, tmp_path: Path) -> None:
    """It was denied, and a new `expose` was harm although the name leads to all ports."""
    server.kubectl("create", "namespace", "wiki")
    cli = logged_in(server, "deploy", "wiki").with_variables(
        PATH=str(require("decube-compose").parent)
    )
    file, options = tmp_path / "compose.yaml", ("-f", str(tmp_path / "compose.yaml"), "-n", "wiki")
    project = "name: wiki\nservices:\n  db: {image: db, environment: {PASSWORD: '${KEY}'}%s}\n"
    (tmp_path / ".env").write_text("KEY=Xq7Lm2Vb9Zr4\n")
    file.write_text(project % "")
    cli.succeed("deploy", *options)
    file.write_text(project % ", expose: [5432]")
    done = cli("plan", *options)
    assert done.returncode == SAFE, done.stdout + done.stderr
    assert cli("plan", "-f", "-", "-n", "wiki", typed=MANIFEST % "a").returncode == DENIED


def test_what_is_not_examined_is_harm_for_a_client_with_three_verdicts(
    server: Orchestrator, cli: InnerCli
) -> None:
    """A client of 0.7.0 could not decode the verdict `unknown`."""
    server.kubectl("create", "service", "clusterip", "routed", "--tcp=80")
    changed = manifest("v1", "Service", "routed")
    changed["metadata"]["annotations"] = {"example.com/auth": "basic"}
    assert cli("plan", "-f", "-", typed=json.dumps(changed)).returncode == UNKNOWN
    report = json.loads(post(server, "", {"changes": [{"type": "apply", "manifest": changed}]}))
    harmful = [entry["reason"] for entry in report["entries"] if entry["severity"] == "harm"]
    assert (report["verdict"], harmful) == ("harm", ["RoutingNotExamined"])


def test_a_release_of_helm_is_also_found_in_a_config_map(
    server: Orchestrator, cli: InnerCli
) -> None:
    """It counted as a first installation, so the plan lacked what the chart had dropped."""
    dropped = json.dumps(manifest("v1", "ConfigMap", "dropped"))
    data = {"release": encode_record({"info": {}, "manifest": dropped}, "configmap")}
    record = manifest("v1", "ConfigMap", "sh.helm.release.v1.mapped.v1", data=data)
    labels = {"owner": "helm", "name": "mapped", "status": "deployed", "version": "1"}
    record["metadata"]["labels"] = labels
    for given in (dropped, json.dumps(record)):
        server.kubectl("apply", "-f", "-", given=given)
    added = json.dumps(manifest("v1", "ConfigMap", "added"))
    done = cli("plan", "-f", "-", "--helm-release", "mapped", "-o", "json", typed=added)
    found = {(e["subject"]["name"], e["reason"]) for e in json.loads(done.stdout)["entries"]}
    assert {("added", "Created"), ("dropped", "Deleted")} <= found


def test_problems_are_diagnosed_with_the_permissions_of_the_user(server: Orchestrator) -> None:
    """The reason of a problem was that of its root cause, also if the user may not read that."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = manifest("v1", "PersistentVolumeClaim", "a", spec=spec | {"storageClassName": "gold"})
    claim["metadata"]["namespace"] = "shop"
    body = {"changes": [{"type": "apply", "manifest": claim}]}
    assert "StorageClassNotFound" in post(server, "", body)
    own = post(server, "ann", body)
    assert "StorageClassNotFound" not in own
    assert "WebhooksNotCalled" in own


def test_a_masked_certificate_is_no_problem_and_hides_none(cli: InnerCli) -> None:
    """Each Ingress with a certificate was said to wait for it, instead of its real problem."""
    backend = {"service": {"name": "absent", "port": {"number": 80}}}
    spec = {"defaultBackend": backend, "tls": [{"hosts": ["a.example.com"], "secretName": "tls"}]}
    ingress = manifest("networking.k8s.io/v1", "Ingress", "web", spec=spec)
    ingress["metadata"]["annotations"] = {"decube.io/certificate": "cluster-ca"}
    shown = cli("plan", "-f", "-", typed=json.dumps(ingress)).stdout
    assert "waits for a certificate" not in shown
    assert "service/absent does not exist" in shown
    assert "is assumed to get its certificate" in shown


def test_the_options_of_a_command_apply_to_its_plan(
    server: Orchestrator, cli: InnerCli, admin: InnerCli
) -> None:
    """A drain asked before it rejected its options, and an ignored object counted as harm."""
    pinned = '--overrides={"spec":{"nodeName":"simulated-0"}}'
    server.kubectl("run", "alone", "--image=a", pinned)
    assert "it needs --force" in admin("drain", "simulated-0", "--plan").stderr
    assert "Harm to pod/alone" in admin("drain", "simulated-0", "--plan", "--force").stderr
    assert "does not work with --undo" in admin("drain", "simulated-0", "--plan", "--undo").stderr
    assert "No change" in cli("delete", "pod/absent", "--plan", "--ignore-not-found").stderr
    assert "SchedulingDisabled" not in server.kubectl("get", "nodes")


@pytest.mark.parametrize(
    ("words", "code", "error"),
    [
        ("plan --drain absent", NOT_FOUND, 'nodes "absent" not found'),
        ("plan --lose absent", NOT_FOUND, "decube get nodes"),
        ("plan --add-machines 1 --like absent", NOT_FOUND, 'nodes "absent" not found'),
        ("plan --scale deploy/absent=1 -n shop", NOT_FOUND, "decube get deployments -n shop"),
        ("delete pvc/absent --plan", NOT_FOUND, '"absent" not found'),
        ("plan --add-machines 1 --memory 8GB", INVALID, "like 32Gi"),
        ("plan --add-machines 1 --memory 32", INVALID, "like 32Gi"),
        ("plan --add-machines 1 --cpu=-1", INVALID, "like 8"),
    ],
)
def test_a_wrong_argument_is_an_error_and_no_verdict(
    cli: InnerCli, admin: InnerCli, words: str, code: int, error: str
) -> None:
    """A misspelt name or size was reported as harm."""
    is_about_nodes = words.split()[1] in ("--drain", "--lose", "--add-machines")
    done = (admin if is_about_nodes else cli)(*words.split())
    assert (done.returncode, done.stdout) == (code, ""), done
    assert error in done.stderr


def test_a_rejected_manifest_is_shown_although_its_scaling_finds_nothing(cli: InnerCli) -> None:
    done = cli("plan", "-f", "-", "--scale", "deploy/new=2", typed=deployment("new", -1, "1"))
    assert done.returncode == HARM, done
    assert "spec.replicas" in done.stdout


def test_each_mistake_is_one_warning_and_the_last_line_counts_them(cli: InnerCli) -> None:
    """Both were printed twice, and the last line only said that the change was safe."""
    spec = {"maxUnavailable": 0, "selector": {"matchLabels": {"app": "payroll"}}}
    budget = manifest("policy/v1", "PodDisruptionBudget", "keep", spec=spec)
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "absent"}
    spec = {"scaleTargetRef": target, "maxReplicas": 2}
    scaler = manifest("autoscaling/v2", "HorizontalPodAutoscaler", "web", spec=spec)
    typed = f"{json.dumps(budget)}\n---\n{json.dumps(scaler)}"
    done = cli("plan", "-f", "-", "--fail-on-warnings", typed=typed)
    shown = done.stdout
    assert done.returncode == UNKNOWN
    assert (shown.count("allows no "), shown.count("cannot scale")) == (1, 1), shown
    assert "deployment/absent does not exist" in shown
    assert shown.endswith("A safe change for what you may read, with 2 warnings.\n")


def test_a_plan_names_the_bounds_of_an_autoscaler_that_undoes_a_scaling(cli: InnerCli) -> None:
    """Nothing explained why fewer pods started than the scaling asked for."""
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "payroll"}
    spec = {"scaleTargetRef": target, "maxReplicas": 3}
    scaler = json.dumps(manifest("autoscaling/v2", "HorizontalPodAutoscaler", "web", spec=spec))
    shown = cli("plan", "-f", "-", "--scale", "deploy/payroll=5", typed=scaler).stdout
    assert "keeps the replicas between 1 and 3" in shown
