"""Who may report and read usage and last logs, and what a crash or a new namespace leaves."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.usage import MonitoredServer, crashed_pod, sample
from tests.support.users import logged_in

if TYPE_CHECKING:
    from collections.abc import Iterator

WEB = "usage/apis/apps/v1/namespaces/shop/deployments/web"
NODE = ("system:node:one", "system:nodes")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MonitoredServer]:
    with MonitoredServer(tmp_path_factory.mktemp("usage")) as opened:
        opened.ensure_started()
        opened.populate()
        yield opened


def cpu_of(server: MonitoredServer, path: str = WEB) -> list[float]:
    return [*filter(None, server.monitoring(f"{path}?range=1h").json()["series"]["cpu"])]


def test_reports_survive_a_kill_but_not_their_namespace(server: MonitoredServer) -> None:
    samples = {"samples": [sample(2, {"cpu": 0.25, "cpu_limit": 1})]}
    pod = crashed_pod("web-1", "first", "last")
    for path, body in (("usage", samples), ("deleted-pods", pod)):
        assert server.monitoring(path, body, *NODE).status_code == 201
    server.kill()
    server.ensure_started()
    server.monitoring("usage", samples, *NODE)
    assert cpu_of(server) == cpu_of(server, "usage/api/v1/nodes/one") == [0.25]
    assert server.monitoring("deleted-pods/shop/web-1/log?tailLines=1").text == "last\n"
    cli = logged_in(server, "view")
    table = cli("top", "history", "deploy/web", "-n", "shop").stdout.splitlines()
    assert table[1].split() == ["cpu", "█", "250m", "250m", "-", "1000m"]
    assert "not found" in cli("top", "history", "deploy/other").stderr

    late, pod["pod"]["uid"] = sample(3, {"cpu": 1}, created_s=1), "late"
    pod["pod"]["created_s"] = 1
    server.kubectl("delete", "namespace", "shop")
    server.populate()
    server.monitoring("usage", {"samples": [late]})
    server.monitoring("deleted-pods", pod)
    assert cpu_of(server) == server.monitoring("deleted-pods/shop").json()["items"] == []
    assert server.monitoring("deleted-pods/shop/web-1/log").status_code == 404


def test_each_route_needs_its_permission(server: MonitoredServer) -> None:
    server.monitoring("deleted-pods", crashed_pod("web-2", "private"))
    for arguments in (
        "rolebinding viewer --clusterrole=view --user=viewer",
        "role objects --verb=get,list --resource=pods,deployments",
        "rolebinding objects --role=objects --user=objects",
        "role one-log --verb=get --resource=pods/log --resource-name=web-2",
        "rolebinding one-log --role=one-log --user=one-log",
    ):
        server.kubectl("create", *arguments.split(), "-n", "shop")
    log, pods = "deleted-pods/shop/web-2/log", "deleted-pods/shop"
    paths = (WEB, "usage/api/v1/nodes/one", pods, log, "deleted-pods/default")
    allowed = {"viewer": [WEB, pods, log], "objects": [], "one-log": [log], "nobody": []}
    for user, expected in allowed.items():
        statuses = [server.monitoring(path, None, user).status_code for path in paths]
        assert statuses == [200 if path in expected else 403 for path in paths], user
    reports = {"usage": {"samples": [sample(5, {})]}, "deleted-pods": crashed_pod("x", "x")}
    for sender in (("viewer",), ("system:node:two", "system:nodes")):
        for path, body in reports.items():
            assert server.monitoring(path, body, *sender).status_code == 403


@pytest.mark.parametrize(
    ("path", "body"),
    [
        (f"{WEB}?range=9d", None),
        (f"{WEB}?range=soon", None),
        ("usage/api/v1/namespaces/shop", None),
        ("deleted-pods/shop?labelSelector=%3D", None),
        ("usage", {"samples": [sample(1, {"cpu": -1})]}),
        ("deleted-pods", crashed_pod("x") | {"logs": []}),
    ],
)
def test_invalid_requests_are_rejected(server: MonitoredServer, path: str, body: object) -> None:
    assert server.monitoring(path, body).status_code == 400
