"""Etcd clusters that the web page shows: those of named managers, and the server's own."""

from __future__ import annotations

import json
import urllib.request
from typing import TYPE_CHECKING, Any

from tests.support.browser import browser, visit
from tests.support.etcd_clusters.managed_cluster import managed_cluster
from tests.support.node import NodeProcess
from tests.support.replication.three_machines import ClusteredServer, free_peer_port
from tests.support.waiting import wait_until
from tools.ports import free_port

if TYPE_CHECKING:
    from pathlib import Path


def clusters_of(node: NodeProcess) -> list[dict[str, Any]]:
    url = f"http://{node.rest_address}/api/v1/clusters"
    with urllib.request.urlopen(url, timeout=30) as response:
        found: list[dict[str, Any]] = json.load(response)["clusters"]
    return found


def test_a_cluster_is_shown_once_with_its_members_also_after_a_failure(tmp_path: Path) -> None:
    with managed_cluster(tmp_path / "etcd", 3, etcd_version="3.5") as cluster:
        (tmp_path / "etcd").mkdir()
        addresses = [f"127.0.0.1:{free_port()}" for _ in cluster.machines]
        for machine, address in zip(cluster.machines, addresses, strict=True):
            machine.settings["apiAddr"] = address
        cluster.start()
        cluster.wait_until_complete()
        setting = ",".join([*addresses, "127.0.0.1:1"])
        with (
            NodeProcess(tmp_path, DECUBE_API_REST_CLUSTER_MANAGERS=setting) as node,
            browser() as b,
        ):
            node.ensure_started()
            known, silent = clusters_of(node)
            assert known["status"]["leader"] == cluster.leader.name
            assert "does not respond: connection refused" in silent["problem"]
            with visit(b, node.rest_address) as page:
                page.get_by_text("3 of 3 members healthy").wait_for()
                cluster.followers[0].cut_power()
                page.get_by_text("2 of 3 members healthy").wait_for()
                page.get_by_text("MemberDown").wait_for()
                # A manager that does not respond says nothing about writes.
                page.locator(".card li", has_text="127.0.0.1:1").locator(".state").get_by_text(
                    "unknown"
                ).wait_for()
                assert not page.get_by_text("0 of 0").count()
                # A spare counted as an unhealthy member.
                machines = known["status"]["machines"]
                for member in machines:
                    member["healthy"] = True  # The status is from just after the start.
                machines.append({**machines[0], "name": "d", "role": "spare", "healthy": False})
                page.route(
                    "**/api/v1/clusters?*", lambda route: route.fulfill(json={"clusters": [known]})
                )
                page.reload()
                page.get_by_text("3 of 3 members healthy").wait_for()
                page.locator(".card").get_by_role("link", name="etcd clusters").click()
                assert "unhealthy" not in page.get_by_role("row", name="d spare").inner_text()
            assert len(clusters_of(node)) == 2


def test_a_server_shows_its_own_cluster(tmp_path: Path) -> None:
    own = f"127.0.0.1:{free_peer_port()}"
    server = ClusteredServer(tmp_path / "m", own, own)
    try:
        server.ensure_started()
        wait_until(lambda: clusters_of(server)[0]["status"]["healthy"], "the cluster is healthy")
        [found] = clusters_of(server)
        assert (found["manager"], found["status"]["size"]) == ("", 1)
    finally:
        server.close()
