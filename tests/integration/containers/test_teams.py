"""The lines of the guide on teams that need real containers."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.agent import Cluster, cluster_of_one
from tests.support.nodes.containerd import IMAGE
from tests.support.orchestrator.teams import Teams, pod_spec
from tests.support.waiting import wait_until

from decube.cri.cgroup_stats import CgroupReader
from decube.cri.cgroups import PodCgroup
from decube.kube import kinds

if TYPE_CHECKING:
    from collections.abc import Iterator

CAP_NET_RAW = 1 << 13


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Return a cluster with the pod `web` in `default`, and the pod `own` of the team `shop`."""
    with cluster_of_one(tmp_path_factory.mktemp("cluster")) as running:
        running.run_pod("web", "sh", "-c", "mkdir /www; echo hi >/www/a; httpd -f -p 80 -h /www")
        team = Teams(running).add("shop")
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
        assert team.create(kinds.PERSISTENT_VOLUME_CLAIMS, "data", spec=claim).is_ok
        mounts = [{"name": "data", "mountPath": "/data"}]
        assert team.create_pod(
            "own",
            {"image": IMAGE, "imagePullPolicy": "Never", "volumeMounts": mounts},
            volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        ).is_ok
        running.wait_for_ready_pods("web")
        wait_until(lambda: team.get(kinds.PODS, "own")["status"]["phase"] == "Running", "it runs")
        yield running


def run(cluster: Cluster, script: str, pod: str = "own", namespace: str = "shop") -> str:
    return cluster.kubectl("exec", "-n", namespace, pod, "--", "sh", "-c", script).strip()


def test_raw_sockets(cluster: Cluster) -> None:
    """It cannot forge packets."""
    script = "grep CapBnd /proc/1/status | cut -f2"
    assert int(run(cluster, script, "web", "default"), 16) & CAP_NET_RAW
    assert not int(run(cluster, script), 16) & CAP_NET_RAW


def test_the_network(cluster: Cluster) -> None:
    """It can connect to pods outside of teams: until they have a NetworkPolicy."""
    address = cluster.pod("web")["status"]["podIP"]
    script = f'printf "GET /a HTTP/1.0\\r\\n\\r\\n" | nc -w 1 {address} 80 | tail -1'
    assert run(cluster, script) == "hi"
    policy = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: closed}}"
    cluster.kubectl("apply", "-f", "-", given=policy)
    wait_until(lambda: not run(cluster, script), "the policy has an effect")


@pytest.mark.slow
def test_the_network_of_a_team(cluster: Cluster) -> None:
    """It cannot connect to the pods of other teams."""
    run(cluster, "echo own >/data/page; httpd -p 8080 -h /data")
    address = cluster.kubectl("get", "pod/own", "-n", "shop", "-o", "jsonpath={.status.podIP}")
    script = f'printf "GET /page HTTP/1.0\\r\\n\\r\\n" | nc -w 1 {address} 8080 | tail -1'
    start_pod(cluster, "colleague", "sleep 1000")
    wait_until(lambda: run(cluster, script, "colleague") == "own", "the team's pods connect")
    assert not run(cluster, script, "web", "default")
    cluster.kubectl("label", "pod/web", "app.kubernetes.io/name=traefik")
    wait_until(lambda: run(cluster, script, "web", "default"), "an ingress controller connects")
    cluster.kubectl("delete", "pod/colleague", "-n", "shop", "--force")


def test_idle_cpu(cluster: Cluster) -> None:
    """It can use idle CPU."""
    cpu = run(cluster, "cd /sys/fs/cgroup; cat cpu.max 2>/dev/null || cat cpu/cpu.cfs_quota_us")
    assert cpu.split()[0] in ("max", "-1")


def start_pod(cluster: Cluster, name: str, script: str, **spec: object) -> CgroupReader:
    """Start a pod of the team with 128Mi of memory, and return its cgroup."""
    container = {
        "image": IMAGE,
        "imagePullPolicy": "Never",
        "command": ["sh", "-c", script],
        "resources": {"limits": {"memory": "128Mi"}},
    }
    manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}}
    manifest["spec"] = pod_spec(container, **spec)
    create = ("create", "-n", "shop", "-f", "-", "-o", "jsonpath={.metadata.uid}")
    uid = cluster.kubectl(*create, given=json.dumps(manifest))
    cluster.kubectl("wait", "-n", "shop", "--for=condition=Ready", f"pod/{name}")
    return next(filter(CgroupReader.exists, map(CgroupReader, PodCgroup(uid).paths())))


def count_threads(cgroup: CgroupReader) -> int:
    stats = cgroup.read_stats()
    return (stats and stats.threads) or 0


def test_processes(cluster: Cluster) -> None:
    """It cannot use up the PIDs of a node."""
    script = "(for i in $(seq 300); do sleep 600 & done); echo ended; exec sleep 600"
    cgroup = start_pod(cluster, "forks", script, terminationGracePeriodSeconds=0)
    wait_until(lambda: "ended" in cluster.kubectl("logs", "-n", "shop", "forks"), "it has forked")
    assert 200 < count_threads(cgroup) <= 256
    cluster.kubectl("delete", "-n", "shop", "pod/forks")


def test_deleted_pods(cluster: Cluster) -> None:
    """It cannot keep a deleted pod running: neither its quota nor the scheduler would count it."""
    cgroup = start_pod(cluster, "deaf", "exec sleep 600", terminationGracePeriodSeconds=600)
    cluster.kubectl("annotate", "-n", "shop", "pod/deaf", "decube.io/team-")
    assert count_threads(cgroup)
    cluster.kubectl("delete", "-n", "shop", "pod/deaf", "--force")
    wait_until(lambda: not count_threads(cgroup), "its processes are gone")


def test_local_volumes(cluster: Cluster) -> None:
    """It can write more than its claim."""
    assert run(cluster, "head -c 2000000 /dev/zero >/data/file; wc -c </data/file") == "2000000"


def test_images(cluster: Cluster) -> None:
    """It can run an image that another has pulled."""
    image_id = "jsonpath={.status.containerStatuses[0].imageID}"
    own = cluster.kubectl("get", "pod", "own", "-n", "shop", "-o", image_id)
    assert own == cluster.pod("web")["status"]["containerStatuses"][0]["imageID"]
