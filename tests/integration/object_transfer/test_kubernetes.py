"""A real Kubernetes cluster moves to DeCube, and back."""

from __future__ import annotations

import json
import stat
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
import yaml
from tests.support.orchestrator.crds import wait_until_established
from tests.support.orchestrator.migration_source import Clients, kubernetes_source
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in
from tests.support.waiting import wait_until
lazy from tests.support.cli import InnerCli

from decube.kube.workloads import HELD
from decube.object_transfer.items import DATA, OPERATOR, REPLICAS

if TYPE_CHECKING:
    from collections.abc import Iterator

CHART = str(Path(__file__).parents[1] / "orchestrator" / "shop")
MANIFESTS = str(Path(__file__).with_name("source.yaml"))
APPLY = "apply --server-side -f"
KINDS = "deploy,sts,svc,cm,secret,pvc,job,cronjob,backup -n shop"


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Clients]:
    with kubernetes_source(tmp_path_factory.mktemp("source")) as old:
        old.run("helm", "install", "shop", CHART, "-n", "shop", "--create-namespace", "--no-hooks")
        wait_until(lambda: old.objects("sa -n shop"), "the namespace has its ServiceAccount")
        old.kubectl(APPLY, MANIFESTS)
        backup = old.objects("backup -n shop")["Backup/shop"]
        owner = {"apiVersion": backup["apiVersion"], "kind": "Backup", "name": "shop"}
        owners = [{**owner, "uid": backup["metadata"]["uid"], "controller": True}]
        metadata = {"name": "owned", "namespace": "shop", "ownerReferences": owners}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata}
        old.kubectl("create -f -", given=json.dumps(secret))
        old.kubectl("wait -n shop job/finished --for=condition=Complete")
        old.kubectl("wait -n shop pvc/data-db-0 --for=jsonpath={.status.phase}=Bound --timeout=60s")
        yield old


@pytest.fixture
def target(tmp_path: Path) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        yield server


def subjects(notes: list[dict[str, str]]) -> set[str]:
    return {note["subject"] for note in notes}


def versions(objects: dict[str, dict[str, Any]]) -> dict[str, str]:
    return {name: obj["metadata"]["resourceVersion"] for name, obj in objects.items()}


def test_a_cluster_moves_in_is_upgraded_and_moves_out(
    source: Clients, target: Orchestrator, tmp_path: Path
) -> None:
    cli, new = logged_in(target, "cluster-admin"), Clients(target.kubeconfig)
    # This user can only get and list.
    reader = str(source.kubeconfig_of_account("default", "reader"))
    migrate = ("migrate", "kubernetes", "--from", reader, "--from-context", "old")

    plan = cli(*migrate, "--dry-run")
    assert plan.returncode == 0, plan.stdout + plan.stderr
    assert "configmap kube-system/coredns" in plan.stdout
    assert "pvc-1_shop_data-db-0 --numeric-owner -cf - .' | decube migrate volume" in plan.stdout
    assert "--yes is required" in cli(*migrate).stderr
    assert "Namespace/shop" not in new.objects("namespaces")

    done = cli(*migrate, "--yes", "-o", "json")
    assert done.returncode == 0, done.stdout + done.stderr
    held = {"statefulset shop/db", "cronjob shop/report", "job shop/running"}
    assert subjects(json.loads(done.stdout)["held"]) >= {*held, "deployment shop/shop"}
    found = new.objects(KINDS)
    check_copies(found)

    again = json.loads(cli(*migrate, "-o", "json").stdout)
    assert {entry["action"] for entry in again["objects"]} == {"unchanged"}
    # Controllers go on writing the status of the others.
    quiet = "svc,cm,secret,cronjob,backup -n shop"
    assert versions(new.objects(quiet)).items() <= versions(found).items()

    waiting = cli("migrate", "start", "workloads")
    assert waiting.returncode == 1
    assert "the files of data-db-0 have not been copied" in waiting.stdout
    assert cli("migrate", "start", "workloads", "--empty-volumes").returncode == 0
    assert cli("migrate", "start", "cronjobs").stdout == "cronjob shop/report started\n"
    assert new.objects("sts -n shop")["StatefulSet/db"]["spec"]["replicas"] == 1

    # Each of these changes a field, which conflicts unless its manager is the old one.
    new.kubectl("delete validatingwebhookconfiguration guard")
    changes = ("--set=replicas=3", "--set=greeting=moved", "--no-hooks")
    assert "REVISION: 2" in new.run("helm", "upgrade", "shop", CHART, "-n", "shop", *changes)
    changed = Path(MANIFESTS).read_text().replace("replicas: 1", "replicas: 2")
    changed = changed.replace("suspend: false", "suspend: true")
    for name in ("db", "report"):
        item = next(part for part in manifests_in(changed) if part["metadata"]["name"] == name)
        new.kubectl(APPLY, "-", given=json.dumps(item))

    check_later_changes(cli, migrate, source, new)
    check_export(cli, source, tmp_path / "export")


