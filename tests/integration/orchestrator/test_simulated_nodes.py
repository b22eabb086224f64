"""Workloads on simulated nodes, with a real kubectl."""

from __future__ import annotations

import json
import os
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in
from tests.support.waiting import wait_until
from tools.servers import DECUBE

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import InnerCli


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as opened:
        opened.ensure_started()
        with opened.simulated_nodes(3):
            yield opened


def test_nodes_are_ready(server: Orchestrator) -> None:
    lines = server.kubectl("get", "nodes", "--no-headers").splitlines()
    assert [line.split()[:2] for line in lines] == [[f"simulated-{n}", "Ready"] for n in range(3)]


def test_a_deployment_rolls_out_and_back(server: Orchestrator) -> None:
    server.kubectl("create", "deployment", "web", "--image=web:1", "--replicas=5")
    server.kubectl("rollout", "status", "deployment/web", "--timeout=50s")
    server.kubectl("set", "image", "deployment/web", "web=web:2")
    server.kubectl("rollout", "status", "deployment/web", "--timeout=50s")
    server.kubectl("rollout", "undo", "deployment/web")
    server.kubectl("rollout", "status", "deployment/web", "--timeout=50s")
    found = json.loads(server.kubectl("get", "pods", "-l", "app=web", "-o", "json"))["items"]
    running = [pod for pod in found if not pod["metadata"].get("deletionTimestamp")]
    assert {pod["spec"]["containers"][0]["image"] for pod in running} == {"web:1"}
    assert len({pod["status"]["podIP"] for pod in running}) == 5
    server.kubectl("delete", "deployment", "web")
    server.kubectl("wait", "--for=delete", "pod", "-l", "app=web", "--timeout=50s")


def test_a_log_with_secrets_is_only_for_their_readers(server: Orchestrator) -> None:
    """A viewer read the unmasked log of a job on the runtime `kubernetes`."""
    on_node = '--overrides={"spec":{"nodeName":"simulated-0"}}'
    server.kubectl("run", "run", "--image=run", "--labels=decube.io/log-secret=run", on_node)
    viewer, editor = (logged_in(server, role, "default") for role in ("view", "edit"))
    arguments = ("logs", "run", "-n", "default")
    assert 'cannot get resource "secrets"' in viewer(*arguments).stderr
    assert "simulated node" in editor(*arguments).stderr
    server.kubectl("delete", "pod", "run")


def test_a_job_finishes(server: Orchestrator) -> None:
    server.kubectl("create", "job", "sum", "--image=sum")
    server.kubectl("wait", "--for=condition=complete", "job/sum", "--timeout=50s")


def test_an_annotation_lets_a_pod_fail(server: Orchestrator) -> None:
    outcome = "--annotations=simulation.decube.io/outcome=fail"
    server.kubectl("run", "broken", "--image=broken", "--restart=Never", outcome)
    server.kubectl("wait", "--for=jsonpath={.status.phase}=Failed", "pod/broken", "--timeout=50s")


def test_a_node_rejects_a_pod_whose_port_is_taken(server: Orchestrator) -> None:
    """Both pods ran, while a StatefulSet replaces one that a real node has rejected."""
    ports = [{"containerPort": 80, "hostPort": 8080}]
    container = {"name": "a", "image": "a", "ports": ports}
    spec = {"nodeName": "simulated-0", "containers": [container]}
    for name, phase in (("first", "Running"), ("second", "Failed")):
        item = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
        server.kubectl("create", "-f", "-", given=json.dumps(item))
        expected = f"--for=jsonpath={{.status.phase}}={phase}"
        server.kubectl("wait", expected, f"pod/{name}", "--timeout=50s")
    assert "NodePorts" in server.kubectl("get", "pod", "second")
    server.kubectl("delete", "pod", "first", "second")


@pytest.mark.slow
def test_a_resize_waits_for_room(server: Orchestrator) -> None:
    def spec(cpu: str) -> dict[str, object]:
        container = {"name": "a", "image": "a", "resources": {"requests": {"cpu": cpu}}}
        return {"nodeName": "simulated-1", "containers": [container]}

    for name in ("grows", "leaves"):
        item = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec("1")}
        server.kubectl("create", "-f", "-", given=json.dumps(item))
        server.kubectl("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=50s")
    cpus = server.kubectl("get", "node", "simulated-1", "-o=jsonpath={.status.allocatable.cpu}")
    server.kubectl(
        "patch", "pod", "grows", "--subresource=resize", "-p", json.dumps({"spec": spec(cpus)})
    )
    server.kubectl("wait", "--for=condition=PodResizePending", "pod/grows", "--timeout=50s")
    server.kubectl("delete", "pod", "leaves")
    resized = f"--for=jsonpath={{.status.containerStatuses[0].resources.requests.cpu}}={cpus}"
    server.kubectl("wait", resized, "pod/grows", "--timeout=50s")
    server.kubectl("delete", "pod", "grows")


