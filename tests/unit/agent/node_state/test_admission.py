"""Agents and simulated nodes reject the pods that a kubelet rejects."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

import pytest

from decube.agent.node_state.admission import check_kubelet_admission

if TYPE_CHECKING:
    from decube.kube.api import Node, Pod

NODE: Node = {
    "metadata": {"name": "one", "labels": {"disk": "ssd"}},
    "status": {"allocatable": {"cpu": "2", "memory": "1Gi", "pods": "3", "example.com/card": "1"}},
}


def pod(requests: dict[str, str] | None = None, **spec: object) -> Pod:
    containers = [{"resources": {"requests": requests or {}}}]
    return cast("Pod", {"metadata": {}, "spec": {"containers": containers, **spec}})


def listening(**port: object) -> Pod:
    return pod(containers=[{"ports": [{"containerPort": 80}, {"hostPort": 8080, **port}]}])


def reason(new: Pod, *others: Pod, node: Node | None = NODE) -> str:
    rejection = check_kubelet_admission(new, others, node, ("kernel.msg*", "net/core/somaxconn"))
    return "" if rejection is None else rejection.reason


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("net.ipv4.tcp_syncookies", ""),
        ("net/ipv4/tcp_syncookies", ""),
        ("kernel.msgmax", ""),
        ("net.core.somaxconn", ""),
        ("net.core.somaxconn2", "SysctlForbidden"),
        ("kernel.shmmax", "SysctlForbidden"),
    ],
)
def test_sysctls_must_be_safe_or_allowed(name: str, expected: str) -> None:
    assert reason(pod(securityContext={"sysctls": [{"name": name, "value": "1"}]})) == expected


def test_requests_must_fit_next_to_those_of_other_pods() -> None:
    other = pod({"cpu": "1500m", "example.com/card": "1"})
    assert not reason(pod({"cpu": "500m", "memory": "1Gi"}), other)
    assert reason(pod({"memory": "1025Mi"})) == "OutOfmemory"
    assert reason(pod({"example.com/card": "1"}), other) == "OutOfexample.com/card"
    assert reason(pod(), pod(), pod(), pod()) == "OutOfpods"
    text = "Node didn't have enough resource: cpu, requested: 501, used: 1500, capacity: 2000"
    assert check_kubelet_admission(pod({"cpu": "501m"}), [other], NODE) == ("OutOfcpu", text)


def test_init_containers_and_overhead_count() -> None:
    assert reason(pod(initContainers=pod({"cpu": "3"})["spec"]["containers"])) == "OutOfcpu"
    assert reason(pod({"cpu": "2"}, overhead={"cpu": "1m"})) == "OutOfcpu"


def test_a_full_node_takes_scheduled_and_critical_pods_and_those_without_requests() -> None:
    full = pod({"cpu": "3"})
    assert not reason(pod({"cpu": "1"}), full, node=None)
    assert not reason(pod({"cpu": "1"}, priority=2_000_000_000), full)
    assert not reason(pod({"cpu": "0"}), full)


def test_a_host_port_has_one_user_for_each_address_and_protocol() -> None:
    first = listening(hostIP="10.0.0.1")
    assert reason(listening(), first, node=None) == "NodePorts"
    assert reason(listening(hostIP="10.0.0.1"), listening()) == "NodePorts"
    assert not reason(listening(hostIP="10.0.0.2"), first)
    assert not reason(listening(protocol="UDP"), first)
    assert not reason(listening(hostPort=8081), first)
    (container,) = first["spec"]["containers"]
    assert not reason(pod(initContainers=[container]), first)
    sidecar = {**container, "restartPolicy": "Always"}
    assert reason(pod(initContainers=[sidecar]), first) == "NodePorts"


def test_a_pod_must_be_for_linux() -> None:
    assert not reason(pod(os={"name": "linux"}))
    assert reason(pod(os={"name": "windows"}), node=None) == "PodOSNotSupported"
    labelled: Pod = {**pod(), "metadata": {"labels": {"kubernetes.io/os": "windows"}}}
    assert reason(labelled) == "PodOSSelectorNodeLabelDoesNotMatch"


def test_a_pod_must_match_the_labels_and_tolerate_evicting_taints() -> None:
    assert not reason(pod(nodeSelector={"disk": "ssd"}))
    assert reason(pod(nodeSelector={"disk": "hdd"})) == "NodeAffinity"
    cordoned: Node = {**NODE, "spec": {"taints": [{"key": "a", "effect": "NoSchedule"}]}}
    evicting: Node = {**NODE, "spec": {"taints": [{"key": "a", "effect": "NoExecute"}]}}
    assert not reason(pod(), node=cordoned)
    assert reason(pod(), node=evicting) == "TaintToleration"
    assert not reason(pod(tolerations=[{"operator": "Exists"}]), node=evicting)


@pytest.mark.parametrize(
    ("pressure", "new", "expected"),
    [
        ("DiskPressure", pod({"cpu": "1"}), "Evicted"),
        ("DiskPressure", pod(priority=2_000_000_000), ""),
        ("MemoryPressure", pod(), "Evicted"),
        ("MemoryPressure", pod({"cpu": "1"}), ""),
        ("MemoryPressure", pod(tolerations=[{"operator": "Exists"}]), ""),
    ],
)
def test_a_node_under_pressure_takes_few_pods(pressure: str, new: Pod, expected: str) -> None:
    node: Node = {**NODE, "status": {"conditions": [{"type": pressure, "status": "True"}]}}
    assert reason(new, node=node) == expected
