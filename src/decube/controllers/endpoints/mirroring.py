"""Mirrors the user-written Endpoints of Services without a selector to EndpointSlices.

The service proxy and DNS read only EndpointSlices.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, override

from decube.controllers.endpoints.controller import ENDPOINTS_MANAGED_BY, LAST_CHANGE_TRIGGER_TIME
from decube.controllers.endpoints.slices import (
    SLICE_MANAGED_BY,
    DesiredEndpoint,
    EndpointSliceTemplate,
    list_owned_and_stale_slices,
    plan_endpoint_slice_sync,
)
from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import ReconcilePlan, Step, plan_delete
from decube.controllers.runtime.watches import (
    Watch,
    map_endpoint_slice_to_service,
    map_object_to_own_key,
    spec_labels_or_owners_changed,
)
from decube.controllers.workloads.counts import omit_empty_fields
from decube.kit.net.ip_families import IP_FAMILIES, ip_family_of
from decube.kube.api import Endpoint, EndpointPort, Endpoints
from decube.kube.kinds import ENDPOINT_SLICES, ENDPOINTS, SERVICES
from decube.kube.metadata import (
    LAST_APPLIED_ANNOTATION,
    annotations_of,
    key_of,
    labels_of,
    name_of,
    uid_of,
)
from decube.kube.networks import SERVICE_NAME

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.controllers.runtime.snapshot import CacheSnapshot
    from decube.kube.metadata import ObjectKey

SKIP_MIRROR_LABEL: Final = "endpointslice.kubernetes.io/skip-mirror"
_LEADER_ELECTION_ANNOTATION: Final = "control-plane.alpha.kubernetes.io/leader"
_ANNOTATIONS_TO_SKIP: Final = (LAST_CHANGE_TRIGGER_TIME, LAST_APPLIED_ANNOTATION)
_MANAGED_BY: Final = "endpointslicemirroring-controller.k8s.io"
_ENDPOINTS_PER_SLICE_MAX: Final = 1000


class EndpointSliceMirroringController(Controller[Endpoints]):
    """Keeps the mirrored EndpointSlices current, and deletes the Endpoints of deleted Services."""

    name = "endpointslice-mirroring-controller"
    event_source = "endpoint-slice-mirroring-controller"
    kind = ENDPOINTS
    watches = (
        Watch(SERVICES, map_object_to_own_key, spec_labels_or_owners_changed),
        Watch(ENDPOINT_SLICES, map_endpoint_slice_to_service),
    )

    def __init__(self) -> None:
        self._uids_seen_with_service: dict[ObjectKey, str] = {}

    @override
    def drop_state_of_deleted_object(self, key: ObjectKey) -> None:
        self._uids_seen_with_service.pop(key, None)

    @override
    def plan(self, endpoints: Endpoints, snapshot: CacheSnapshot) -> ReconcilePlan:
        service = snapshot.get(SERVICES, *key_of(endpoints))
        slices, stale = list_owned_and_stale_slices(endpoints, _MANAGED_BY, snapshot)
        labels, annotations = labels_of(endpoints), annotations_of(endpoints)
        if service is None:
            # Users may create the Endpoints before the Service. But mirrored slices prove that the
            # Service existed, and caches never go back in time.
            had_service = (
                bool(slices)
                or ENDPOINTS_MANAGED_BY.items() <= labels.items()
                or self._uids_seen_with_service.get(key_of(endpoints)) == uid_of(endpoints)
            )
            return ReconcilePlan([plan_delete(endpoints)] if had_service else [])
        if not service["spec"].get("selector"):
            self._uids_seen_with_service[key_of(endpoints)] = uid_of(endpoints)
        should_mirror = not (
            service["spec"].get("selector")
            or labels.get(SKIP_MIRROR_LABEL) == "true"
            or _LEADER_ELECTION_ANNOTATION in annotations
        )
        labels = {**labels, SERVICE_NAME: name_of(endpoints), SLICE_MANAGED_BY: _MANAGED_BY}
        annotations = {
            name: value for name, value in annotations.items() if name not in _ANNOTATIONS_TO_SKIP
        }
        steps: list[Step] = [*map(plan_delete, stale)]
        for family in IP_FAMILIES:
            steps += plan_endpoint_slice_sync(
                EndpointSliceTemplate(
                    endpoints, labels, annotations, family, _ENDPOINTS_PER_SLICE_MAX
                ),
                _endpoints_to_slice_endpoints(endpoints, family) if should_mirror else (),
                [stored for stored in slices if stored["addressType"] == family],
            )
        return ReconcilePlan(steps)


def _endpoints_to_slice_endpoints(endpoints: Endpoints, family: str) -> Iterator[DesiredEndpoint]:
    """Convert an Endpoints object's addresses of one IP family to EndpointSlice endpoints."""
    for subset in endpoints.get("subsets", ()):
        ports: list[EndpointPort] = [{"name": "", **port} for port in subset.get("ports", ())]
        ready, not_ready = subset.get("addresses", []), subset.get("notReadyAddresses", [])
        for position, address in enumerate([*ready, *not_ready]):
            if ip_family_of(address["ip"]) == family:
                endpoint: Endpoint = {
                    "addresses": [address["ip"]],
                    "conditions": {"ready": position < len(ready)},
                    "hostname": address.get("hostname", ""),
                    "targetRef": address.get("targetRef", {}),
                    "nodeName": address.get("nodeName", ""),
                }
                yield DesiredEndpoint(omit_empty_fields(endpoint), ports)
