"""Jobs on a real Kubernetes cluster: their output, their end, and what is left of them."""

from __future__ import annotations

import json
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.fake_server import JobServer, job_server
from tests.support.jobs.real_server import RealJobServer
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.images import Image
from tests.support.orchestrator.kubernetes import Kubernetes, kubernetes_on
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.node import NodeProcess
    from tests.support.nodes.containerd import Containerd

pytestmark = pytest.mark.slow
WITHOUT_SHELL = "localhost/without-shell:1"
READY = "echo ready; while :; do sleep 0.01; done"


@pytest.fixture(scope="module")
def cluster(containerd: Containerd) -> Iterator[Kubernetes]:
    with kubernetes_on(containerd) as running:
        yield running


@pytest.fixture
def server(cluster: Kubernetes) -> Iterator[JobServer]:
    with cluster.containerd.network.entered(), job_server() as running:
        yield running


@pytest.fixture
def executor(server: JobServer, cluster: Kubernetes, tmp_path: Path) -> Iterator[ExecutorProcess]:
    process = ExecutorProcess(tmp_path / "executor", server.address)
    start(process, cluster)
    yield process
    process.close()


def start(executor: ExecutorProcess, cluster: Kubernetes) -> None:
    """Start an executor in the cluster's network."""
    with cluster.containerd.network.entered():
        executor.start("--runtime", "kubernetes", "--kubeconfig", str(cluster.kubeconfig))


@pytest.mark.usefixtures("executor")
def test_output_exit_code_and_removal(server: JobServer, cluster: Kubernetes) -> None:
    run = server.submit(
        *("sh", "-c", "echo a $KEY '$(KEY) $$' $0; sleep 1; printf end; exit 3", "$(KEY)"),
        image_name=IMAGE,
        environment={"KEY": "hunter2"},
        secret_names=("KEY",),
    )
    wait_until(lambda: cluster.items("pods"), "there is a pod")
    assert b"hunter2" not in cluster.get("/api/v1/namespaces/default/pods")
    server.wait(run)
    warning, _, log = run.log.partition(b"\n")
    assert b"$(KEY) is not replaced" in warning
    assert (run.state, run.exit_code, log) == ("FAILED", 3, b"a *** $(KEY) $$ ***\nend")
    for kind in ("jobs", "pods", "secrets"):
        wait_until(lambda kind=kind: not cluster.items(kind), f"the {kind} are removed")


@pytest.mark.usefixtures("executor")
def test_a_secret_file_is_a_volume(server: JobServer, cluster: Kubernetes) -> None:
    script = 'echo "$KEY"; wc -c <"$KEY"; env | grep -c hunter; ls "${KEY%/*}"'
    variables = {"KEY": "hunter2\n", "OTHER": "x"}
    run = server.submit(
        "sh", "-c", script, image_name=IMAGE, environment=variables, secret_files=("KEY",)
    )
    assert server.wait(run).log.split() == [b"/run/decube-secrets/KEY", b"8", b"0", b"KEY"]
    wait_until(lambda: not cluster.items("secrets"), "the Secret is removed")


@pytest.mark.usefixtures("executor")
def test_missing_images_timeouts_and_cancellation(server: JobServer) -> None:
    missing = server.submit("true", image_name="127.0.0.1:1/none:1")
    script = f"trap 'echo cleaned; exit 5' TERM; {READY}"
    cancelled = server.submit("sh", "-c", script, image_name=IMAGE)
    timed_out = server.submit("sh", "-c", script, image_name=IMAGE, timeout_seconds=5)
    wait_until(lambda: cancelled.log == b"ready\n", "the job runs")
    server.cancel(cancelled)
    server.wait(cancelled)
    assert (cancelled.state, cancelled.exit_code) == ("CANCELLED", 5)
    assert cancelled.log == b"ready\ncleaned\n"
    assert server.wait(timed_out).state == "TIMED_OUT"
    assert server.wait(missing).state == "FAILED"
    assert "cannot start 127.0.0.1:1/none:1: ImagePullBackOff" in missing.reason


