"""Gives Services of the type LoadBalancer the addresses of nodes, which lead to them.

Another program can serve them too: it writes the addresses, and they stay as they are.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.model.selector import Selector
from decube.parts.orchestrator.controllers.runtime.plan import MANAGER, Plan, change_of
from decube.parts.orchestrator.model.kinds import ENDPOINT_SLICES, NODES, SERVICES
from decube.parts.orchestrator.model.metadata import name_of
from decube.parts.orchestrator.model.networks import SERVICE_NAME
from decube.parts.orchestrator.model.taints import TAINT_NOT_READY, TAINT_UNREACHABLE

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

_TYPE: Final = b'"LoadBalancer"'
_EXCLUDED: Final = "node.kubernetes.io/exclude-from-external-load-balancers"


class LoadBalancers:
    """Writes the addresses into the statuses of Services."""

    kind = SERVICES
    uses = (NODES, ENDPOINT_SLICES)
    specs_only = (NODES,)

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return a Service, that of a slice, or for a node all of this type."""
        namespace, name = kind.parse_key(entry.row.key)
        if kind is NODES:
            for one in world.entries(SERVICES):
                if _TYPE in one.row.value:
                    yield SERVICES.parse_key(one.row.key)
        else:
            yield (
                namespace,
                entry.view.labels.get(SERVICE_NAME, "") if kind is ENDPOINT_SLICES else name,
            )

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the change of the addresses."""
        spec = item["spec"]
        if spec["type"] != "LoadBalancer" or spec.get("loadBalancerClass") or _is_foreign(item):
            return Plan()
        wanted = [{"ip": address} for address in _addresses(item, world)]
        found = item["status"]["loadBalancer"].get("ingress") or ()
        if [one.get("ip") for one in found] == [one["ip"] for one in wanted]:
            return Plan()

        def change(service: Object) -> Object:
            if service["spec"]["type"] != "LoadBalancer" or _is_foreign(service):
                return service
            balancer = {"ingress": wanted} if wanted else {}
            return {**service, "status": {**service["status"], "loadBalancer": balancer}}

        return Plan([change_of(item, change, "status")])


def _is_foreign(service: Object) -> bool:
    """Return whether another program has written the addresses."""
    return any(
        part["manager"] != MANAGER
        and "f:loadBalancer" in part.get("fieldsV1", {}).get("f:status", {})
        for part in service["metadata"].get("managedFields", ())
    )


def _addresses(service: Object, world: Snapshot) -> list[str]:
    """Return the addresses of the nodes that pass connections on, in order."""
    nodes = [node for node in world.all(NODES) if _takes_part(node)]
    if service["spec"].get("externalTrafficPolicy") == "Local":
        own = _nodes_with_endpoints(service, world)
        nodes = [node for node in nodes if name_of(node) in own]
    found = [_address(node) for node in nodes]
    return sorted({one for one in found if one})


def _takes_part(node: Object) -> bool:
    taints = {taint["key"] for taint in node["spec"].get("taints", ())}
    return _EXCLUDED not in node["metadata"].get("labels", {}) and taints.isdisjoint(
        (TAINT_NOT_READY, TAINT_UNREACHABLE)
    )


def _address(node: Object) -> str:
    """Return the address at which clients reach a node, "" if there is none."""
    addresses = node.get("status", {}).get("addresses") or ()
    found: dict[str, str] = {one["type"]: one["address"] for one in reversed(addresses)}
    return found.get("ExternalIP") or found.get("InternalIP", "")


def _nodes_with_endpoints(service: Object, world: Snapshot) -> set[str]:
    """Return the nodes that have a ready pod of a Service."""
    selector = Selector.equal_to({SERVICE_NAME: name_of(service)})
    return {
        endpoint.get("nodeName", "")
        for part in world.selected(ENDPOINT_SLICES, service["metadata"]["namespace"], selector)
        for endpoint in part.get("endpoints") or ()
        if endpoint["conditions"].get("ready") is not False
    }
