"""Services get the IP families, and the errors, of a real kube-apiserver with the same networks."""

from __future__ import annotations

import itertools
import random  # noqa: TID251 - seeded
from ipaddress import ip_network
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.kubernetes_api import (
    NAMESPACE,
    OurApi,
    ValidationApiServer,
    differences,
)
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import RandomIds
from decube.kube.kinds import NAMESPACES
from decube.model.cluster_networks import ClusterNetworks
from decube.registry.options import WriteOptions
from decube.registry.service import Registry

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from decube.kube.metadata import Object

pytestmark = pytest.mark.slow
V4, V6 = "10.96.0.0/16", "fd00:43::/112"
POLICIES = (None, "SingleStack", "PreferDualStack", "RequireDualStack")
FAMILIES = (None, ["IPv4"], ["IPv6"], ["IPv4", "IPv6"], ["IPv6", "IPv4"])
# 4 and 6 stand for the case's own address of that family, 44 for another one.
ADDRESSES = (None, ["None"], [4], [6], [4, 6], [6, 4])
WRONG_ADDRESSES = ([4, 44], [4, 6, 44], ["None", 6], [4, "None"], ["fd00:43::5%eth0"], [4, ""])
SELECTORS = (None, {"app": "web"})


def spec(number: int, policy: object, families: object, addresses: list[object] | None) -> Object:
    """Return the fields of IP families. Those that are None are removed by a merge patch."""
    # Below 256, where neither server allocates by itself.
    own = {4: str(ip_network(V4)[number]), 6: str(ip_network(V6)[number]), 44: "10.96.0.2"}
    ips = addresses and [own.get(address, address) for address in addresses]
    return {
        "ipFamilyPolicy": policy,
        "ipFamilies": families,
        "clusterIP": ips and ips[0],
        "clusterIPs": ips,
    }


def cases() -> Iterator[Object]:
    """Yield each combination of the fields as a new Service, with random changes that follow."""
    chance = random.Random(1)  # noqa: S311
    valid = itertools.product(POLICIES, FAMILIES, ADDRESSES, SELECTORS)
    wrong = itertools.product(POLICIES[2:], FAMILIES[:2], WRONG_ADDRESSES, SELECTORS[1:])
    numbers = itertools.count(3)
    for index, (policy, families, addresses, selector) in enumerate((*valid, *wrong)):
        number = 0 if addresses in ADDRESSES[:2] else next(numbers)
        fields = spec(number, policy, families, addresses) | {"selector": selector}
        # The first address stays: both reject another, but Kubernetes may name another reason.
        kept = [new for new in ADDRESSES if not new or (addresses and new[0] == addresses[0])]
        patches = []
        for _ in range(4):
            patch = spec(number, *map(chance.choice, (POLICIES, FAMILIES, kept)))
            patches.append({"spec": {k: v for k, v in patch.items() if chance.random() < 0.6}})
        yield {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": f"case-{index}"},
            "spec": {"ports": [{"port": 80}], **{k: v for k, v in fields.items() if v}},
            "then": patches,
        }


OTHER_CASES: list[Object] = [
    {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "from-a-name"},
        "spec": {"type": "ExternalName", "externalName": "example.com", "ports": [{"port": 80}]},
        "then": [
            {"spec": {"type": "NodePort", "ipFamilyPolicy": "PreferDualStack"}},
            {"spec": {"type": "ExternalName"}},
        ],
    },
    *(
        {"apiVersion": "v1", "kind": "Node", "metadata": {"name": f"node-{index}"}}
        | {"spec": {"podCIDR": cidrs[0], "podCIDRs": cidrs}}
        for index, cidrs in enumerate(
            (["fd00:1::/64", "10.1.0.0/24"], ["10.2.0.0/24", "10.3.0.0/24"])
        )
    ),
]


@pytest.mark.timeout(600)
@pytest.mark.parametrize("network", [V4, V6, f"{V4},{V6}", f"{V6},{V4}"])
async def test_services_are_stored_and_rejected_like_in_kubernetes(
    tmp_path: Path, network: str
) -> None:
    with ValidationApiServer(tmp_path, service_network=network) as real:
        real.ensure_started()
        namespace = {"metadata": {"name": NAMESPACE}}
        real.call("POST", "/api/v1/namespaces", namespace)
        async with embedded() as store:
            networks = ClusterNetworks(service_network=network)
            registry = Registry(store, ManualClock(), RandomIds(), networks=networks)
            await registry.create(NAMESPACES, namespace, WriteOptions())
            found = [
                f"real: {expected}\nours: {actual}\ncase: {case}"
                for case in (*cases(), *OTHER_CASES)
                for expected, actual in await differences(real, OurApi(registry), case)
            ]
    assert not found, f"{len(found)} differences:\n\n" + "\n\n".join(found[:6])