def test_a_stateful_set_gets_volumes(server: Orchestrator) -> None:
    """Claims waited forever, because nothing made volumes: most charts of databases hung."""
    container = {"name": "a", "image": "a", "volumeMounts": [{"name": "data", "mountPath": "/a"}]}
    claim_spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    spec = {
        "replicas": 2,
        "selector": {"matchLabels": {"app": "db"}},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [container]}},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim_spec}],
    }
    item = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}}
    server.kubectl("apply", "-f", "-", given=json.dumps({**item, "spec": spec}))
    server.kubectl("rollout", "status", "statefulset/db", "--timeout=50s")
    server.kubectl("delete", "statefulset/db", "pvc/data-db-0", "pvc/data-db-1", "--timeout=50s")
    server.kubectl("wait", "--for=delete", "pv", "--all", "--timeout=50s")


def test_logs_of_simulated_pods_are_rejected_with_the_reason(
    server: Orchestrator, cli: InnerCli
) -> None:
    """The message named an agent, which people who simulate nodes have never heard of."""
    server.kubectl("run", "silent", "--image=a")
    server.kubectl("wait", "--for=condition=ready", "pod/silent", "--timeout=50s")
    rejected = server.kubectl("logs", "silent", is_ok=False)
    assert "log is not available: pod silent is on the simulated node" in rejected
    assert "needs a real node" in cli("logs", "silent").stderr


def test_a_running_pod_can_be_examined(server: Orchestrator) -> None:
    """`kubectl debug` was rejected, because a pod could not get another container."""
    server.kubectl("run", "quiet", "--image=a")
    server.kubectl("wait", "--for=condition=ready", "pod/quiet", "--timeout=50s")
    server.kubectl("debug", "quiet", "--image=tools", "--container=look", "--profile=general")
    running = "jsonpath={.status.ephemeralContainerStatuses[0].state.running}"
    server.kubectl("wait", f"--for={running}", "pod/quiet", "--timeout=50s")
    removal = '[{"op": "remove", "path": "/spec/ephemeralContainers"}]'
    patch = ("patch", "pod", "quiet", "--type=json", "--patch", removal)
    rejected = server.kubectl(*patch, "--subresource=ephemeralcontainers", is_ok=False)
    assert 'existing ephemeral containers "look" may not be removed' in rejected
    assert "pod updates may not change" in server.kubectl(*patch, is_ok=False)


def test_pods_leave_a_drained_node(server: Orchestrator) -> None:
    server.kubectl("create", "deployment", "moved", "--image=a", "--replicas=6")
    server.kubectl("rollout", "status", "deployment/moved", "--timeout=50s")
    server.kubectl("drain", "simulated-1", "--force", "--timeout=50s")
    server.kubectl("rollout", "status", "deployment/moved", "--timeout=50s")
    nodes = "jsonpath={.items[*].spec.nodeName}"
    wait_until(
        lambda: (
            set(server.kubectl("get", "pods", "-l", "app=moved", "-o", nodes).split())
            == {"simulated-0", "simulated-2"}
        ),
        "the other nodes have the pods",
    )
    server.kubectl("uncordon", "simulated-1")


def test_nodes_continue_with_a_server_that_was_killed(server: Orchestrator) -> None:
    server.kill()
    server.start()
    server.wait_until_ready()
    server.kubectl("create", "deployment", "later", "--image=a", "--replicas=2")
    server.kubectl("rollout", "status", "deployment/later", "--timeout=50s")


def test_warnings_are_not_part_of_the_output(tmp_path: Path) -> None:
    """They were. When the pipe was full, the nodes hung, and ignored SIGTERM."""
    log = tmp_path / "nodes.log"
    with Orchestrator(tmp_path) as server, log.open("w") as errors:
        server.ensure_started()
        with subprocess.Popen(
            [DECUBE, "simulate", "nodes", "--count=1"],
            env={**os.environ, "DECUBE_ADDRESS": server.rest_address},
            stdout=subprocess.PIPE,
            stderr=errors,
            text=True,
        ) as nodes:
            assert nodes.stdout is not None
            assert "1 nodes are ready" in nodes.stdout.readline()
            server.kill()
            wait_until(lambda: "is interrupted" in log.read_text(), "the nodes miss the server")
            nodes.terminate()
            assert nodes.stdout.read() == ""