def manifests_in(text: str) -> list[dict[str, Any]]:
    items: list[dict[str, Any]] = yaml.safe_load(text)["items"]
    return items


def check_copies(found: dict[str, dict[str, Any]]) -> None:
    (owner,) = found["Secret/owned"]["metadata"]["ownerReferences"]
    assert owner["uid"] == found["Backup/shop"]["metadata"]["uid"]
    assert found["Service/db"]["spec"]["clusterIP"] == "None"
    assert found["Service/front"]["spec"]["ports"][0]["nodePort"] == 30080
    assert found["StatefulSet/db"]["spec"]["replicas"] == 0
    assert found["Deployment/shop"]["spec"]["replicas"] == 0
    assert "volumeName" not in found["PersistentVolumeClaim/data-db-0"]["spec"]
    assert found["CronJob/report"]["spec"]["suspend"]
    assert found["Job/running"]["spec"]["suspend"]
    assert not found["Job/finished"]["spec"]["suspend"]
    assert found["Job/finished"]["status"]["conditions"][-1]["type"] == "Complete"


def check_later_changes(
    cli: InnerCli, migrate: tuple[str, ...], old: Clients, new: Clients
) -> None:
    """Check that a change of the source arrives, unless the user has changed the copy too."""
    old.kubectl("label -n shop service/front configmap/shop later=yes")
    done = cli(*migrate, "--yes", "-o", "json")
    assert done.returncode == 1
    assert subjects(json.loads(done.stdout)["conflicts"]) == {"configmap shop/shop"}
    assert set(new.objects("svc,cm -n shop -l later")) == {"Service/front"}
    assert new.objects("cm -n shop")["ConfigMap/shop"]["data"] == {"greeting": "moved"}


def check_export(cli: InnerCli, kubernetes: Clients, directory: Path) -> None:
    done = cli("export", str(directory))
    assert done.returncode == 0, done.stderr
    files = {file.name: file for file in directory.rglob("*.yaml")}
    assert stat.S_IMODE(files["secret_shop.yaml"].stat().st_mode) == 0o600
    text = cli("export").stdout
    assert text == cli("export").stdout
    assert text.count("\nkind: ") == len(files)
    for word in ("decube", "uid:", "resourceVersion", "managedFields", "\nstatus:"):
        assert word not in text
    assert "kind: Secret" not in cli("export", "--no-secrets").stdout
    # In another namespace and with another node port, the source stands for a new cluster.
    moved = text.replace("namespace: shop", "namespace: back").replace("30080", "30081")
    kubernetes.kubectl("delete validatingwebhookconfiguration guard")
    kubernetes.kubectl("create namespace back")
    wait_until(lambda: kubernetes.objects("sa -n back"), "the namespace has its ServiceAccount")
    kubernetes.kubectl("apply -f -", given=moved)
    assert kubernetes.objects("deploy -n back")["Deployment/shop"]["spec"]["replicas"] == 3


