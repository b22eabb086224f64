"""Objects that release a9347073 stored keep their effect, or are named with a remedy."""

from __future__ import annotations

import json
import shutil
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import pytest
from tests.compatibility.test_cluster_data import RELEASED, unpack
from tests.compatibility.write_cluster_data import server_in
from tests.support.cli import Cli
from tests.support.node import QuickEtcd
from tests.support.old_release import extract_old_program
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import wait_until

from decube.client.rest import RestClient
from decube.client.routes import SNAPSHOTS
from decube.kit.net.unix_sockets import OWNER_SOCKET
from decube.orchestrator.migrations.origin import read_record

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.requires("kubectl")

TEMPLATE = """
    metadata: {labels: {app: %s}, finalizers: [plain]}
    spec:
      restartPolicy: %s
      containers: [{name: main, image: nginx}]
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: zone, labelSelector: {}, matchLabelKeys: [a], mismatchLabelKeys: [a]}
""".replace("\n", "\n    ")
BUDGET = """
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: %s}
spec: {selector: {matchLabels: {app: web}}%s}
"""
CRON_JOB = """
apiVersion: batch/v1
kind: CronJob
metadata: {name: %s}
spec:
  schedule: "%s"
  jobTemplate:
    spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: nginx}]}}}
"""
OBJECTS = f"""
{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: kept}},
 provisioner: decube.io/local, reclaimPolicy: Retain, volumeBindingMode: WaitForFirstConsumer}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: data, annotations: {{volume.kubernetes.io/selected-node: node-1}}}}
spec:
  storageClassName: kept
  accessModes: [ReadWriteOnce]
  resources: {{requests: {{storage: 1Gi}}}}
---
{CRON_JOB % ("odd-mondays", "0 0 */2 * 1")}
---
{CRON_JOB % ("mondays", "0 0 * * 1")}
---
{BUDGET % ("unbounded", "")}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: web}}
spec:
  selector: {{matchLabels: {{app: web}}}}
  template: {TEMPLATE % ("web", "Always")}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{name: nodes}}
roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:node"}}
subjects: [{{kind: User, name: eve}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{name: scraper}}
rules: [{{verbs: [get], apiGroups: [""], resources: [nodes/proxy]}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{name: collector}}
aggregationRule: {{clusterRoleSelectors: [{{}}]}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {{name: jail}}
spec: {{type: Limited, limited: {{nominalConcurrencyShares: 0, limitResponse: {{type: Reject}}}}}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {{name: jail}}
spec:
  priorityLevelConfiguration: {{name: jail}}
  rules:
  - subjects: [{{kind: User, user: {{name: eve}}}}]
    nonResourceRules: [{{verbs: ["*"], nonResourceURLs: ["*"]}}]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {{name: v1.gone.example.com}}
spec:
  {{group: gone.example.com, version: v1, groupPriorityMinimum: 100, versionPriority: 100,
   insecureSkipTLSVerify: true, service: {{namespace: default, name: gone}}}}
"""
ON_THE_MACHINE = "the owner upgrades a server on its machine"
PROBLEMS = {
    ("CronJob", "odd-mondays"): "DebianCronRules",
    ("Deployment", "web"): "OutdatedTemplate",
    ("ClusterRoleBinding", "nodes"): "ReviewAfterUpgrade",
    ("ClusterRole", "scraper"): "ReviewAfterUpgrade",
    ("ClusterRole", "collector"): "ReviewAfterUpgrade",
    ("FlowSchema", "jail"): "InactiveSinceUpgrade",
    ("APIService", "v1.gone.example.com"): "InactiveSinceUpgrade",
}


