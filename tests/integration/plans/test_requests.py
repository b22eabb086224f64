"""On real nodes, no random change that breaks a request, a read or the next pod is called safe.

`TEST_SEED` is the first seed. With `-s`, the test prints each verdict and what has really broken.
"""

from __future__ import annotations

import http.client
import json
import os
import time
from contextlib import closing, suppress
from copy import deepcopy
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.machines import cluster_of_machines
from tests.support.nodes.traefik import write_traefik_archive
from tests.support.plan_differential.shops import EDITS, Shop, edit, new_shop
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from pathlib import Path

    from tests.support.nodes.agent import Cluster
    from tests.support.plan_clusters import Object

pytestmark = pytest.mark.slow
FIRST = int(os.environ.get("TEST_SEED", "0"))
ORDER = "42 apples"
ROUNDS = 2
"""So many rounds in a row must succeed: the first may come before a node has seen the change."""


class RunningShop:
    """A shop in a namespace of its own, and what its users would notice."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster, self.name, self.host = cluster, name, f"{name}.example"
        self.cli = logged_in(cluster, "cluster-admin")
        self.manifests = new_shop(self.host)

    def kubectl(self, *words: str) -> str:
        """Return the output, or "" after a failure."""
        with suppress(AssertionError):
            return self.cluster.kubectl("-n", self.name, *words)
        return ""

    def run(self, *words: str, objects: Iterable[Object]) -> str:
        typed = "\n---\n".join(map(json.dumps, objects))
        done = self.cli(*words, "-n", self.name, "-f", "-", typed=typed)
        assert done.returncode in (0, 40, 41, 42), done
        return done.stdout

    def start(self) -> None:
        self.cluster.kubectl("create", "namespace", self.name)
        self.run("apply", objects=self.manifests.values())
        write = "exec", "db-0", "--", "sh", "-c", f"echo {ORDER} | tee /data/order"
        wait_until(lambda: self.kubectl(*write), "the order is stored", 180)
        assert self.find_broken(180) == []

    def remove(self) -> None:
        """Wait for the end, or its pods would count as clients of the next shop."""
        self.cluster.kubectl("delete", "namespace", self.name, "--wait=false")
        wait_until(lambda: not self.kubectl("get", "pods", "-o", "name"), "its pods are gone", 300)

    def plan_and_change(self, new: Shop) -> str:
        """Return the verdict."""
        gone = (obj for name, obj in self.manifests.items() if name not in new)
        names = [f"{obj['kind'].lower()}/{obj['metadata']['name']}" for obj in gone]
        deletions = (f"--delete={name}" for name in names)
        report = self.run("plan", "-o", "json", *deletions, objects=new.values())
        self.run("apply", objects=new.values())
        for name in names:
            self.kubectl("delete", name)
        return str(json.loads(report)["verdict"])

    def find_broken(self, patience_s: float) -> list[str]:
        """Return what keeps failing."""
        checks: dict[str, Callable[[], bool]] = {
            "rollout": self._has_rolled_out,
            "site": lambda: all(self._fetch(address) == ORDER for address in self._addresses()),
            "worker's request": self._worker_reads_the_order,
            "permission": self._web_may_list_pods,
        }
        end_s, successes = time.monotonic() + patience_s, 0
        while successes < ROUNDS:
            broken = [name for name, check in checks.items() if not check()]
            if broken and time.monotonic() > end_s:
                return broken
            successes = 0 if broken else successes + 1
            time.sleep(1)  # noqa: TID251 - nothing tells when all nodes have seen a change
        return []

    def _addresses(self) -> Iterator[str]:
        return (agent.machine.address for agent in self.cluster.agents if agent.machine)

    def _fetch(self, address: str) -> str:
        with suppress(OSError), closing(http.client.HTTPConnection(address, timeout=4)) as site:
            site.request("GET", "/cgi-bin/order", headers={"Host": self.host})
            return site.getresponse().read().decode().strip()
        return ""

    def _has_rolled_out(self) -> bool:
        items = json.loads(self.kubectl("get", "deploy,sts", "-o", "json"))["items"]
        return all(
            item["status"].get("observedGeneration") == item["metadata"]["generation"]
            and {item["status"].get(f) for f in ("replicas", "updatedReplicas", "readyReplicas")}
            == {item["spec"]["replicas"]}
            for item in items
        )

    def _worker_reads_the_order(self) -> bool:
        """No manifest names this connection."""
        script = r"printf 'GET /order HTTP/1.0\r\n\r\n' | nc -w 2 db 80"
        return ORDER in self.kubectl("exec", "deploy/worker", "--", "sh", "-c", script)

    def _web_may_list_pods(self) -> bool:
        field = "jsonpath={.spec.template.spec.serviceAccountName}"
        account = self.kubectl("get", "deploy/web", "-o", field)
        user = f"--as=system:serviceaccount:{self.name}:{account}"
        return "db-0" in self.kubectl("get", "pods", user)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory: Path = tmp_path_factory.mktemp("nodes")
    archive = write_traefik_archive(directory)
    with cluster_of_machines(directory, ("one", "two")) as running:
        for agent in running.agents:
            agent.images.mkdir()
            (agent.images / archive.name).hardlink_to(archive)
        cli = logged_in(running, "cluster-admin")
        assert cli("addons", "enable", "ingress", "--no-wait").returncode == 0
        wait_until(lambda: "runs on 2" in cli("addons", "list").stdout, "it is ready", 600)
        yield running


@pytest.mark.timeout(900)
def test_why_finds_a_program_that_listens_on_loopback(cluster: Cluster) -> None:
    shop = RunningShop(cluster, "loopback")
    cluster.kubectl("create", "namespace", shop.name)
    command = shop.manifests["web"]["spec"]["template"]["spec"]["containers"][0]["command"]
    command[-1] = command[-1].replace("httpd", "httpd -p 127.0.0.1:80")
    shop.run("apply", objects=shop.manifests.values())
    member = logged_in(cluster, "view", shop.name)
    why = "why", "ingress/shop", "-n", shop.name
    wait_until(lambda: "listen on 0.0.0.0" in member(*why).stdout, "the cause is named", 180)
    assert member("why", "service/db", "-n", shop.name).returncode == 0
    shop.remove()


@pytest.mark.timeout(3600)
def test_no_change_that_breaks_something_is_called_safe(cluster: Cluster) -> None:
    results: list[tuple[str, list[str]]] = []
    for seed in range(FIRST, FIRST + len(EDITS)):
        shop = RunningShop(cluster, f"shop-{seed}")
        shop.start()
        edits = edit(new := deepcopy(shop.manifests), seed)
        verdict = shop.plan_and_change(new)
        patience_s = 120 if verdict in ("safe", "no-change") else 5
        if not (broken := shop.find_broken(patience_s)):
            shop.kubectl("delete", "pods", "-l", "app=web")
            broken = [f"{name} after the loss of a pod" for name in shop.find_broken(patience_s)]
        print(f"seed {seed}: {edits} is {verdict}; broken: {broken}")  # noqa: T201 - for `-s`
        assert verdict in ("harm", "unknown") or not broken, (seed, edits, broken)
        results.append((verdict, broken))
        shop.remove()
    assert sum(verdict == "safe" for verdict, _ in results) >= 3
    assert sum(bool(broken) for _, broken in results) >= 10
