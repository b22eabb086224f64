"""The environment variables of a container."""

from __future__ import annotations

import base64
from collections import ChainMap
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.agent.references import NotConfigured
from decube.parts.orchestrator.agent.runtime.cri_config import expand, limits_of
from decube.parts.orchestrator.model.networks import API_ADDRESS
from decube.parts.orchestrator.model.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.agent.references import References
    from decube.parts.orchestrator.model.metadata import Object

_NANO: Final = 10**9
_API: Final = {
    "metadata": {"name": "kubernetes"},
    "spec": {"clusterIP": API_ADDRESS, "ports": [{"name": "https", "port": 443}]},
}


def links(pod: Object, known: References) -> dict[str, str]:
    """Return the variables that name Services. The API has them even before any is known."""
    found = _links(_API)
    if pod["spec"].get("enableServiceLinks", True):
        for service in known.services(pod["metadata"]["namespace"]):
            found |= _links(service)
    return found


async def variables(
    pod: Object, container: Object, known: References, linked: dict[str, str]
) -> dict[str, str]:
    """Return the own variables of a container, which can refer to `linked` ones.

    Raises `NotConfigured`, and other `DecubeError`s.
    """
    namespace = pod["metadata"]["namespace"]
    found: dict[str, str] = {}
    for source in container.get("envFrom", ()):
        values = await _all_of(source, namespace, known)
        prefix = source.get("prefix", "")
        found |= {f"{prefix}{name}": value for name, value in values.items()}
    for one in container.get("env", ()):
        name, source = one["name"], one.get("valueFrom")
        if source is None:
            found[name] = expand(one.get("value", ""), ChainMap(found, linked))
        elif (value := await _value(source, pod, container, known)) is not None:
            found[name] = value
    return found


async def _all_of(source: Object, namespace: str, known: References) -> dict[str, str]:
    """Return all values of a ConfigMap or Secret."""
    for kind in ("configMapRef", "secretRef"):
        if reference := source.get(kind):
            return await _data(kind[:-3], reference, namespace, known)
    return {}


async def _value(source: Object, pod: Object, container: Object, known: References) -> str | None:
    """Return a value, None if it is optional and missing."""
    if reference := source.get("fieldRef"):
        return field_of(pod, reference["fieldPath"])
    if reference := source.get("resourceFieldRef"):
        return amount_of(pod, container, reference, known.allocatable)
    for kind in ("configMap", "secret"):
        if (reference := source.get(f"{kind}KeyRef")) is None:
            continue
        values = await _data(kind, reference, pod["metadata"]["namespace"], known)
        if reference["key"] in values:
            return values[reference["key"]]
        if not reference.get("optional"):
            place = f"{pod['metadata']['namespace']}/{reference['name']}"
            title = "ConfigMap" if kind == "configMap" else "Secret"
            raise NotConfigured(f"couldn't find key {reference['key']} in {title} {place}")
    return None


async def _data(kind: str, reference: Object, namespace: str, known: References) -> dict[str, str]:
    is_optional = bool(reference.get("optional"))
    found = await known.source(kind, (namespace, reference["name"]), is_optional=is_optional)
    data = found.get("data") or {}
    if kind == "configMap":
        return dict(data)
    return {name: base64.b64decode(value).decode(errors="replace") for name, value in data.items()}


def field_of(pod: Object, path: str) -> str:
    """Return a field of a pod as the downward API shows it."""
    metadata, spec, status = pod["metadata"], pod["spec"], pod.get("status", {})
    simple = {
        "metadata.name": metadata["name"],
        "metadata.namespace": metadata["namespace"],
        "metadata.uid": metadata["uid"],
        "spec.nodeName": spec.get("nodeName", ""),
        "spec.serviceAccountName": spec.get("serviceAccountName", ""),
        "status.hostIP": status.get("hostIP", ""),
        "status.hostIPs": ",".join(one["ip"] for one in status.get("hostIPs", ())),
        "status.podIP": status.get("podIP", ""),
        "status.podIPs": ",".join(one["ip"] for one in status.get("podIPs", ())),
    }
    if path in simple:
        return str(simple[path])
    for part in ("labels", "annotations"):
        values: Mapping[str, str] = metadata.get(part, {})
        if path == f"metadata.{part}":
            return "\n".join(f'{name}="{_quoted(values[name])}"' for name in sorted(values))
        if path.startswith(f"metadata.{part}['"):
            return values.get(path.removeprefix(f"metadata.{part}['").removesuffix("']"), "")
    return ""


def _quoted(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def amount_of(
    pod: Object, container: Object, reference: Object, allocatable: Mapping[str, str]
) -> str:
    """Return a limit or request of a container as a number of its divisor.

    Without a limit, a container can use all that the node has for pods.
    """
    named = reference.get("containerName", container["name"])
    containers = [*pod["spec"]["containers"], *pod["spec"].get("initContainers", ())]
    chosen = next((one for one in containers if one["name"] == named), container)
    side, _, resource = reference["resource"].partition(".")
    amounts = chosen.get("resources", {}).get("requests", {})
    if side == "limits":
        amounts = {**allocatable, **limits_of(pod, chosen)}
    divisor = parse_quantity(str(reference.get("divisor") or "1")).nano or _NANO
    return str(-(-parse_quantity(str(amounts.get(resource, "0"))).nano // divisor))


def _links(service: Object) -> dict[str, str]:
    """Return the variables that Docker's links had."""
    address, ports = service["spec"].get("clusterIP", ""), service["spec"].get("ports") or []
    if address in ("", "None") or not ports:
        return {}
    name = service["metadata"]["name"].upper().replace("-", "_")
    found = {f"{name}_SERVICE_HOST": address, f"{name}_SERVICE_PORT": str(ports[0]["port"])}
    for port in ports:
        if port.get("name"):
            title = port["name"].upper().replace("-", "_")
            found[f"{name}_SERVICE_PORT_{title}"] = str(port["port"])
        protocol = port.get("protocol", "TCP")
        start = f"{name}_PORT_{port['port']}_{protocol}"
        address_of_port = f"{protocol.lower()}://{address}:{port['port']}"
        found.setdefault(f"{name}_PORT", address_of_port)
        found |= {
            start: address_of_port,
            f"{start}_PROTO": protocol.lower(),
            f"{start}_PORT": str(port["port"]),
            f"{start}_ADDR": address,
        }
    return found
