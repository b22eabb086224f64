"""`decube why` names the failures that only a real agent and containerd report."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.agent import cluster_of_one
from tests.support.nodes.containerd import IMAGE
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.nodes.agent import Cluster

Json = dict[str, Any]
FAILS = {"exec": {"command": ["false"]}, "periodSeconds": 1, "failureThreshold": 1}


def container(**fields: object) -> Json:
    return {"name": "main", "image": IMAGE, "command": ["sleep", "1000"], **fields}


def run(cluster: Cluster, name: str, spec: Json | None = None, **fields: object) -> None:
    cluster.run_pod(name, containers=[container(**fields)], hostNetwork=True, **(spec or {}))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster_of_one(tmp_path_factory.mktemp("why")) as running:
        running.kubectl("create", "configmap", "settings", "--from-literal=size=1")
        run(running, "image", image=f"{running.agents[0].containerd.registry}/busybox:typo")
        run(running, "secret", envFrom=[{"secretRef": {"name": "absent"}}])
        volumes = [{"name": "keys", "secret": {"secretName": "absent"}}]
        mounts = [{"name": "keys", "mountPath": "/keys"}]
        run(running, "secret-volume", {"volumes": volumes}, volumeMounts=mounts)
        key = {"configMapKeyRef": {"name": "settings", "key": "color"}}
        run(running, "key", env=[{"name": "COLOR", "valueFrom": key}])
        run(running, "init", {"initContainers": [container(name="setup", command=["false"])]})
        run(running, "command", command=["/absent"])
        run(running, "liveness", livenessProbe=FAILS, readinessProbe=FAILS)
        hungry = ["sh", "-c", "text=x; for i in $(seq 27); do text=$text$text; done"]
        run(running, "memory", command=hungry, resources={"limits": {"memory": "24Mi"}})
        yield running


def check(cluster: Cluster, pod: str, root_cause: str, next_step: str, limit_s: int = 60) -> None:
    # A cause is only named to those who may read its object.
    role = {"Node": "cluster-admin", "Secret": "edit"}.get(root_cause.split(maxsplit=1)[0], "view")
    cli = logged_in(cluster, role)

    def is_named() -> bool:
        diagnosis = json.loads(cli("why", "pod", pod, "-o", "json").stdout)
        print(diagnosis)  # noqa: T201 - pytest shows it after a timeout
        roots = ("{kind} {name} {message}".format(**root) for root in diagnosis["causes"][-1:])
        return any(root_cause in root for root in roots) and next_step in diagnosis["next_step"]

    wait_until(is_named, f"the root cause {root_cause}", limit_s)


@pytest.mark.parametrize(
    ("pod", "root_cause", "next_step"),
    [
        ("image", "busybox:typo", "correct the image's name"),
        ("secret", "Secret absent does not exist", "create it"),
        ("secret-volume", "Secret absent does not exist", "create it"),
        ("key", "couldn't find key color in ConfigMap default/settings", "what it refers to"),
        ("init", "its init container setup exits with code 1", "logs pod/init -n default -c setup"),
        ("command", 'cannot start its container main: exec: "/absent"', "`command`"),
        ("memory", "ran out of memory in its container main", "resources.limits.memory"),
        ("liveness", "Liveness probe failed", "check the probe"),
    ],
)
def test_the_root_cause_is_named(
    cluster: Cluster, pod: str, root_cause: str, next_step: str
) -> None:
    check(cluster, pod, root_cause, next_step)


@pytest.mark.slow  # An unready pod has a minute to start.
def test_a_failing_readiness_probe_is_named(cluster: Cluster) -> None:
    run(cluster, "readiness", readinessProbe=FAILS)
    check(cluster, "readiness", "is not ready: Readiness probe failed", "check its probes", 180)


@pytest.mark.slow  # The server waits for `orchestrator.node_timeout`.
def test_a_lost_node_is_named(cluster: Cluster) -> None:
    run(cluster, "stranded")
    cluster.wait_for_ready_pods("stranded")
    (agent,) = cluster.agents
    agent.kill()
    try:
        check(cluster, "stranded", "Node one has stopped reporting", "its agent run", 180)
    finally:
        agent.start()
