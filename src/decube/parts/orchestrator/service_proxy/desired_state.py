"""Where all addresses of Services lead on one node, kept up to date with the cluster's objects."""

from __future__ import annotations

from collections import Counter, defaultdict
from itertools import islice
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.node_state.services import EndpointSliceIndex
from decube.parts.orchestrator.service_proxy.frontends import (
    LOCAL_SERVICES,
    LocalNode,
    frontends_of,
    validate_frontends,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, KeysView

    from decube.client.kubernetes.informer import Change
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.service_proxy.frontends import Frontend

_SERVICES_AT_ONCE: Final = 500


class DesiredState:
    """Only `update` computes. An address that two services want belongs to the older one."""

    def __init__(self, node: str) -> None:
        self.node = LocalNode(node)
        self.frontends: dict[str, Frontend] = {}
        self.local: Counter[str] = Counter()
        """The addresses of this node's endpoints, and how many Services have each."""
        self.health_ports: dict[ObjectKey, int] = {}
        """The `healthCheckNodePort` of the Services that have one."""
        self.invalid: dict[ObjectKey, str] = {}
        """The Services that are left out because of their content, with the reasons."""
        self._local: dict[ObjectKey, set[str]] = {}
        self._services: dict[ObjectKey, Object] = {}
        self._slices = EndpointSliceIndex()
        self._owners: dict[str, ObjectKey] = {}
        self._rivals: defaultdict[str, set[ObjectKey]] = defaultdict(set)
        self._addresses: dict[ObjectKey, tuple[str, ...]] = {}
        self._outdated: dict[ObjectKey, None] = {}

    def see_services(self, changes: Iterable[Change]) -> None:
        """Take over changes of Services."""
        for key, service in changes:
            if key in LOCAL_SERVICES:
                continue
            if service is None:
                self._services.pop(key, None)
            else:
                self._services[key] = service
            self.health_ports.pop(key, None)
            if service is not None and (port := service.get("spec", {}).get("healthCheckNodePort")):
                self.health_ports[key] = port
            self._outdated[key] = None

    def see_slices(self, changes: Iterable[Change]) -> None:
        """Take over changes of EndpointSlices."""
        for key, part in changes:
            is_known = part is not None and part.get("addressType") == "IPv4"
            for service in self._slices.replace(key, part if is_known else None):
                self._outdated[service] = None

    def see_node(self, changes: Iterable[Change]) -> None:
        """Take over changes of the own Node."""
        for (_, name), item in changes:
            if item is None or name != self.node.name:
                continue
            found = item.get("status", {}).get("addresses") or ()
            ranges = item.get("spec", {}).get("podCIDRs") or ()
            node = LocalNode(
                name,
                tuple(
                    dict.fromkeys(
                        one["address"]
                        for one in found
                        if one["type"] in ("InternalIP", "ExternalIP") and ":" not in one["address"]
                    )
                ),
                tuple(one for one in ranges if ":" not in one),
            )
            if node != self.node:
                self.node = node
                self._outdated.update(dict.fromkeys(self._services))

    def ready_here(self, key: ObjectKey) -> int:
        """Return the number of ready endpoints that a Service has on this node."""
        return len(
            {
                one["addresses"][0]
                for part in self._slices.of(key)
                for one in part.get("endpoints") or ()
                if one.get("nodeName") == self.node.name
                and (one.get("conditions") or {}).get("ready") is not False
            }
        )

    def owner_of(self, address: str) -> ObjectKey:
        """Return the Service that has an address of `frontends`."""
        return self._owners[address]

    @property
    def is_outdated(self) -> bool:
        """Whether `update` has something to do."""
        return bool(self._outdated)

    def update(self) -> KeysView[str]:
        """Bring `frontends` up to date, for a part of the Services that have changed.

        Return the addresses that now lead elsewhere.
        """
        changed: dict[str, None] = {}
        for key in list(islice(self._outdated, _SERVICES_AT_ONCE)):
            del self._outdated[key]
            self._plan(key, changed)
        return changed.keys()

    def _set_local(self, key: ObjectKey, addresses: set[str]) -> None:
        """Note the endpoints that a Service has on this node."""
        self.local.subtract(self._local.pop(key, ()))
        if addresses:
            self._local[key] = addresses
            self.local.update(addresses)

    def _age(self, key: ObjectKey) -> tuple[str, ObjectKey]:
        return self._services[key]["metadata"].get("creationTimestamp", ""), key

    def _frontends_of(self, key: ObjectKey) -> tuple[dict[str, Frontend], set[str]]:
        """Return what `frontends_of` does, and nothing for a Service that cannot become rules."""
        self.invalid.pop(key, None)
        try:
            wanted, local = frontends_of(self._services.get(key), self._slices.of(key), self.node)
            validate_frontends(wanted)
        except ValueError as error:
            self.invalid[key] = str(error)
        except (LookupError, TypeError, AttributeError) as error:
            self.invalid[key] = f"the Service or an EndpointSlice is malformed: {error!r}"
        else:
            return wanted, local
        return {}, set()

    def _plan(self, key: ObjectKey, changed: dict[str, None]) -> None:
        wanted, local = self._frontends_of(key)
        if local or key in self._local:
            self._set_local(key, local)
        for address in self._addresses.pop(key, ()):
            if address in wanted:
                continue
            if self._owners[address] == key:
                del self._owners[address], self.frontends[address]
                self._outdated.update(dict.fromkeys(self._rivals.pop(address, ())))
                changed[address] = None
            else:
                self._rivals[address].discard(key)
        if wanted:
            self._addresses[key] = tuple(wanted)
        for address, frontend in wanted.items():
            owner = self._owners.setdefault(address, key)
            if owner is not key and owner != key:
                stays = owner in self._services and self._age(owner) < self._age(key)
                self._rivals[address].add(key if stays else owner)
                if stays:
                    continue
                self._owners[address] = key
            if self.frontends.get(address) != frontend:
                self.frontends[address] = frontend
                changed[address] = None
