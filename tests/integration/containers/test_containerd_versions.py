"""An agent runs pods on each version of containerd, and uses the features that the version has."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.agent import Cluster, cluster_of_one, is_ready
from tests.support.nodes.containerd import IMAGE, Containerd, release_program_directories
from tests.support.nodes.images import Image
from tests.support.tools import require
from tests.support.waiting import wait_until

from decube.cri.containerd_config import ContainerdVersion, parse_version
from decube.kube.kinds import NODES

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
DEPRECATED = '[plugins."io.containerd.grpc.v1.cri".registry.configs."a.example".auth]\nauth = ""\n'


@pytest.fixture(scope="module", params=["machine", "trixie", "sid", "release"])
def cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    class Version(Containerd):
        more_settings = DEPRECATED

    if request.param == "release":
        Version.program_directories = release_program_directories()
    elif request.param != "machine":
        Version.program_directories = (require(f"containerd of {request.param}"),)
    with cluster_of_one(tmp_path_factory.mktemp("cluster"), Version) as running:
        yield running


def node_status(cluster: Cluster) -> dict[str, Any]:
    return dict(cluster.objects.get(NODES, "one")["status"])


def version_of(cluster: Cluster) -> ContainerdVersion:
    return parse_version(node_status(cluster)["nodeInfo"]["containerRuntimeVersion"])


def shell(script: str, name: str = "main", **fields: object) -> dict[str, object]:
    return {"name": name, "image": IMAGE, "command": ["sh", "-c", script], **fields}


def output_of(cluster: Cluster, name: str) -> str:
    """Wait until a pod has succeeded, and return its log."""
    cluster.wait_for_phase(name, "Succeeded")
    return cluster.logs(name)


def test_a_node_with_deprecation_warnings_is_ready_and_runs_pods(cluster: Cluster) -> None:
    """The condition `ContainerdHasNoDeprecationWarnings` made the node NotReady."""
    if version_of(cluster) >= (1, 7):
        ctr = [require("containerd of sid") / "ctr", "-a", cluster.agents[0].containerd.socket]
        assert b"deprecation/" in subprocess.check_output([*ctr, "deprecations", "list"])
    assert is_ready(node_status(cluster))
    cluster.run_pod("web", "sleep", "1000")
    cluster.wait_for_ready_pods("web")
    answer = cluster.kubectl(
        "exec", "web", "--", "nslookup", "kubernetes.default.svc.cluster.local"
    )
    assert "10.96.0.1\n" in answer
    cluster.delete_pods("web")


def test_a_limit_of_a_pod_is_for_the_sum_of_its_containers(cluster: Cluster) -> None:
    hold = shell("exec dd if=/dev/zero of=/dev/null bs=40M")
    containers = [hold | {"name": name} for name in ("first", "second")]
    limits = {"limits": {"memory": "64Mi", "cpu": "105m"}}
    cluster.run_pod("sum", containers=containers, resources=limits, restartPolicy="Never")
    cluster.wait_for_status("sum", lambda status: "'exitCode': 137" in str(status), "one is killed")
    cluster.delete_pods("sum")


def test_strict_groups_leave_out_those_of_the_image(cluster: Cluster) -> None:
    files = {"etc/passwd": b"ann:x:7:7::/:/bin/sh\n", "etc/group": b"more:x:50:ann\n"}
    cluster.agents[0].containerd.add(Image(files=files), "localhost/groups:1")
    context = {"runAsUser": 7, "supplementalGroups": [9], "supplementalGroupsPolicy": "Strict"}
    container = shell("id -G", image="localhost/groups:1")
    cluster.run_pod("ids", containers=[container], securityContext=context, restartPolicy="Never")
    if version_of(cluster) < (2, 0):
        cluster.wait_for_event("ids", "Strict: it needs containerd 2.0")
    else:
        assert output_of(cluster, "ids") == "7 9\n"
        (status,) = cluster.pod("ids")["status"]["containerStatuses"]
        assert status["user"] == {"linux": {"uid": 7, "gid": 7, "supplementalGroups": [7, 9]}}
        assert node_status(cluster)["features"] == {"supplementalGroupsPolicy": True}
    cluster.delete_pods("ids")


def test_a_stop_signal_is_sent_or_rejected(cluster: Cluster) -> None:
    script = "trap 'exit 7' USR1; echo ready; while :; do sleep 0.1; done"
    container = shell(script, lifecycle={"stopSignal": "SIGUSR1"})
    container["livenessProbe"] = {
        "exec": {"command": ["test", "!", "-e", "/tmp/stop"]},  # noqa: S108 - in the container
        "periodSeconds": 1,
        "failureThreshold": 1,
        "terminationGracePeriodSeconds": 60,
    }
    cluster.run_pod("signal", containers=[container], os={"name": "linux"}, restartPolicy="Never")
    if version_of(cluster) < (2, 2):
        cluster.wait_for_event("signal", "does not support lifecycle.stopSignal")
    else:
        cluster.wait_for_ready_pods("signal")
        wait_until(lambda: cluster.logs("signal"), "the handler is installed")
        cluster.kubectl("exec", "signal", "--", "touch", "/tmp/stop")  # noqa: S108
        (status,) = cluster.wait_for_phase("signal", "Failed")["containerStatuses"]
        assert (status["stopSignal"], status["state"]["terminated"]["exitCode"]) == ("SIGUSR1", 7)
    cluster.delete_pods("signal")


def test_root_in_a_user_namespace_is_nobody_on_the_host(cluster: Cluster) -> None:
    mount = {"name": "data", "mountPath": "/data"}
    script = "touch /data/a; stat -c %u /data/a /etc/hosts; cat /proc/self/uid_map"
    cluster.run_pod(
        "users",
        containers=[shell(script, volumeMounts=[mount])],
        volumes=[{"name": "data", "emptyDir": {}}],
        hostUsers=False,
        restartPolicy="Never",
    )
    handlers = node_status(cluster).get("runtimeHandlers", ())
    if any(handler["features"]["userNamespaces"] for handler in handlers):
        words = output_of(cluster, "users").split()
        assert int(words.pop(3)) >= 0x7000_0000
        assert words == ["0", "0", "0", "65536"]
    else:
        cluster.wait_for_event("users", "does not support hostUsers: false")
    cluster.delete_pods("users")
