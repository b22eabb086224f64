"""With a pool, each Service of the type LoadBalancer has its own address, and keeps it."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of

from decube.controllers.load_balancer import NodeIpLoadBalancerController
from decube.controllers.load_balancer_pool import LoadBalancerPoolController
from decube.controllers.runtime.plan import UpdateStep
from decube.kube.networks import load_balancer_vips_of
from decube.model.reserved_addresses import ReservedAddressSet
from decube.model.virtual_addresses import POOL_CONDITION

NOW = datetime(2026, 1, 1, tzinfo=UTC)
MACHINE, A, B, V6 = POOL = ("10.0.0.1", "10.0.0.2", "10.0.0.3", "fd00::2")


def service(name: str, *ips: str, **spec: object) -> Json:
    status: Json = {"loadBalancer": {}}
    if ips:
        condition = {"type": POOL_CONDITION, "status": "True", "lastTransitionTime": "earlier"}
        status = {
            "loadBalancer": {"ingress": [{"ip": ip} for ip in ips]},
            "conditions": [condition],
        }
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"namespace": "default", "name": name, "uid": name, "resourceVersion": "1"},
        "spec": {"type": "LoadBalancer", "ports": [{"port": 80}], **spec},
        "status": status,
    }


def outcome(item: Json, *others: Json, pool: tuple[str, ...] = POOL) -> list[str]:
    """Return the addresses and the reasons of the conditions after both controllers' plans."""
    reserved = ReservedAddressSet(machines=[MACHINE])
    for controller in (
        LoadBalancerPoolController(pool, lambda: reserved),
        NodeIpLoadBalancerController(pool=pool),
    ):
        for step in controller.plan(item, snapshot_of(NOW, item, *others)).steps:
            assert isinstance(step, UpdateStep)
            item = step.mutate(item)
    reasons = [condition["reason"] for condition in item["status"].get("conditions", ())]
    return [*load_balancer_vips_of(item), *reasons]


@pytest.mark.parametrize(
    ("item", "others", "expected"),
    [
        (service("b"), [], [A, "Allocated"]),
        (service("b", B), [], [B, "Allocated"]),
        (service("b", "10.9.9.9"), [], [A, "Allocated"]),
        (service("b", ipFamilies=["IPv6", "IPv4"]), [], [V6, A, "Allocated"]),
        (service("b"), [service("c", A)], [B, "Allocated"]),
        (service("b"), [service("c", loadBalancerIP=A)], [B, "Allocated"]),
        (service("b"), [service("c", type="ClusterIP", loadBalancerIP=A)], [A, "Allocated"]),
        (service("b"), [service("c", type="ClusterIP", externalIPs=[A])], [B, "Allocated"]),
        (service("b"), [service("a", A), service("c", B)], ["PoolExhausted"]),
        (service("b", A, loadBalancerIP=B), [], [B, "Allocated"]),
        (service("b", loadBalancerIP=A), [service("c", A)], ["AddressUnavailable"]),
        (service("b", loadBalancerIP=MACHINE), [], ["AddressUnavailable"]),
        (service("b", loadBalancerIP="10.9.9.9"), [], ["AddressUnavailable"]),
        (service("b", A), [service("a", A)], [B, "Allocated"]),
        (service("b", A), [service("c", A)], [A, "Allocated"]),
        (service("b", loadBalancerClass="example.com/other"), [], []),
    ],
)
def test_allocation(item: Json, others: list[Json], expected: list[str]) -> None:
    assert outcome(item, *others) == expected


def test_a_service_leaves_the_pool_with_the_annotation_or_without_the_setting() -> None:
    item = service("b", A)
    assert outcome(item, pool=()) == []
    item["metadata"]["annotations"] = {"decube.io/load-balancer": "nodes"}
    assert outcome(item) == []
