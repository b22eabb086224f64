"""Pods on several machines reach each other and their Services."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.machines import cluster_of_machines, create, deployment
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.nodes.agent import Cluster

NAMES = ("one", "two", "three")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_machines(tmp_path_factory.mktemp("cluster"), NAMES) as running:
        yield running


@pytest.mark.slow  # three machines do not fit beside other tests
def test_a_service_leads_to_pods_on_all_machines(cluster: Cluster) -> None:
    script = "mkdir /www; hostname > /www/name; httpd -f -p 8080 -h /www"
    ask = 'printf "GET /name HTTP/1.0\\r\\n\\r\\n" | nc "$WEB_SERVICE_HOST" 80 | tail -n 1'
    create(cluster, deployment("web", 6, script))
    cluster.kubectl("expose", "deployment", "web", "--port=80", "--target-port=8080")
    pods = json.loads(cluster.kubectl("get", "pods", "-l", "app=web", "-o", "json"))["items"]
    assert {pod["spec"]["nodeName"] for pod in pods} == set(NAMES)
    create(cluster, deployment("client", 3, "sleep 1000"))
    clients = json.loads(cluster.kubectl("get", "pods", "-l", "app=client", "-o", "json"))["items"]
    assert {pod["spec"]["nodeName"] for pod in clients} == set(NAMES)
    expected = {pod["metadata"]["name"] for pod in pods}
    for client in clients:
        command = f"for i in $(seq 60); do {ask}; done"
        found = cluster.kubectl("exec", client["metadata"]["name"], "--", "sh", "-c", command)
        assert set(found.split()) == expected
    cluster.kubectl("delete", "deployment", "web", "client")
    wait_until(lambda: not cluster.kubectl("get", "pods", "-o", "name"), "the pods are gone")


@pytest.mark.slow  # as above
def test_containers_and_services_work_while_the_server_is_down(cluster: Cluster) -> None:
    """Afterwards the agents continue, also one that was killed."""
    script = "mkdir /www; hostname > /www/name; httpd -f -p 8080 -h /www"
    ask = (
        'printf "GET /name HTTP/1.0\\r\\n\\r\\n" | nc -w 2 "$FRONT_SERVICE_HOST" 80 | grep -q front'
    )
    create(cluster, deployment("front", 3, script))
    cluster.kubectl("expose", "deployment", "front", "--port=80", "--target-port=8080")
    loop = f"while :; do {ask} && echo good || echo bad; sleep 0.1; done"
    create(cluster, deployment("asking", 1, loop))
    cluster.kill()
    cluster.agents[1].kill()
    time.sleep(3)  # noqa: TID251 - the clients go on asking
    cluster.restart()
    cluster.agents[1].start()
    cluster.kubectl("scale", "deployment", "front", "--replicas=4")
    cluster.kubectl("rollout", "status", "deployment/front", "--timeout=60s")
    items = json.loads(cluster.kubectl("get", "pods", "-o", "json"))["items"]
    assert {
        status["restartCount"] for pod in items for status in pod["status"]["containerStatuses"]
    } == {0}
    responses = cluster.kubectl("logs", "deployment/asking").split()
    assert len(responses) > 20
    assert "bad" not in responses[2:]
    cluster.kubectl("delete", "deployment", "front", "asking")
    wait_until(lambda: not cluster.kubectl("get", "pods", "-o", "name"), "the pods are gone")


@pytest.mark.slow  # as above
def test_a_rolling_update_loses_no_request(cluster: Cluster) -> None:
    """Clients on all machines use the name of the Service. Pods wait before they end."""
    create(cluster, shop("first"))
    cluster.kubectl("expose", "deployment", "shop", "--port=80", "--target-port=8080")
    # The resolver of this machine: busybox has none that works.
    host_paths = {name.strip("/"): name for name in ("/usr", "/lib", "/lib64")}
    ask = 'printf "GET /version HTTP/1.0\\r\\n\\r\\n" | nc -w 3 "$1" 80 | grep "^is"'
    client = deployment(
        "customer",
        3,
        f"while :; do set -- $(getent ahostsv4 shop); {ask} || echo lost; done",
        volumes=[{"name": name, "hostPath": {"path": path}} for name, path in host_paths.items()],
    )
    main = client["spec"]["template"]["spec"]["containers"][0]
    main["volumeMounts"] = [
        {"name": name, "mountPath": path, "readOnly": True} for name, path in host_paths.items()
    ]
    main["env"] = [{"name": "PATH", "value": "/bin:/usr/bin"}]
    create(cluster, client)
    cluster.kubectl("apply", "-f", "-", given=json.dumps(shop("second")))
    cluster.kubectl("rollout", "status", "deployment/shop", "--timeout=60s")
    pods = json.loads(cluster.kubectl("get", "pods", "-l", "app=customer", "-o", "json"))["items"]
    assert {pod["spec"]["nodeName"] for pod in pods} == set(NAMES)
    for pod in pods:
        name = pod["metadata"]["name"]
        wait_until(
            lambda name=name: "is second" in cluster.kubectl("logs", name, "--tail=1"),
            "the client sees the new version",
        )
        responses = cluster.kubectl("logs", name).splitlines()
        assert set(responses) == {"is first", "is second"}
        assert len(responses) > 30


def shop(version: str) -> dict[str, Any]:
    """Return a Deployment whose pods report their version."""
    script = f"mkdir /www; echo is {version} > /www/version; exec httpd -f -p 8080 -h /www"
    item = deployment("shop", 6, script, terminationGracePeriodSeconds=10)
    item["spec"]["template"]["spec"]["containers"][0] |= {
        "lifecycle": {"preStop": {"exec": {"command": ["sleep", "3"]}}},
        "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1},
    }
    return item
