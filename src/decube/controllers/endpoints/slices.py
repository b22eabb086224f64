"""Distributes endpoints over EndpointSlices with as few writes as possible.

All endpoints of a slice have the same ports. An endpoint stays in its slice, because every change
of a slice is sent to every node. Like upstream's `reconcileByPortMapping`.
"""

from __future__ import annotations

from itertools import groupby
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple, cast

import msgspec

from decube.controllers.runtime.plan import CreateStep, Step, plan_delete, plan_update
from decube.kube.api import Endpoint, EndpointPort, Endpoints, EndpointSlice, Service
from decube.kube.kinds import ENDPOINT_SLICES
from decube.kube.metadata import (
    annotations_of,
    controller_of,
    is_terminating,
    labels_of,
    name_of,
    namespace_of,
    new_controller_reference,
    uid_of,
    with_metadata,
)
from decube.kube.networks import SERVICE_NAME
from decube.kube.schema.json_values import deep_copy
from decube.model.selector import Selector

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.controllers.runtime.snapshot import CacheSnapshot

SLICE_MANAGED_BY: Final = "endpointslice.kubernetes.io/managed-by"


class DesiredEndpoint(NamedTuple):
    """An endpoint and the ports that it serves."""

    endpoint: Endpoint
    ports: list[EndpointPort]


class EndpointSliceTemplate(NamedTuple):
    """The owner, metadata, address type and capacity of the EndpointSlices to write.

    A mirrored slice has exactly the `annotations`. Any other gains them with its next change.
    """

    owner: Service | Endpoints
    labels: dict[str, str]
    annotations: dict[str, str]
    address_type: str = "IPv4"
    max_endpoints: int = 100


class _DesiredEndpointSlice(NamedTuple):
    """The desired content of an EndpointSlice. `stored` is None if it has yet to be created."""

    stored: EndpointSlice | None
    ports: list[EndpointPort]
    endpoints: list[Endpoint]

    @property
    def has_changed_endpoints(self) -> bool:
        """Whether the desired endpoints differ from the stored ones."""
        return self.stored is None or self.endpoints != (self.stored["endpoints"] or [])


def list_owned_and_stale_slices(
    owner: Service | Endpoints, managed_by: str, snapshot: CacheSnapshot
) -> tuple[list[EndpointSlice], list[EndpointSlice]]:
    """Return a Service's EndpointSlices as two lists: those that `owner` controls, and stale ones.

    Selects by the `service-name` and `managed-by` labels, not by owner: other controllers' slices
    can have the same owner, and a slice restored without its owner reference still gets traffic.
    """
    selector = Selector.equal_to({SERVICE_NAME: name_of(owner), SLICE_MANAGED_BY: managed_by})
    owned, stale = [], []
    for stored in snapshot.list_by_selector(ENDPOINT_SLICES, namespace_of(owner), selector):
        reference = controller_of(stored)
        if reference is not None and reference["uid"] == uid_of(owner):
            owned.append(stored)
        elif not is_terminating(stored) and not is_terminating(owner):
            stale.append(stored)
    return owned, stale


def plan_endpoint_slice_sync(
    template: EndpointSliceTemplate, desired: Iterable[DesiredEndpoint], slices: list[EndpointSlice]
) -> list[Step]:
    """Return the writes after which the EndpointSlices contain exactly the desired endpoints."""
    desired_by_ports: dict[bytes, list[DesiredEndpoint]] = {}
    for ports, group in groupby(desired, attrgetter("ports")):
        desired_by_ports.setdefault(_port_set_key(ports), []).extend(group)
    slices_by_ports: dict[bytes, list[EndpointSlice]] = {key: [] for key in desired_by_ports}
    unused: list[EndpointSlice] = []
    for stored in slices:
        slices_by_ports.get(_port_set_key(stored["ports"]), unused).append(stored)
    planned_slices = [
        planned
        for key, endpoints in desired_by_ports.items()
        for planned in _distribute_endpoints_over_slices(
            endpoints, slices_by_ports[key], template.max_endpoints
        )
    ]
    unused += [
        planned.stored for planned in planned_slices if planned.stored and not planned.endpoints
    ]
    steps: list[Step] = []
    for planned in planned_slices:
        if planned.endpoints:
            # One update of an unused slice replaces a delete and a create.
            target = planned.stored or (unused.pop() if unused else None)
            steps += _plan_slice_create_or_update(template, planned._replace(stored=target))
    return [*steps, *map(plan_delete, unused)]


