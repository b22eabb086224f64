"""Pods are resized in place, also across restarts of their agent."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.agent import Cluster, cluster_of_one
from tests.support.nodes.containerd import IMAGE, memory_limits_mib, pod_cgroups

from decube.cri.cgroups import is_cgroup_v2
from decube.kube.conditions import find_condition
from decube.kube.kinds import NODES, PODS

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.slow
Object = dict[str, Any]
WAIT = "trap 'exit 0' TERM; sleep 1000 & wait"
PENDING, IN_PROGRESS = "PodResizePending", "PodResizeInProgress"


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_one(tmp_path_factory.mktemp("cluster")) as running:
        yield running


@pytest.fixture
def cluster(shared: Cluster) -> Iterator[Cluster]:
    yield shared
    shared.delete_pods(*shared.objects.list(PODS))


def container(resources: Object, name: str = "main", **more: object) -> Object:
    return {
        "name": name,
        "image": IMAGE,
        "command": ["sh", "-c", WAIT],
        "resources": resources,
        **more,
    }


def limits(cpu: str, memory: str) -> Object:
    return {"limits": {"cpu": cpu, "memory": memory}, "requests": {"cpu": cpu, "memory": memory}}


def resize(cluster: Cluster, name: str, **spec: object) -> None:
    cluster.kubectl("patch", "pod", name, "--subresource=resize", "-p", json.dumps({"spec": spec}))


def wait_for_conditions(cluster: Cluster, name: str, *types: str) -> Object:
    """Wait until a ready pod's spec is observed, and it has exactly these resize conditions."""
    generation = cluster.pod(name)["metadata"]["generation"]

    def holds(status: Object) -> bool:
        true = {item["type"] for item in status.get("conditions", ()) if item["status"] == "True"}
        is_observed = status.get("observedGeneration") == generation
        return is_observed and true & {"Ready", PENDING, IN_PROGRESS} == {"Ready", *types}

    return cluster.wait_for_status(name, holds, f"{name} has the conditions {types}")


def restart_counts(status: Object) -> list[int]:
    return [item["restartCount"] for item in status["containerStatuses"]]


def restart_agent(cluster: Cluster) -> None:
    cluster.agents[0].kill()
    cluster.agents[0].start()


def test_only_a_resize_policy_restarts_a_container(cluster: Cluster) -> None:
    """It restarts although it exits with 0 and the pod's policy is `OnFailure`."""
    policy = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]

    def containers(resources: Object) -> list[Object]:
        return [container(resources, "a"), container(resources, "b", resizePolicy=policy)]

    cluster.run_pod("web", containers=containers(limits("300m", "32Mi")), restartPolicy="OnFailure")
    wait_for_conditions(cluster, "web")
    for cpu, memory_mib, restarts in ((400, 32, 0), (200, 64, 1), (100, 24, 2)):
        resources = limits(f"{cpu}m", f"{memory_mib}Mi")
        resize(cluster, "web", containers=containers(resources))
        status = wait_for_conditions(cluster, "web")
        assert restart_counts(status) == [0, restarts]
        assert [item["resources"] for item in status["containerStatuses"]] == [resources] * 2
        pod = cluster.pod("web")
        assert memory_limits_mib(pod) == (2 * memory_mib, memory_mib, memory_mib)
        quota = pod_cgroups(pod, "cpu")[0] / ("cpu.max" if is_cgroup_v2() else "cpu.cfs_quota_us")
        assert quota.read_text().split()[0] == str(2 * cpu * 100)
    cluster.wait_for_event("web", "ResizeCompleted")


def test_another_notation_is_no_resize(cluster: Cluster) -> None:
    cluster.run_pod("notation", containers=[container(limits("300m", "32Mi"))])
    wait_for_conditions(cluster, "notation")
    resources = limits("300m", "33554432")
    resize(cluster, "notation", containers=[container(resources)])
    status = cluster.wait_for_status(
        "notation", lambda status: status["containerStatuses"][0]["resources"] == resources, "seen"
    )
    assert (status["observedGeneration"], restart_counts(status)) == (1, [0])
    assert "Resize" not in cluster.kubectl(
        "get", "events", "--field-selector=involvedObject.name=notation"
    )


def test_a_memory_limit_below_the_usage_waits_across_a_restart(cluster: Cluster) -> None:
    cluster.run_pod("web", containers=[container({})], resources=limits("300m", "32Mi"))
    wait_for_conditions(cluster, "web")
    resize(cluster, "web", resources=limits("300m", "10Ki"))
    wait_for_conditions(cluster, "web", IN_PROGRESS)
    restart_agent(cluster)
    cluster.kubectl("patch", "pod", "web", "-p", '{"spec": {"activeDeadlineSeconds": 9999}}')
    status = wait_for_conditions(cluster, "web", IN_PROGRESS)
    assert (
        "(10240) below current usage"
        in find_condition(status["conditions"], IN_PROGRESS)["message"]
    )
    assert status["resources"] == limits("300m", "32Mi")
    assert memory_limits_mib(cluster.pod("web")) == (32, 32)
    resize(cluster, "web", resources=limits("300m", "16Mi"))
    assert restart_counts(wait_for_conditions(cluster, "web")) == [0]
    assert memory_limits_mib(cluster.pod("web")) == (16, 16)


def test_a_resize_is_deferred_until_it_fits(cluster: Cluster) -> None:
    """It is requested while the agent is down, which must not take it for allocated."""
    (node,) = cluster.objects.list(NODES).values()
    cpus = node["status"]["allocatable"]["cpu"]
    for name in ("web", "other"):
        cluster.run_pod(name, containers=[container(limits("300m", "32Mi"))])
        wait_for_conditions(cluster, name)
    cluster.agents[0].kill()
    resize(cluster, "web", containers=[container(limits(cpus, "64Mi"))])
    cluster.agents[0].start()
    status = wait_for_conditions(cluster, "web", PENDING)
    assert "enough resource: cpu" in find_condition(status["conditions"], PENDING)["message"]
    assert status["allocatedResources"] == {"cpu": "300m", "memory": "32Mi"}
    assert memory_limits_mib(cluster.pod("web")) == (32, 32)
    cluster.delete_pods("other")
    assert restart_counts(wait_for_conditions(cluster, "web")) == [0]
    assert memory_limits_mib(cluster.pod("web")) == (64, 64)