def test_a_job_continues_without_its_executor_until_the_lease_ends(
    server: JobServer, cluster: Kubernetes, executor: ExecutorProcess
) -> None:
    server.lease_s = 12
    run = server.submit("sh", "-c", READY, image_name=IMAGE)
    wait_until(lambda: run.log == b"ready\n", "the job runs")
    executor.kill()
    start(executor, cluster)
    wait_until(lambda: len(server.registrations) > 1, "it is back")
    assert [resumed.run for resumed in server.registrations[-1].resumed] == [run.id]
    executor.kill()
    wait_until(lambda: not cluster.items("pods"), "the pod is removed")


def test_outputs_are_the_termination_message(
    node: NodeProcess, cluster: Kubernetes, tmp_path: Path
) -> None:
    executor = ExecutorProcess(tmp_path / "executor", node.rest_address)
    with cluster.containerd.network.entered(), closing(executor):
        node.ensure_started()
        server = RealJobServer(node)
        executor.start("--runtime", "kubernetes", "--kubeconfig", str(cluster.kubeconfig))
        small, large = (
            server.submit("sh", "-c", f"{script} >$DECUBE_OUTPUTS", image_name=IMAGE, outputs=["A"])
            for script in ("echo A=1", "yes A=1 | head -n 2000")
        )
        with_files = server.submit("true", image_name=IMAGE, results=["app"])
        server.wait(small)
        assert server.client.call("GET", f"/api/v1/runs/{small.id}")["run"]["outputs"] == {"A": "1"}
        assert server.wait(large).reason.endswith("must be below 4096 bytes")
        assert with_files.reason.startswith("no matching executor supports files")


def test_the_pod_shows_no_secret_in_the_outputs(
    node: NodeProcess, cluster: Kubernetes, tmp_path: Path
) -> None:
    """They were masked only after the pod's status had shown them."""
    cluster.containerd.add(Image(files={"bin/sh": b""}), WITHOUT_SHELL)
    executor = ExecutorProcess(tmp_path / "executor", node.rest_address)
    with cluster.containerd.network.entered(), closing(executor):
        node.ensure_started()
        server = RealJobServer(node)
        executor.start("--runtime", "kubernetes", "--kubeconfig", str(cluster.kubeconfig))
        since = json.loads(cluster.get("/api/v1/pods"))["metadata"]["resourceVersion"]
        run, without_shell = (
            server.submit(
                *("sh", "-c", 'echo "A=a $KEY b$DECUBE_MASKED" >$DECUBE_OUTPUTS'),
                image_name=image,
                outputs=["A"],
                environment={"KEY": "hunter2"},
                secret_names=("KEY",),
            )
            for image in (IMAGE, WITHOUT_SHELL)
        )
        assert (server.wait(run).state, run.reason) == ("SUCCEEDED", "")
        outputs = server.client.call("GET", f"/api/v1/runs/{run.id}")["run"]["outputs"]
        assert outputs == {"A": "a *** b"}
        changes = cluster.get(f"/api/v1/pods?watch=1&timeoutSeconds=2&resourceVersion={since}")
        assert b"A=a [masked " in changes
        assert b"hunter2" not in changes
        assert b'"decube.io/log-secret":"decube-' in changes
        assert "needs /bin/sh and sleep" in server.wait(without_shell).reason


@pytest.mark.usefixtures("executor")
def test_the_pod_of_a_team_has_no_token_of_the_shared_account(
    server: JobServer, cluster: Kubernetes
) -> None:
    script = f"grep CapBnd /proc/self/status; {READY}"
    run = server.submit("sh", "-c", script, image_name=IMAGE, job="shop/a")
    wait_until(lambda: run.log.endswith(b"ready\n"), "the job runs")
    net_raw = 1 << 13
    assert not int(run.log.split()[-2], 16) & net_raw
    assert b'"automountServiceAccountToken":false' in cluster.get("/api/v1/pods")
    server.cancel(run)
    server.wait(run)