def plan_placeholder_endpoint_slice(
    template: EndpointSliceTemplate, slices: list[EndpointSlice]
) -> list[Step]:
    """Return the writes that leave one empty EndpointSlice, for a Service without endpoints."""
    placeholder = _DesiredEndpointSlice(slices[0] if slices else None, [], [])
    return [*_plan_slice_create_or_update(template, placeholder), *map(plan_delete, slices[1:])]


def _port_set_key(ports: Iterable[Mapping[str, object]] | None) -> bytes:
    return b"".join(sorted(msgspec.json.encode(port, order="sorted") for port in ports or ()))


def _endpoint_ip_and_pod_uid(endpoint: Endpoint) -> tuple[str, str]:
    return endpoint["addresses"][0], endpoint.get("targetRef", {}).get("uid", "")


def _distribute_endpoints_over_slices(
    desired: list[DesiredEndpoint], slices: list[EndpointSlice], max_endpoints: int
) -> list[_DesiredEndpointSlice]:
    """Distribute endpoints with equal ports over EndpointSlices, filling existing slices first."""
    ports = desired[0].ports
    by_key = {_endpoint_ip_and_pod_uid(endpoint): endpoint for endpoint, _ in desired}
    planned_slices = []
    for stored in sorted(slices, key=name_of):
        kept = [
            by_key.pop(_endpoint_ip_and_pod_uid(old), None) for old in stored["endpoints"] or ()
        ]
        planned_slices.append(_DesiredEndpointSlice(stored, ports, [*filter(None, kept)]))
    unassigned = list(by_key.values())

    def fill_endpoint_slice(planned: _DesiredEndpointSlice) -> None:
        capacity = max_endpoints - len(planned.endpoints)
        planned.endpoints.extend(unassigned[:capacity])
        del unassigned[:capacity]

    fullest_first = sorted(planned_slices, key=lambda planned: -len(planned.endpoints))
    for planned in fullest_first:
        if planned.has_changed_endpoints and planned.endpoints:
            fill_endpoint_slice(planned)
    for planned in fullest_first:
        if unassigned and len(unassigned) + len(planned.endpoints) <= max_endpoints:
            fill_endpoint_slice(planned)
    while unassigned:
        planned_slices.append(_DesiredEndpointSlice(None, ports, []))
        fill_endpoint_slice(planned_slices[-1])
    return planned_slices


def _plan_slice_create_or_update(
    template: EndpointSliceTemplate, planned: _DesiredEndpointSlice
) -> list[Step]:
    """Return the create or update of an EndpointSlice, or nothing if it is up to date."""
    # Go encodes both fields as null when they are empty.
    content = cast(
        EndpointSlice, {"ports": planned.ports or None, "endpoints": planned.endpoints or None}
    )
    if planned.stored is None:
        if is_terminating(template.owner):
            return []
        new: EndpointSlice = {
            "metadata": {
                "generateName": f"{name_of(template.owner)}-",
                "namespace": namespace_of(template.owner),
                "labels": template.labels,
                "annotations": template.annotations,
                "ownerReferences": [new_controller_reference(template.owner)],
            },
            "addressType": template.address_type,
            **deep_copy(content),
        }
        return [CreateStep(ENDPOINT_SLICES, new)]
    is_mirrored = template.owner["kind"] == "Endpoints"
    if (
        not planned.has_changed_endpoints
        and _port_set_key(planned.stored["ports"]) == _port_set_key(planned.ports)
        and labels_of(planned.stored) == template.labels
        and (not is_mirrored or annotations_of(planned.stored) == template.annotations)
    ):
        return []

    def mutate(current: EndpointSlice) -> EndpointSlice:
        annotations = {**({} if is_mirrored else annotations_of(current)), **template.annotations}
        current = with_metadata(current, {"labels": template.labels, "annotations": annotations})
        return {**current, **deep_copy(content)}

    return [plan_update(planned.stored, mutate)]
