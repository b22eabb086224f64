"""Turns the picked devices of a claim into its `status.allocation`."""

from __future__ import annotations

import uuid
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.metadata import Object
    from decube.scheduler.devices.allocator import Pick
    from decube.scheduler.devices.requests import Alternative


def new_allocation(claim: Object, picks: Sequence[Pick], node: str, now: str) -> Object:
    """Return the `AllocationResult` of a claim whose pod has been given a node."""
    metadata = claim["metadata"]
    seed = f"{metadata['namespace']}/{metadata['name']}/{metadata.get('uid')}/{now}"
    devices = {
        "results": [_new_result(pick, f"{seed}/{index}") for index, pick in enumerate(picks)],
        "config": _configurations(claim, list(dict.fromkeys(pick.request for pick in picks))),
    }
    allocation = {"devices": _without_empty(devices), "allocationTimestamp": now}
    return allocation | _without_empty({"nodeSelector": _node_selector(picks, node)})


def _new_result(pick: Pick, seed: str) -> Object:
    request, device, amounts = pick
    result = {
        "request": request.name,
        **dict(zip(("driver", "pool", "device"), device.id, strict=True)),
        "adminAccess": request.is_admin,
        "tolerations": request.spec.get("tolerations"),
        "bindingConditions": device.spec.get("bindingConditions"),
        "bindingFailureConditions": device.spec.get("bindingFailureConditions"),
    }
    if amounts is not None:
        result["shareID"] = str(uuid.uuid5(uuid.NAMESPACE_URL, seed))
        result["consumedCapacity"] = {name: str(amount) for name, amount in amounts.items()}
    return _without_empty(result)


def _configurations(claim: Object, requests: Sequence[Alternative]) -> list[Object]:
    """Return the configurations of the classes, and then the claim's, which override them."""
    by_class: dict[str, list[Alternative]] = {}
    for request in requests:
        by_class.setdefault(request.spec["deviceClassName"], []).append(request)
    configurations = [
        {"source": "FromClass", "requests": [request.name for request in users], **config}
        for users in by_class.values()
        for config in users[0].device_class["spec"].get("config") or ()
    ]
    configurations += [
        {"source": "FromClaim", **config}
        for config in claim["spec"]["devices"].get("config") or ()
        if not requests or any(request.is_among(config.get("requests")) for request in requests)
    ]
    for config in configurations:
        if all(request.is_among(config.get("requests")) for request in requests):
            config.pop("requests", None)
    return configurations


def _node_selector(picks: Sequence[Pick], node: str) -> Object | None:
    """Return the nodes that can use all the devices, or None if all nodes can."""
    term: Object = {}
    for device in (pick.device for pick in picks):
        terms = device.nodes.get("nodeSelector", {}).get("nodeSelectorTerms") or ()
        if "nodeName" in device.nodes or device.spec.get("bindsToNode") or len(terms) > 1:
            term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
            break
        for field, requirements in terms[0].items() if terms else ():
            merged = term.setdefault(field, [])
            merged += [item for item in requirements if item not in merged]
    return {"nodeSelectorTerms": [term]} if term else None


def _without_empty(fields: Object) -> Object:
    return {name: value for name, value in fields.items() if value}
