"""Keeps the Service `default/kubernetes`, by which pods reach the API, with its endpoints."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.controllers.endpoints.mirroring import SKIP_MIRROR
from decube.parts.orchestrator.controllers.runtime.plan import Create, Plan, change_of
from decube.parts.orchestrator.model.kinds import ENDPOINT_SLICES, ENDPOINTS, SERVICES, kind_of
from decube.parts.orchestrator.model.networks import API_ADDRESS, SERVICE_NAME

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from decube.client.destination import ServerAddress as Server
    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

_PLACE: Final = ("default", "kubernetes")
_LABELS: Final = {"component": "apiserver", "provider": "kubernetes"}
_PORT: Final = 443
_AGAIN_S: Final = 5.0
"""Servers come and go without a change of objects. `ApiServers` looks for them as often."""
_UNKNOWN_S: Final = 1.0
"""The same while none is known, at the start."""


class ApiService:
    """Creates the Service again if it is deleted. `servers` returns where the API is now."""

    kind = kind_of("v1", "Namespace")
    uses = (SERVICES, ENDPOINTS, ENDPOINT_SLICES)
    specs_only: tuple[ResourceKind, ...] = ()

    def __init__(self, servers: Callable[[], Sequence[Server]]) -> None:
        self._servers = servers

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return the namespace `default`."""
        place = kind.parse_key(entry.row.key)
        if place in (("", _PLACE[0]), _PLACE):
            yield "", _PLACE[0]

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the missing objects."""
        if item["metadata"]["name"] != _PLACE[0] or item["metadata"].get("deletionTimestamp"):
            return Plan()
        servers = self._servers()
        if not servers:
            return Plan([], _UNKNOWN_S)
        plan = Plan([], _AGAIN_S)
        port = servers[0].port
        if world.get(SERVICES, *_PLACE) is None:
            spec = {
                "clusterIP": API_ADDRESS,
                "ports": [{"name": "https", "port": _PORT, "targetPort": port}],
            }
            plan.steps.append(Create(SERVICES, {"metadata": _metadata(_LABELS), "spec": spec}))
        # All endpoints of a port have one number.
        hosts = sorted(one.host for one in servers if one.port == port and _is_reachable(one.host))
        self._keep(plan, world, ENDPOINTS, _endpoints(hosts, port))
        self._keep(plan, world, ENDPOINT_SLICES, _slice(hosts, port))
        return plan

    def _keep(self, plan: Plan, world: Snapshot, kind: ResourceKind, wanted: Object) -> None:
        """Add the step that makes an object as it must be."""
        found = world.get(kind, *_PLACE)
        if found is None:
            plan.steps.append(Create(kind, wanted))
            return
        fields = {name: value for name, value in wanted.items() if name != "metadata"}
        if any((found.get(name) or None) != value for name, value in fields.items()):
            plan.steps.append(change_of(found, lambda item: {**item, **fields}))


def _is_reachable(host: str) -> bool:
    """Return whether others can use an address, and Endpoints can have it."""
    try:
        return not ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def _metadata(labels: dict[str, str]) -> dict[str, object]:
    return {"namespace": _PLACE[0], "name": _PLACE[1], "labels": labels}


def _endpoints(hosts: list[str], port: int) -> Object:
    ports = [{"name": "https", "port": port, "protocol": "TCP"}]
    addresses = [{"ip": host} for host in hosts]
    subsets = [{"addresses": addresses, "ports": ports}] if hosts else None
    return {"metadata": _metadata({SKIP_MIRROR: "true"}), "subsets": subsets}


def _slice(hosts: list[str], port: int) -> Object:
    is_version_6 = any(":" in host for host in hosts)
    endpoints = [{"addresses": [host], "conditions": {"ready": True}} for host in hosts]
    return {
        "metadata": _metadata({SERVICE_NAME: _PLACE[1]}),
        "addressType": "IPv6" if is_version_6 else "IPv4",
        "ports": [{"name": "https", "port": port, "protocol": "TCP"}] if hosts else None,
        "endpoints": endpoints or None,
    }