def decube(server: Orchestrator, *arguments: str) -> str:
    home = str(server.directory / "home")
    environment = {"DECUBE_ADDRESS": server.rest_address, "HOME": home, "XDG_CONFIG_HOME": home}
    done = Cli(environment, reason=ON_THE_MACHINE)(*arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout


def get(server: Orchestrator, *arguments: str) -> Any:  # noqa: ANN401 - JSON
    return json.loads(server.kubectl("get", *arguments, "-o", "json"))


def problems(server: Orchestrator) -> dict[tuple[str, str], str]:
    listed = RestClient(f"unix:{server.directory / 'data' / OWNER_SOCKET}", 30).call(
        "GET", "/api/v1/problems"
    )
    return {
        (problem["kind"], problem["name"]): problem["reason"]
        for problem in listed["problems"]
        if problem["reason"] in PROBLEMS.values()
    }


def reclaim_policy(server: Orchestrator) -> str:
    return server.kubectl("get", "pv", "-o", "jsonpath={..spec.persistentVolumeReclaimPolicy}")


def is_in_jail(server: Orchestrator) -> bool:
    uid = get(server, "flowschema/jail")["metadata"]["uid"]
    log = server.kubectl("--as=eve", "-v=8", "get", "--raw=/nothing", is_ok=False)
    return uid in log


@contextmanager
def server_on_etcd(directory: Path) -> Iterator[Orchestrator]:
    """Yield a server that is not started yet. The old release cannot use today's engine."""
    with QuickEtcd(directory) as etcd:
        etcd.ensure_started()
        store = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": etcd.etcd_address}
        with Orchestrator(directory, **store) as server:
            yield server


@pytest.fixture(scope="module")
def old_server(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, str]:
    """Return the files that the old release wrote, and what a dry run against it printed."""
    directory = tmp_path_factory.mktemp("written")
    with server_on_etcd(directory) as server:
        server.command[0] = str(extract_old_program(tmp_path_factory.mktemp("a9347073")))
        server.ensure_started()
        server.kubectl("apply", "-f", "-", given=OBJECTS)
        wait_until(lambda: reclaim_policy(server) == "Delete", "the volume")
        wait_until(lambda: get(server, "pods")["items"], "the pod")
        RestClient(server.rest_address, 30).call("POST", SNAPSHOTS, body={"name": "old"})
        plan = decube(server, "upgrade", "--dry-run", "--kubeconfig", str(server.kubeconfig))
        server.stop()
    return directory, plan


@pytest.fixture
def server(old_server: tuple[Path, str], tmp_path: Path) -> Iterator[Orchestrator]:
    shutil.copytree(old_server[0], tmp_path, dirs_exist_ok=True)
    with server_on_etcd(tmp_path) as upgraded:
        yield upgraded


def test_a_dry_run_against_the_old_server_names_each_object(old_server: tuple[Path, str]) -> None:
    plan = old_server[1]
    for kind, name in (*PROBLEMS, ("PodDisruptionBudget", "unbounded")):
        assert f"{kind.lower()}/{name} " in plan
    assert "gets the reclaim policy Retain of its class kept" in plan
    assert "`kubectl annotate flowschema/jail upgrade.decube.io/inactive-`" in plan
    assert "cronjob/mondays" not in plan
    assert plan.endswith(": 10\n")  # with the ReplicaSet


def test_users_cannot_forge_marks_or_the_record(server: Orchestrator) -> None:
    server.ensure_started()
    mark = {"upgrade.decube.io/old-template": "forged"}
    metadata = {"name": "forged", "annotations": mark, "finalizers": ["plain"]}
    spec = {"restartPolicy": "Never", "containers": [{"name": "main", "image": "nginx"}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    rejection = server.kubectl("create", "-f", "-", given=json.dumps(pod), is_ok=False)
    assert "only an upgrade sets" in rejection
    assert "neither a standard finalizer name" in rejection

    job = {"apiVersion": "batch/v1", "kind": "Job", "spec": {"template": pod}}
    job["metadata"] = {"name": "forged", "annotations": mark}
    server.kubectl("create", "--validate=false", "-f", "-", given=json.dumps(job))
    wait_until(lambda: "neither a standard" in server.kubectl("get", "events"), "FailedCreate")

    patch = json.dumps({"metadata": {"annotations": {"upgrade.decube.io/inactive": "forged"}}})
    server.kubectl("patch", "flowschema/catch-all", "--subresource=status", "-p", patch)
    assert "forged" not in server.kubectl("get", "flowschema/catch-all", "-o", "yaml")

    record = read_record(get(server, "namespace/kube-system"))
    for change in ("decube.io/migrations-", "decube.io/migrations={}"):
        server.kubectl("annotate", "--overwrite", "namespace/kube-system", change)
        assert read_record(get(server, "namespace/kube-system")) == record

    # The mark covers the faults that the workload had, and a manifest does not end a review.
    finalizers = {"spec": {"template": {"metadata": {"finalizers": ["another"]}}}}
    server.kubectl("patch", "deployment/web", "-p", json.dumps(finalizers), is_ok=False)
    wait_until(lambda: get(server, "clusterrole/collector").get("rules"), "the aggregation")
    server.kubectl("patch", "clusterrole/collector", "-p", '{"rules": []}')
    assert problems(server) == PROBLEMS


def test_old_objects_keep_their_effect_until_users_change_them(server: Orchestrator) -> None:
    server.ensure_started()
    assert reclaim_policy(server) == "Retain"
    assert problems(server) == PROBLEMS
    assert decube(server, "upgrade", "--dry-run").endswith(": none\n")
    doctor = Cli({"HOME": str(server.directory)}, reason=ON_THE_MACHINE)(
        "doctor", "cluster/workloads", f"--data-dir={server.directory / 'data'}"
    )
    assert "clusterrolebinding/nodes upgrade.decube.io/review-" in doctor.stdout

    server.kubectl("scale", "deployment/web", "--replicas=3")
    wait_until(lambda: len(get(server, "pods")["items"]) == 3, "pods from the old template")
    assert len(get(server, "replicasets")["items"]) == 1
    wait_until(lambda: "OutdatedTemplate" in server.kubectl("get", "events"), "the warning")
    server.kubectl("label", "pods", "--all", "still=writable")
    server.kubectl("rollout", "restart", "deployment/web")
    wait_until(lambda: len(get(server, "pods")["items"]) > 3, "a pod of the next revision")

    assert "gone.example.com" not in server.kubectl("get", "--raw=/apis")
    assert not is_in_jail(server)
    server.kubectl("label", "flowschema/jail", "apiservice/v1.gone.example.com", "seen=yes")
    wait_until(lambda: is_in_jail(server), "the FlowSchema is active")
    wait_until(lambda: "ServiceNotFound" in server.kubectl("get", "apiservices"), "the check")

    server.kubectl("replace", "-f", "-", given=CRON_JOB % ("odd-mondays", "0 0 */2 * 1"))
    assert "debian-cron" in server.kubectl("get", "cronjob/odd-mondays", "-o", "yaml")
    server.kubectl("apply", "-f", "-", given=CRON_JOB % ("odd-mondays", "0 1 */2 * 1"))
    server.kubectl("annotate", "clusterrolebinding/nodes", "upgrade.decube.io/review-")

    server.kubectl("replace", "-f", "-", given=BUDGET % ("unbounded", ""))
    assert get(server, "pdb/unbounded")["spec"]["minAvailable"] == 0
    server.kubectl("apply", "-f", "-", given=BUDGET % ("unbounded", ", maxUnavailable: 1"))
    assert "minAvailable" not in get(server, "pdb/unbounded")["spec"]

    server.kubectl("create", "-f", "-", given=BUDGET % ("new", ""))
    server.stop()
    server.ensure_started()
    assert "minAvailable" not in get(server, "pdb/new")["spec"]
    assert {name for _, name in problems(server)} == {"web", "scraper", "collector"}


def test_an_old_snapshot_is_migrated_after_a_restore_in_place(
    old_server: tuple[Path, str], tmp_path: Path
) -> None:
    shutil.copytree(old_server[0] / "data", tmp_path / "data")
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        decube(server, "snapshots", "restore", "old", "--yes")
        wait_until(lambda: reclaim_policy(server) == "Retain", "the migration")
        # The server keeps its own roles and bindings.
        expected = {key: reason for key, reason in PROBLEMS.items() if "Role" not in key[0]}
        wait_until(lambda: problems(server) == expected, "the marks")


def test_the_data_of_039e062e_is_recognized_and_gets_no_marks(tmp_path: Path) -> None:
    unpack(tmp_path, "log", RELEASED.with_name("039e062e"))
    with server_in(tmp_path, "log") as server:
        server.ensure_started()
        first_start = get(server, "flowschema/catch-all")["metadata"]["creationTimestamp"]
        record = read_record(get(server, "namespace/kube-system"))
        assert record is not None
        assert (record.is_direct, record.new_rules_since) == (False, first_start)
        kinds = "flowschemas,apiservices,clusterroles,clusterrolebindings,rolebindings,deployments"
        assert "upgrade.decube.io" not in server.kubectl("get", kinds, "-A", "-o", "json")
