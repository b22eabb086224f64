"""Which pods belong to a Service, and what its endpoints say about them."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.model.selector import Selector
from decube.parts.orchestrator.model.kinds import PODS, SERVICES
from decube.parts.orchestrator.model.pods import is_terminal

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey

HEADLESS: Final = "service.kubernetes.io/headless"
_SERVICES_MAX: Final = 4096
TRIGGER_TIME: Final = "endpoints.kubernetes.io/last-change-trigger-time"


class _Spec(msgspec.Struct):
    selector: dict[str, str] | None = None


class _Service(msgspec.Struct):
    spec: _Spec = msgspec.field(default_factory=_Spec)


_DECODER: Final = msgspec.json.Decoder(_Service)


def has_endpoints(service: Object) -> bool:
    """Return whether controllers keep the endpoints of a Service. Others belong to users."""
    return service["spec"]["type"] != "ExternalName" and bool(service["spec"].get("selector"))


def services_of(namespace: str, labels: Mapping[str, str], world: Snapshot) -> Iterator[ObjectKey]:
    """Return the Services that select a pod."""
    for entry in world.entries_in(SERVICES, namespace):
        wanted = _selector_in(entry.row.value)
        if wanted and wanted.items() <= labels.items():
            yield SERVICES.parse_key(entry.row.key)


@lru_cache(_SERVICES_MAX)
def _selector_in(value: bytes) -> dict[str, str] | None:
    """Return the selector of a stored Service. Each change of a pod asks for all of them."""
    return _DECODER.decode(value).spec.selector


def pods_of(service: Object, world: Snapshot) -> list[Object]:
    """Return the pods of a Service that have an address and have not finished, by name."""
    selector = Selector.equal_to(service["spec"]["selector"])
    found = world.selected(PODS, service["metadata"]["namespace"], selector)
    return [pod for pod in found if not is_terminal(pod) and addresses_of(pod)]


def addresses_of(pod: Object) -> list[str]:
    """Return the IPv4 addresses of a pod."""
    status = pod.get("status", {})
    found = status.get("podIPs") or [{"ip": status.get("podIP", "")}]
    return [one["ip"] for one in found if one["ip"] and ":" not in one["ip"]]


def reference_to(pod: Object) -> dict[str, str]:
    """Return the reference from an endpoint to its pod."""
    metadata = pod["metadata"]
    return {
        "kind": "Pod",
        "namespace": metadata["namespace"],
        "name": metadata["name"],
        "uid": metadata["uid"],
    }


def host_name(pod: Object, service: Object) -> dict[str, str]:
    """Return the name of a pod in the domain of a Service, if it has one."""
    spec = pod["spec"]
    if spec.get("hostname") and spec.get("subdomain") == service["metadata"]["name"]:
        return {"hostname": spec["hostname"]}
    return {}


def ports_of(service: Object, pod: Object) -> list[dict[str, Any]]:
    """Return the ports of a Service with the numbers that they have in a pod.

    Names that the pod does not have are left out.
    """
    found = []
    for port in service["spec"].get("ports", ()):
        target = port["targetPort"]
        number = target if isinstance(target, int) else _named(target, port["protocol"], pod)
        if number is not None:
            application = {"appProtocol": port["appProtocol"]} if "appProtocol" in port else {}
            name, protocol = port.get("name", ""), port["protocol"]
            found.append({"name": name, "port": number, "protocol": protocol, **application})
    return found


def _named(name: str, protocol: str, pod: Object) -> int | None:
    """Return the number of a container's port. Init containers count if they keep running."""
    spec = pod["spec"]
    sidecars = (
        one for one in spec.get("initContainers", ()) if one.get("restartPolicy") == "Always"
    )
    for container in (*spec["containers"], *sidecars):
        for port in container.get("ports", ()):
            if (port.get("name"), port.get("protocol", "TCP")) == (name, protocol):
                number: int = port["containerPort"]
                return number
    return None


def labels_of(service: Object, own: Mapping[str, str]) -> dict[str, str]:
    """Return the labels of what belongs to a Service: those of the Service, and its own ones."""
    labels = {**service["metadata"].get("labels", {}), **own}
    labels.pop(HEADLESS, None)
    if service["spec"].get("clusterIP", "None") == "None":
        labels[HEADLESS] = ""
    return labels


def trigger_time(service: Object, pods: list[Object]) -> str:
    """Return when the last pod became ready or unready, or the Service was created."""
    times: list[str] = [
        condition.get("lastTransitionTime") or ""
        for pod in pods
        for condition in pod["status"].get("conditions", ())
        if condition["type"] == "Ready"
    ]
    created: str = service["metadata"]["creationTimestamp"]
    return max([created, *times])
