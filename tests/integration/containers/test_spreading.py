"""On real nodes, images and replicas reach a machine that joins, and no request fails."""

from __future__ import annotations

import base64
import json
import os
import threading
import urllib.request
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.images import Image
from tests.support.nodes.machines import cluster_of_machines
from tests.support.nodes.private_registry import USER, private_registry
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import InnerCli
    from tests.support.nodes.agent import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
SWITCH = "172.30.0.254"
COMPOSE = """
services:
  web:
    image: IMAGE
    command: [sh, -c, 'echo hello >/tmp/index.html; exec httpd -fp 7000 -h /tmp']
    stop_grace_period: 1s
    ports: ["8088:7000"]
    deploy: {replicas: 2}
"""


@contextmanager
def requests_to(url: str) -> Iterator[list[str]]:
    """Send requests all the time, and offer their responses and errors."""
    results, stop = list[str](), threading.Event()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def send() -> None:
        while not stop.wait(0.05):
            try:
                with opener.open(url, timeout=30) as response:
                    results.append(response.read().decode().strip())
            except OSError as error:
                results.append(str(error))

    thread = threading.Thread(target=send)
    thread.start()
    try:
        yield results
    finally:
        stop.set()
        thread.join()


def developer(cluster: Cluster, directory: Path, host: str, password: str) -> InnerCli:
    """Return a member of `shop` who has logged in to a registry."""
    login = base64.b64encode(f"{USER}:{password}".encode()).decode()
    (directory / "config.json").write_text(json.dumps({"auths": {host: {"auth": login}}}))
    cluster.kubectl("create", "namespace", "shop")
    path = f"{require('decube-compose').parent}{os.pathsep}{os.environ['PATH']}"
    member = logged_in(cluster, "edit", "shop")
    return member.with_variables(PATH=path, DOCKER_CONFIG=str(directory))


def survival_of(cli: InnerCli) -> dict[str, Any]:
    return dict(json.loads(cli("apps", "status", "shop", "-o", "json").stdout)["survival"])


def pods_of(cluster: Cluster, namespace: str) -> list[dict[str, Any]]:
    return list(json.loads(cluster.kubectl("get", "pods", "-n", namespace, "-ojson"))["items"])


def test_a_private_image_and_a_replica_reach_the_nodes_that_join(tmp_path: Path) -> None:
    image = Image(files={"secret": b"of the shop"})
    with (
        cluster_of_machines(tmp_path, ("one", "two", "three")) as cluster,
        private_registry(tmp_path / "registry", "4711", address=SWITCH, image=image) as registry,
    ):
        for agent in cluster.agents:
            tls = {"tls": {"ca_file": str(registry.ca_file)}}
            agent.registries.write_text(json.dumps({"configs": {registry.host: tls}}))
        cluster.kubectl("cordon", "two", "three")
        cli = developer(cluster, tmp_path, registry.host, registry.password)
        name = f"{registry.host}/web:1"
        (file := tmp_path / "compose.yaml").write_text(COMPOSE.replace("IMAGE", name))
        done = cli("deploy", "-f", str(file), "--name", "shop", "--timeout", "4m")
        assert done.returncode == 0, done.stderr
        assert survival_of(cli)["summary"] == "does not survive the loss of one"

        url = f"http://{cluster.agents[0].machine.address}:8088/"  # type: ignore[union-attr]
        with requests_to(url) as results:
            cluster.kubectl("uncordon", "two", "three")

            def nodes() -> set[str]:
                pods = pods_of(cluster, "shop")
                return {pod["spec"].get("nodeName") for pod in pods} if len(pods) == 2 else set()

            wait_until(lambda: survival_of(cli)["outcome"] == "survives", "it has spread", 300)
            wait_until(lambda: len(nodes()) == 2, "the old pod has ended", 120)
        assert set(results) == {"hello"}

        (spare,) = {"two", "three"} - nodes()
        wait_until(lambda: name in cluster.kubectl("get", "node", spare, "-ojson"), "it is there")
        cluster.kubectl("create", "namespace", "blog")
        placement = json.dumps({"spec": {"nodeName": spare}})
        for namespace in ("blog", "shop"):
            options = (f"--image={name}", f"--overrides={placement}", "--restart=Never")
            cluster.kubectl("run", "reader", "-n", namespace, *options, "--", "cat", "/secret")
        wait_until(lambda: "ImagePull" in json.dumps(pods_of(cluster, "blog")), "it needs a login")
        cluster.kubectl("wait", "pod/reader", "-nshop", "--for=jsonpath={.status.phase}=Succeeded")
