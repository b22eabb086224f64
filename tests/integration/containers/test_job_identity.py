"""kubectl acts as the ServiceAccount of a job in a container, and in a pod of any cluster."""

from __future__ import annotations

from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from tests.support.jobs.executor_process import ExecutorProcess
from tests.support.jobs.runbooks import ACCOUNT, Shop
from tests.support.network.shell import shell
from tests.support.nodes.agent import cluster_of_one
from tests.support.nodes.containerd import private_containerd
from tests.support.nodes.images import Image
from tests.support.orchestrator.kubernetes import kubernetes_on
from tests.support.orchestrator.server import Orchestrator
from tests.support.tools import require

pytestmark = pytest.mark.slow
HOST = "10.99.8.1"
IMAGE = "localhost/kubectl:1"
SCRIPT = """
    kubectl auth whoami -o jsonpath={..username}; echo
    kubectl create configmap made -o jsonpath={..namespace}; echo
    grep '"token"' "$KUBECONFIG" | tr -d ' '
"""


def image_with_kubectl() -> Image:
    files = {"bin/kubectl": require("kubectl").read_bytes()}
    # It needs no library, but names the loader.
    files |= {str(path)[1:]: path.read_bytes() for path in Path("/").glob("lib*/ld-linux*")}
    return Image(settings={"User": "1234"}, files=files)


@pytest.mark.parametrize("runtime", ["container", "kubernetes"])
def test_kubectl_works_as_any_user_of_an_image(tmp_path: Path, runtime: str) -> None:
    with private_containerd() as containerd, ExitStack() as stack:
        containerd.add(image_with_kubectl(), IMAGE)
        options = ("--containerd", str(containerd.socket))
        if runtime == "kubernetes":
            options = (
                "--kubeconfig",
                str(stack.enter_context(kubernetes_on(containerd)).kubeconfig),
            )
        stack.enter_context(containerd.network.entered())
        shell(f"ip address add {HOST}/32 dev lo")
        node = stack.enter_context(Orchestrator(tmp_path, HOST, DECUBE_JOBS_INSECURE="true"))
        node.ensure_started()
        shop, executor = Shop(node), ExecutorProcess(tmp_path / "executor", node.rest_address)
        stack.callback(executor.close)
        executor.start(
            *shop.executor_options(executor, isolates=True), "--runtime", runtime, *options
        )
        shop.sam.publish("inside", SCRIPT, image_name=IMAGE)
        assert shop.rita.output("inside").splitlines() == [ACCOUNT, "shop", '"token":"***"']


def test_kubectl_works_in_a_pod_of_the_same_cluster(tmp_path: Path) -> None:
    with cluster_of_one(tmp_path) as cluster:
        cluster.agents[0].containerd.add(image_with_kubectl(), IMAGE)
        shop = Shop(cluster)
        with closing(ExecutorProcess(tmp_path / "executor", cluster.rest_address)) as executor:
            options = ("--runtime", "kubernetes", "--kubeconfig", str(cluster.kubeconfig))
            executor.start(*shop.executor_options(executor, isolates=True), *options)
            shop.sam.publish("inside", SCRIPT, image_name=IMAGE, timeout_seconds=60)
            assert shop.rita.output("inside").splitlines() == [ACCOUNT, "shop", '"token":"***"']