def test_what_cannot_be_read_is_named(source: Clients, target: Orchestrator) -> None:
    cli = logged_in(target, "cluster-admin")
    source.kubectl("create serviceaccount viewer -n shop")
    source.kubectl(
        "create rolebinding viewer -n shop --clusterrole=view --serviceaccount=shop:viewer"
    )
    spec = {"group": "broken.example.com", "version": "v1", "insecureSkipTLSVerify": True}
    spec |= {"groupPriorityMinimum": 1, "versionPriority": 1}
    broken = {
        "apiVersion": "apiregistration.k8s.io/v1",
        "kind": "APIService",
        "metadata": {"name": "v1.broken.example.com"},
        "spec": {**spec, "service": {"namespace": "shop", "name": "missing"}},
    }
    source.kubectl("create -f -", given=json.dumps(broken))
    viewer = str(source.kubeconfig_of_account("shop", "viewer"))
    migrate = ("migrate", "kubernetes", "--from", viewer, "--from-context=old", "-o=json")

    def unread() -> set[str]:
        return subjects(json.loads(cli(*migrate, "-n=shop", "--dry-run").stdout)["unread"])

    wait_until(lambda: "broken.example.com/v1" in unread(), "discovery has the broken API")
    # The target's user is the administrator of one namespace.
    new = Clients(target.kubeconfig)
    new.kubectl("create namespace shop")
    done = logged_in(target, "admin", "shop")(*migrate, "-n=shop", "--yes")
    source.kubectl("delete apiservice v1.broken.example.com")
    assert done.returncode == 1
    result = json.loads(done.stdout)
    assert {"secrets", "persistentvolumes"} <= subjects(result["unread"])
    assert not result["failed"]
    assert "namespace shop" in subjects(result["warnings"]), "its label cannot be written"
    assert "Deployment/shop" in new.objects("deploy -n shop")

    same = cli(*migrate, "-n=shop", "--kubeconfig", other_address(source.kubeconfig))
    assert same.returncode == 2
    assert "are the same cluster" in same.stderr


def test_an_owner_that_waits_for_its_conversion_webhook_keeps_its_dependents(
    source: Clients, target: Orchestrator
) -> None:
    """Its dependents were left out, so that its operator would have made new ones."""
    version = {"served": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "things", "kind": "Thing"},
        "versions": [{**version, "name": name, "storage": name == "v1"} for name in ("v1", "v2")],
    }
    crd = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    source.kubectl("create namespace things")
    create(source, {**crd, "metadata": {"name": "things.example.com"}, "spec": spec})
    wait_until_established(source.kubectl, "things.example.com")
    thing = {"apiVersion": "example.com/v2", "kind": "Thing"}
    metadata = {"name": "one", "namespace": "things", "labels": {"a": "b"}}
    uid = create(source, {**thing, "metadata": metadata})
    owned = {**metadata, "ownerReferences": [{**thing, "name": "one", "uid": uid}]}
    create(source, {"apiVersion": "v1", "kind": "ConfigMap", "metadata": owned})
    service = {"service": {"namespace": "things", "name": "missing"}}
    webhook = {"conversionReviewVersions": ["v1"], "clientConfig": service}
    patch = {"spec": {"conversion": {"strategy": "Webhook", "webhook": webhook}}}
    source.kubectl("patch crd things.example.com --type=merge -p", json.dumps(patch))

    cli, new = logged_in(target, "cluster-admin"), Clients(target.kubeconfig)
    migrate = ("migrate", "kubernetes", "--from", str(source.kubeconfig), "-n=things", "--yes")
    assert "field managers need its conversion webhook" in cli(*migrate).stdout
    assert new.objects("cm -n things")["ConfigMap/one"]["metadata"]["ownerReferences"]

    # As good as a webhook that has started.
    working = json.dumps({"spec": {"conversion": {"strategy": "None", "webhook": None}}})
    for cluster in (source, new):
        cluster.kubectl("patch crd things.example.com --type=merge -p", working)
    wait_until(lambda: "Failed" not in cli(*migrate).stdout, "the field managers are copied")
    (entry,) = new.objects("things -n things")["Thing/one"]["metadata"]["managedFields"]
    assert entry["manager"] == "kubectl-create"


