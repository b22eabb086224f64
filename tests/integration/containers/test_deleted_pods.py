"""The last lines of real pods can be read after the pods are gone."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.agent import cluster_of_one
from tests.support.nodes.containerd import IMAGE
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.cli import InnerCli
    from tests.support.nodes.agent import Cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_one(tmp_path_factory.mktemp("deleted")) as running:
        yield running


@pytest.fixture
def cli(cluster: Cluster) -> InnerCli:
    return logged_in(cluster, "view", "default")


def deploy(cluster: Cluster, name: str, script: str, **more: object) -> None:
    container = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script]}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 1, **more}
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": spec}
    cluster.objects.apply(
        {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": name},
            "spec": {"selector": {"matchLabels": labels}, "template": template},
        }
    )


def test_the_crash_of_a_replaced_pod_is_found_by_its_workload(
    cluster: Cluster, cli: InnerCli
) -> None:
    deploy(cluster, "web", "seq 2000; printf 'no d\\377tabase\\n'; exit 3", hostNetwork=True)
    wait_until(
        lambda: '"exitCode": 3' in cli("get", "pods", "-o", "json").stdout, "the pod has crashed"
    )
    deploy(cluster, "web", "echo repaired; sleep 1000", hostNetwork=True)
    wait_until(lambda: "main exited with 3" in cli("logs", "--deleted").stdout, "it is kept")

    lines = cli("logs", "deploy/web", "--deleted").stdout.splitlines()
    assert (len(lines), lines[-2:]) == (500, ["2000", "no d\ufffdtabase"])
    live = cli("logs", "deploy/web")
    assert (live.stdout, "--deleted shows its last lines" in live.stderr) == ("repaired\n", True)
    advice = cli("why", "deploy/web").stdout.splitlines()[-1].split("`")[1]
    assert cli(*advice.split()[1:]).stdout.splitlines() == lines
    (name,) = cli("logs", "--deleted", "-o", "name").stdout.split()
    assert cli("logs", name, "--tail", "2").stdout.splitlines() == lines[-2:]
    assert cli("logs", name, "--since-time", "2100-01-01T00:00:00Z").stdout == ""
    assert cli("logs", "-l", "app=web", "--deleted", "--prefix").stdout.count(f"[pod/{name}/") == 10
    assert "these had output: main" in cli("logs", name, "-c", "other").stderr
    assert "no log of a deleted pod" in cli("logs", "deploy/other", "--deleted").stderr


@pytest.mark.slow  # The agent checks limits every ten seconds.
def test_an_evicted_pod_has_its_last_lines(cluster: Cluster, cli: InnerCli) -> None:
    script = "echo filling; head -c 3000000 /dev/zero > /scratch/file; sleep 1000"
    mounts = [{"name": "scratch", "mountPath": "/scratch"}]
    container = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script]}
    volumes = [{"name": "scratch", "emptyDir": {"sizeLimit": "1Mi"}}]
    cluster.run_pod("greedy", containers=[container | {"volumeMounts": mounts}], volumes=volumes)
    wait_until(lambda: "(Evicted: " in cli("logs", "greedy").stderr, "it is evicted", 90)
    assert cli("logs", "greedy").stdout == "filling\n"


@pytest.mark.slow  # A sample takes a minute.
def test_the_usage_of_a_real_workload_is_recorded(cluster: Cluster, cli: InnerCli) -> None:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    metadata = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}}
    cluster.objects.apply({**metadata, "spec": claim})
    script = "head -c 3000000 /dev/zero > /layer; cat /layer /layer > /data/file; yes > /dev/null"
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", script],
        "resources": {"limits": {"cpu": "50m", "memory": "64Mi"}},
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    deploy(cluster, "busy", "", containers=[container], volumes=volumes)

    def latest(target: str) -> dict[str, float]:
        user = logged_in(cluster, "cluster-admin") if target.startswith("node/") else cli
        history = json.loads(user("top", "history", target, "--last", "1m", "-o", "json").stdout)
        return {name: values[-1] or 0 for name, values in history["series"].items()}

    wait_until(lambda: latest("deploy/busy")["volumes"], "a sample has the volume", 200)
    used, node = latest("deploy/busy"), latest("node/one")
    assert (used["cpu_limit"], used["pods"], round(used["memory_limit"] / 2**20)) == (0.05, 1, 64)
    assert (round(used["disk"] / 1e6), round(used["volumes"] / 1e6)) == (3, 6)
    assert 0 < used["cpu"] < 0.06
    assert 0 < used["memory"] < node["memory"] < node["memory_limit"]
    assert 0 < node["disk"] < node["disk_limit"]
