"""The names and networks of Compose files on real nodes."""

from __future__ import annotations

import os
import re
import urllib.request
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.machines import cluster_of_machines
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path
    from subprocess import CompletedProcess

    from tests.support.nodes.agent import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
COMMON = f"""
x-common: &common
  image: "{IMAGE}"
  stop_grace_period: 1s
  command: [sh, -c, 'echo "$$VERSION" >/tmp/index.html; exec httpd -fp 7000 -h /tmp']
  environment: {{VERSION: one}}
  healthcheck: {{test: "nc 127.0.0.1 7000 </dev/null", interval: 1s}}
"""
FILES = {
    "shop": """
services:
  the_cache:
    <<: *common
    environment: {VERSION: VERSION_OF_CACHE}
    networks: [back]
    deploy: {placement: {constraints: [node.hostname==two]}}
  api:
    <<: *common
    networks: [back, front, bus]
    deploy: {placement: {constraints: [node.hostname==one]}}
  proxy:
    <<: *common
    networks: [front]
    ports: ["8088:7000"]
    extra_hosts: ["host.docker.internal:host-gateway"]
  private: {<<: *common, networks: [front]}
networks: {front: {}, back: {internal: true}, bus: {name: bus}}
""",
    "blog": """
services:
  web: {<<: *common, networks: [bus]}
networks: {bus: {external: true}}
""",
}
FETCH = r'printf "GET / HTTP/1.0\r\n\r\n" | nc -w 3 {} {} | tail -n 1'


class Applications:
    """`shop` and `blog`, and a developer of both."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster, self._directory = cluster, directory
        for name in FILES:
            cluster.kubectl("create", "namespace", name)
        path = f"{require('decube-compose').parent}{os.pathsep}{os.environ['PATH']}"
        self.cli = logged_in(cluster, "edit", *FILES).with_variables(PATH=path)

    def deploy(self, name: str, version: str = "one") -> None:
        file = self._directory / name / "compose.yaml"
        file.parent.mkdir(exist_ok=True)
        file.write_text(COMMON + FILES[name].replace("VERSION_OF_CACHE", version))
        done = self.cli("deploy", "-f", str(file), "--timeout", "4m")
        assert done.returncode == 0, done.stderr

    def run(self, source: str, script: str) -> CompletedProcess[str]:
        namespace, name = source.split("/")
        return self.cli("exec", "-n", namespace, f"deploy/{name}", "--", "sh", "-c", script)

    def resolve(self, source: str, name: str) -> str:
        """Ask Docker's address without a search domain, as nginx does."""
        output = self.run(source, f"nslookup -type=a {name}. 127.0.0.11").stdout
        return " ".join(re.findall(r"^Address: (\S+)$", output, re.MULTILINE))

    def fetch(self, source: str, address: str, port: int = 7000) -> str:
        assert address
        return self.run(source, FETCH.format(address, port)).stdout.strip()


@pytest.fixture(scope="module")
def apps(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Applications]:
    directory = tmp_path_factory.mktemp("networks")
    with cluster_of_machines(directory, ("one", "two")) as cluster:
        made = Applications(cluster, directory)
        for name in FILES:
            made.deploy(name)
        wait_until(lambda: made.resolve("blog/web", "api"), "the nodes know the last pod")
        yield made


def test_only_the_services_of_a_network_reach_each_other(apps: Applications) -> None:
    cache, api, proxy, private = (
        apps.resolve("shop/api", name) for name in ("the_cache", "shop-api-1", "proxy", "private")
    )
    assert apps.resolve("blog/web", "api") == api
    for source, address in (
        ("shop/api", cache),
        ("shop/api", private),
        ("shop/the-cache", api),
        ("blog/web", api),
        ("shop/api", apps.resolve("shop/api", "web")),
        ("blog/web", proxy),  # on its published port
    ):
        wait_until(lambda s=source, a=address: apps.fetch(s, a), f"{source} reaches {address}")  # type: ignore[misc]
    for source, address in (
        ("shop/proxy", cache),
        ("blog/web", cache),
        ("blog/web", private),
        ("shop/the-cache", proxy),  # which is public, so only `internal` blocks it
    ):
        assert not apps.fetch(source, address), f"{source} reaches {address}"
    assert not apps.resolve("blog/web", "the_cache")
    for subject in ("service/api-address", "deploy/the-cache", "networkpolicy/the-cache.tasks"):
        why = apps.cli("why", subject, "-n", "shop")
        assert "no known problem" in why.stdout, why.stdout + why.stderr


def test_a_published_port_is_open_to_the_world_and_at_the_host_gateway(apps: Applications) -> None:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for agent in apps.cluster.agents:
        with opener.open(f"http://{agent.machine.address}:8088", timeout=30) as response:  # type: ignore[union-attr]
            assert response.read() == b"one\n"
    host = apps.run("shop/proxy", "grep host.docker.internal /etc/hosts").stdout.split()[0]
    assert apps.fetch("shop/proxy", host, 8088) == "one"


def test_no_request_to_an_address_from_before_an_update_fails(apps: Applications) -> None:
    """The name led to the pod's own address, which nginx kept after that pod was gone."""
    cache = apps.resolve("shop/api", "the_cache")
    wait_until(lambda: apps.fetch("shop/api", cache) == "one", "the cache responds")
    loop = f'until [ -e /tmp/end ]; do echo "<$({FETCH.format(cache, 7000)})>"; sleep 0.1; done'
    apps.run("shop/api", f"({loop}) >/tmp/pages 2>&1 </dev/null &")
    wait_until(lambda: apps.run("shop/api", "cat /tmp/pages").stdout, "the requests have begun")
    apps.deploy("shop", "two")
    pods = ("get", "pods", "-n", "shop", "-l", "decube.io/service=the-cache", "-o", "name")
    wait_until(lambda: len(apps.cli(*pods).stdout.split()) == 1, "the old pod is gone", 120)
    pages = apps.run("shop/api", "sleep 1; touch /tmp/end; cat /tmp/pages").stdout
    assert set(pages.split()) == {"<one>", "<two>"}