def test_the_administrator_of_a_namespace_moves_it_with_exit_code_0(
    source: Clients, target: Orchestrator
) -> None:
    """Unreadable cluster-scoped resources and the namespace's labels made it 1."""
    new = Clients(target.kubeconfig)
    for cluster in (source, new):
        cluster.kubectl("create namespace team")
    source.kubectl("create serviceaccount lead -n team")
    source.kubectl("create rolebinding lead -n team --clusterrole=admin --serviceaccount=team:lead")
    lead = str(source.kubeconfig_of_account("team", "lead", current="old"))
    cli = logged_in(target, "admin", "team")
    source.kubectl("label namespace team of=source")
    new.kubectl("label namespace team of=target")
    source.kubectl("create configmap settings -n team")
    source.kubectl("create job once -n team --image=busybox")
    migrate = ("migrate", "kubernetes", "--from", lead, "-n=team")

    done = cli(*migrate, "--yes")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "persistentvolumes" in done.stdout, "what was not read is still named"
    assert "ConfigMap/settings" in new.objects("cm -n team")
    done = cli("export", "-n=team")
    assert done.returncode == 0, done.stderr

    source.kubectl("delete job once -n team")
    assert "`start jobs` runs it again" in cli(*migrate, "--dry-run").stdout


def test_an_operator_waits_for_the_claims_of_other_namespaces(target: Orchestrator) -> None:
    """It was started if its claims were in a namespace without a held workload."""
    cli, new = logged_in(target, "cluster-admin"), Clients(target.kubeconfig)
    new.kubectl("create namespace data")
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    metadata = {"name": "db-1", "namespace": "data", "annotations": {DATA: "pending"}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
    create(new, {**claim, "metadata": metadata, "spec": spec})
    new.kubectl("create deployment operator --image=operator --replicas=0")
    new.kubectl(f"annotate deployment operator {OPERATOR}=true {REPLICAS}=1")
    new.kubectl(f"label deployment operator {HELD}=workloads")

    assert "stays held: it is an operator" in cli("migrate", "start", "workloads").stdout
    new.kubectl(f"annotate -n data pvc db-1 --overwrite {DATA}=copied")
    assert "operator started" in cli("migrate", "start", "workloads").stdout


def test_a_port_stays_with_its_load_balancer(target: Orchestrator, tmp_path: Path) -> None:
    """It went to the first by name, because the copies were equally old."""
    (directory := tmp_path / "source").mkdir()
    with Orchestrator(directory) as source:
        source.ensure_started()
        for name, ingress in (("shop", [{"ip": "192.0.2.1"}]), ("old-test", [])):
            source.kubectl("create", "service", "loadbalancer", name, "--tcp=443")
            status = json.dumps({"status": {"loadBalancer": {"ingress": ingress}}})
            source.kubectl("patch", "service", name, "--subresource=status", "-p", status)
        cli = logged_in(target, "cluster-admin")
        done = cli("migrate", "kubernetes", "--from", str(source.kubeconfig), "--yes")
    assert "service default/shop keeps 443/TCP" in done.stdout, done.stdout + done.stderr
    found = Clients(target.kubeconfig).objects("svc")
    holder, other = (found[f"Service/{name}"]["metadata"] for name in ("shop", "old-test"))
    assert holder["creationTimestamp"] < other["creationTimestamp"]


def create(cluster: Clients, obj: dict[str, Any]) -> str:
    return cluster.kubectl("create -o jsonpath={.metadata.uid} -f -", given=json.dumps(obj))


def other_address(kubeconfig: Path) -> str:
    file = kubeconfig.with_name("by-name")
    file.write_text(kubeconfig.read_text().replace("127.0.0.1", "localhost"))
    return str(file)
