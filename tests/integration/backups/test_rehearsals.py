"""`verify --restore` starts real pods on restored files, cut off, and leaves nothing behind."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.agent import Cluster, cluster_of_one
from tests.support.nodes.containerd import IMAGE
from tests.support.orchestrator.backups import Backups, restic_on_path
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]  # Pods must stay ready for ten seconds.
SERVE = "grep -q sound /data/file || { echo the file is unsound; exit 3; }; exec httpd -f -p 8080"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("cluster")
    with restic_on_path(directory), cluster_of_one(directory) as running:
        yield running


def storage(cluster: Cluster) -> Path:
    return cluster.agents[0].directory / "data" / "storage"


def deploy(cluster: Cluster, namespace: str) -> Path:
    """Start a server that needs a file, with a Service and a CronJob. Return the file."""
    script = f"[ -e /data/file ] || echo sound > /data/file; {SERVE}"
    container = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script]}
    pod = {
        "containers": [container | {"volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        "terminationGracePeriodSeconds": 0,
    }
    labels = {"app": "db"}
    once = {"template": {"spec": {"containers": [container], "restartPolicy": "Never"}}}
    specs: dict[str, dict[str, Any]] = {
        "v1 PersistentVolumeClaim data": {
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}},
        },
        "v1 Service db": {"selector": labels, "ports": [{"port": 8080}]},
        "apps/v1 Deployment db": {
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod},
        },
        "batch/v1 CronJob charge": {"schedule": "@yearly", "jobTemplate": {"spec": once}},
    }
    cluster.kubectl("create", "namespace", namespace)
    for name, spec in specs.items():
        version, kind, own = name.split()
        metadata = {"name": own, "namespace": namespace}
        item = {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}
        (file := cluster.directory / "item.json").write_text(json.dumps(item))
        cluster.kubectl("create", "-f", str(file))
    cluster.kubectl("-n", namespace, "rollout", "status", "deployment/db")
    volume = cluster.kubectl("-n", namespace, "get", "pvc/data", "-o=jsonpath={.spec.volumeName}")
    wait_until((saved := storage(cluster) / volume / "file").exists, "the file")
    return saved


def scratch_copies(cluster: Cluster) -> list[str]:
    names = cluster.kubectl("get", "namespaces", "-o=jsonpath={.items[*].metadata.name}").split()
    return [name for name in names if name.startswith("decube-verify-")]


def wait_for_copy(cluster: Cluster) -> str:
    wait_until(lambda: scratch_copies(cluster), "the copy", 60)
    (name,) = scratch_copies(cluster)
    wait_until(lambda: "db" in cluster.kubectl("-n", name, "get", "pods"), "its pod", 60)
    return name


def leftovers(cluster: Cluster) -> tuple[list[str], str, set[Path]]:
    files = set(storage(cluster).rglob("file"))
    return scratch_copies(cluster), cluster.kubectl("get", "pv", "-o=name"), files


def test_the_pods_of_a_copy_reach_only_each_other(cluster: Cluster) -> None:
    deploy(cluster, "shop")
    original = cluster.kubectl("-n", "shop", "get", "svc/db", "-o=jsonpath={.spec.clusterIP}")
    api = cluster.kubectl("get", "svc/kubernetes", "-o=jsonpath={.spec.clusterIP}")
    backups, before = Backups(cluster, "shop"), leftovers(cluster)
    # This pod keeps the copy waiting until the test has looked at it.
    probe = {"exec": {"command": ["test", "-e", "/tmp/seen"]}, "periodSeconds": 1}  # noqa: S108
    spec = {"containers": [{"name": "client", "image": IMAGE, "readinessProbe": probe}]}
    overrides = f"--overrides={json.dumps({'spec': spec})}"
    cluster.kubectl("-n", "shop", "run", "client", f"--image={IMAGE}", overrides)
    backups.run("create")
    started = backups.run("verify", "--restore", "--no-wait")["id"]
    copy = wait_for_copy(cluster)
    cluster.kubectl("-n", copy, "rollout", "status", "deployment/db")

    def run(namespace: str, script: str) -> str:
        cluster.kubectl(
            "-n", namespace, "wait", "pod/client", "--for=jsonpath={.status.phase}=Running"
        )
        return cluster.kubectl("-n", namespace, "exec", "client", "--", "sh", "-c", script)

    def reaches(namespace: str, address: str, port: int = 8080) -> bool:
        return "yes" in run(namespace, f"if nc -w 2 {address} {port} -e true; then echo yes; fi")

    own = cluster.kubectl("-n", copy, "get", "svc/db", "-o=jsonpath={.spec.clusterIP}")
    gateway = run(copy, "ip route").split()[2]
    wait_until(lambda: reaches(copy, own), "its own Service", 30)
    assert own in run(copy, f"nslookup db.{copy}.svc.cluster.local")
    assert f"{own}\tdb.shop\t" in run(copy, "cat /etc/hosts")
    for address, port in ((original, 8080), (gateway, 10250)):
        assert (reaches("shop", address, port), reaches(copy, address, port)) == (True, False)
    assert not reaches(copy, api, 443)
    assert not reaches("shop", own)
    assert not cluster.kubectl("-n", copy, "get", "cronjobs,jobs", "-o=name")

    run(copy, "touch /tmp/seen")
    wait_until(lambda: backups.run("show", started)["finished_at"], "the end", 120)
    result = backups.run("show", started)
    assert (result["phase"], result["started"]) == ("Succeeded", 2), result
    assert leftovers(cluster) == before


def test_a_copy_is_removed_after_a_failure_a_cancel_and_a_restart(cluster: Cluster) -> None:
    deploy(cluster, "broken").write_text("garbage")
    backups, before = Backups(cluster, "broken"), leftovers(cluster)
    backups.run("create")
    errors = backups.run("verify", "--restore", "--ready-timeout=15s", is_ok=False)["errors"]
    assert "deployment/db" in errors[0]
    assert "has exited with 3: the file is unsound" in errors[1]
    assert leftovers(cluster) == before

    started = backups.run("verify", "--restore", "--no-wait")["id"]
    first = wait_for_copy(cluster)
    cluster.kill()
    cluster.ensure_started()
    wait_until(lambda: first not in scratch_copies(cluster), "the end of the first copy", 90)
    wait_for_copy(cluster)
    backups.text("delete", started, "--yes")
    wait_until(lambda: leftovers(cluster) == before, "the end of the second copy", 90)
