"""Copies the Endpoints that users write for Services without a selector to EndpointSlices.

Only these are read by what sends requests to endpoints. The Endpoints of a deleted Service go too.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.controllers.endpoint_pods import TRIGGER_TIME
from decube.parts.orchestrator.controllers.endpoints.controller import MANAGED
from decube.parts.orchestrator.controllers.endpoints.slices import (
    MANAGED_BY,
    Offer,
    Owner,
    plan_slices,
)
from decube.parts.orchestrator.controllers.runtime.plan import Plan, removal_of
from decube.parts.orchestrator.model.kinds import ENDPOINT_SLICES, ENDPOINTS, SERVICES
from decube.parts.orchestrator.model.metadata import key_of, name_of
from decube.parts.orchestrator.model.networks import SERVICE_NAME

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.plan import Step
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

SKIP_MIRROR: Final = "endpointslice.kubernetes.io/skip-mirror"
_LEADER: Final = "control-plane.alpha.kubernetes.io/leader"
_NOT_COPIED: Final = (TRIGGER_TIME, "kubectl.kubernetes.io/last-applied-configuration")
_MANAGER: Final = "endpointslicemirroring-controller.k8s.io"
_SIZE_MAX: Final = 1000


class EndpointMirrors:
    """Keeps the copies of Endpoints."""

    kind = ENDPOINTS
    uses = (SERVICES, ENDPOINT_SLICES)
    specs_only = (SERVICES,)

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return the Endpoints of a Service or slice."""
        namespace, name = kind.parse_key(entry.row.key)
        yield (
            namespace,
            entry.view.labels.get(SERVICE_NAME, "") if kind is ENDPOINT_SLICES else name,
        )

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the changes of the copies, or the end of Endpoints without a Service.

        Users may write the Endpoints first. But if there are copies, there was a Service: caches
        never become older than what a plan saw.
        """
        service, slices = world.get(SERVICES, *key_of(item)), world.owned(ENDPOINT_SLICES, item)
        labels = item["metadata"].get("labels", {})
        if service is None:
            had_service = bool(slices) or MANAGED.items() <= labels.items()
            return Plan([removal_of(item)] if had_service else [])
        annotations = item["metadata"].get("annotations", {})
        is_copied = not (
            service["spec"].get("selector")
            or labels.get(SKIP_MIRROR) == "true"
            or _LEADER in annotations
        )
        steps: list[Step] = []
        for family in ("IPv4", "IPv6"):
            own = {SERVICE_NAME: name_of(item), MANAGED_BY: _MANAGER}
            copied = {name: text for name, text in annotations.items() if name not in _NOT_COPIED}
            owner = Owner(item, {**labels, **own}, copied, family, _SIZE_MAX)
            present = [one for one in slices if one["addressType"] == family]
            offers = _offers(item, is_version_6=family == "IPv6") if is_copied else ()
            steps += plan_slices(owner, offers, present)
        return Plan(steps)


def _offers(item: Object, *, is_version_6: bool) -> Iterator[Offer]:
    """Return the addresses of one family."""
    for subset in item.get("subsets", ()):
        ports = [{"name": "", **port} for port in subset.get("ports", ())]
        for name, is_ready in (("addresses", True), ("notReadyAddresses", False)):
            for address in subset.get(name, ()):
                if (":" in address["ip"]) is is_version_6:
                    yield Offer(_endpoint(address, is_ready=is_ready), ports)


def _endpoint(address: Object, *, is_ready: bool) -> Object:
    names = ("hostname", "targetRef", "nodeName")
    return {
        "addresses": [address["ip"]],
        "conditions": {"ready": is_ready},
        **{name: address[name] for name in names if address.get(name)},
    }
