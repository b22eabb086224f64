"""Distributes endpoints over EndpointSlices, with as few changes of these as possible.

A slice has endpoints with the same ports. Endpoints stay in their slice, because each change of one
is sent to every node.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.parts.orchestrator.controllers.runtime.plan import Create, change_of, removal_of
from decube.parts.orchestrator.model.kinds import ENDPOINT_SLICES
from decube.parts.orchestrator.model.metadata import controller_reference, name_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.orchestrator.controllers.runtime.plan import Step
    from decube.parts.orchestrator.model.metadata import Object

MANAGED_BY: Final = "endpointslice.kubernetes.io/managed-by"
Ports = list[dict[str, Any]]


class Offer(NamedTuple):
    """An endpoint, and its ports."""

    endpoint: Object
    ports: Ports


class Owner(NamedTuple):
    """Whose slices these are, with the labels and annotations of new ones.

    A slice has at most `size_max` endpoints.
    """

    item: Object
    labels: dict[str, str]
    annotations: dict[str, str]
    address_type: str = "IPv4"
    size_max: int = 100


class _Content(NamedTuple):
    """The new content of a slice; None is one to be created."""

    current: Object | None
    ports: Ports
    endpoints: list[Object]

    @property
    def is_changed(self) -> bool:
        """Whether the endpoints differ from the stored ones."""
        return self.current is None or self.endpoints != (self.current["endpoints"] or [])


def plan_slices(owner: Owner, offers: Iterable[Offer], slices: list[Object]) -> list[Step]:
    """Return the steps after which the slices have exactly these endpoints."""
    wanted: dict[bytes, list[Offer]] = {}
    for offer in offers:
        wanted.setdefault(_ports_key(offer.ports), []).append(offer)
    contents: list[_Content] = []
    unused = []
    present: dict[bytes, list[Object]] = {}
    for one in slices:
        group = present if _ports_key(one["ports"]) in wanted else None
        if group is None:
            unused.append(one)
        else:
            group.setdefault(_ports_key(one["ports"]), []).append(one)
    for key, group_offers in wanted.items():
        contents += _distributed(group_offers, present.get(key, []), owner.size_max)
    unused += [one.current for one in contents if one.current and not one.endpoints]
    steps: list[Step] = []
    for content in contents:
        if content.endpoints:
            # A slice that would be deleted is used again instead of a new one.
            current = content.current or (unused.pop() if unused else None)
            steps += _written(owner, content._replace(current=current))
    return steps + [removal_of(one) for one in unused]


def placeholder(owner: Owner, slices: list[Object]) -> list[Step]:
    """Return the steps after which there is one slice without endpoints."""
    first = slices[0] if slices else None
    return [*_written(owner, _Content(first, [], [])), *map(removal_of, slices[1:])]


def _ports_key(ports: Ports | None) -> bytes:
    return b"".join(sorted(msgspec.json.encode(port, order="sorted") for port in ports or ()))


def _identity(endpoint: Object) -> tuple[str, str]:
    return endpoint["addresses"][0], endpoint.get("targetRef", {}).get("uid", "")


def _distributed(offers: list[Offer], slices: list[Object], size_max: int) -> list[_Content]:
    """Return the new contents of the slices with the same ports."""
    left, ports = {_identity(one.endpoint): one.endpoint for one in offers}, offers[0].ports
    contents = []
    for one in sorted(slices, key=name_of):
        kept = [left.pop(_identity(old), None) for old in one["endpoints"] or ()]
        contents.append(_Content(one, ports, [endpoint for endpoint in kept if endpoint]))
    rest = list(left.values())

    def fill(content: _Content) -> None:
        room = size_max - len(content.endpoints)
        content.endpoints.extend(rest[:room])
        del rest[:room]

    by_size = sorted(contents, key=lambda one: -len(one.endpoints))
    for content in by_size:
        if content.is_changed and content.endpoints:
            fill(content)
    for content in by_size:
        if rest and len(rest) + len(content.endpoints) <= size_max:
            fill(content)
    while rest:
        contents.append(_Content(None, ports, []))
        fill(contents[-1])
    return contents


def _written(owner: Owner, content: _Content) -> list[Step]:
    """Return the step that writes a slice, none if it is as wanted."""
    fields = {"ports": content.ports or None, "endpoints": content.endpoints or None}
    if content.current is None:
        if owner.item["metadata"].get("deletionTimestamp"):
            return []
        metadata = {
            "generateName": f"{name_of(owner.item)}-",
            "namespace": owner.item["metadata"]["namespace"],
            "labels": owner.labels,
            "annotations": owner.annotations,
            "ownerReferences": [controller_reference(owner.item)],
        }
        return [
            Create(
                ENDPOINT_SLICES, {"metadata": metadata, "addressType": owner.address_type, **fields}
            )
        ]
    current = content.current
    is_same = (
        not content.is_changed
        and _ports_key(current["ports"]) == _ports_key(content.ports)
        and current["metadata"].get("labels") == owner.labels
    )
    if is_same:
        return []

    def change(item: Object) -> Object:
        annotations = {**item["metadata"].get("annotations", {}), **owner.annotations}
        metadata = {**item["metadata"], "labels": owner.labels, "annotations": annotations}
        return {**item, "metadata": metadata, **fields}

    return [change_of(current, change)]
