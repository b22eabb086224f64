"""Tables of services, their addresses, and volumes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.apiserver.tables.columns import (
    AGE,
    NAME,
    NONE,
    Column,
    at,
    listed,
    number_of,
    selector,
)

if TYPE_CHECKING:
    from datetime import datetime

    from decube.parts.orchestrator.model.metadata import Object

_MODES: Final = {
    "ReadWriteOnce": "RWO",
    "ReadOnlyMany": "ROX",
    "ReadWriteMany": "RWX",
    "ReadWriteOncePod": "RWOP",
}


def _balancers(item: Object) -> list[str]:
    """Return the addresses of a load balancer."""
    ingress = item.get("status", {}).get("loadBalancer", {}).get("ingress") or ()
    return sorted({one.get("ip") or one.get("hostname", "") for one in ingress} - {""})


def _external_ip(service: Object, _: datetime) -> str:
    spec = service["spec"]
    if spec.get("type") == "ExternalName":
        return str(spec.get("externalName", ""))
    addresses = list(spec.get("externalIPs") or ())
    if spec.get("type") != "LoadBalancer":
        return ",".join(addresses) or NONE
    return ",".join([*_balancers(service), *addresses]) or "<pending>"


def _ports(service: Object, _: datetime) -> str:
    def shown(port: dict[str, Any]) -> str:
        node_port = f":{port['nodePort']}" if port.get("nodePort") else ""
        return f"{port['port']}{node_port}/{port.get('protocol', 'TCP')}"

    return ",".join(map(shown, service["spec"].get("ports") or ())) or NONE


def _service_selector(service: Object, _: datetime) -> str:
    labels = service["spec"].get("selector") or {}
    return ",".join(f"{key}={value}" for key, value in sorted(labels.items())) or NONE


def _endpoints(item: Object, _: datetime) -> str:
    return listed(
        f"{address['ip']}:{port['port']}" if port else address["ip"]
        for subset in item.get("subsets") or ()
        for port in subset.get("ports") or (None,)
        for address in subset.get("addresses") or ()
    )


def _slice_ports(item: Object, _: datetime) -> str:
    ports = item.get("ports") or ()
    found = listed(str(port.get("port") or port.get("name") or "*") for port in ports)
    return found.replace(NONE, "<unset>")


def _slice_addresses(item: Object, _: datetime) -> str:
    addresses = (one for endpoint in item["endpoints"] or () for one in endpoint["addresses"])
    return listed(addresses).replace(NONE, "<unset>")


def _hosts(ingress: Object, _: datetime) -> str:
    hosts = [rule["host"] for rule in ingress["spec"].get("rules") or () if rule.get("host")]
    return listed(hosts) if hosts else "*"


def _modes(item: Any, _: datetime) -> str:  # noqa: ANN401 - a volume or a claim
    found = item.get("status", {}).get("accessModes") or item["spec"].get("accessModes") or ()
    if item["kind"] == "PersistentVolumeClaim" and not item["spec"].get("volumeName"):
        return ""
    return ",".join(short for mode, short in _MODES.items() if mode in found)


def _phase(item: Object, now: datetime) -> str:
    is_deleted = bool(item["metadata"].get("deletionTimestamp"))
    return "Terminating" if is_deleted else str(at("status.phase")(item, now))


def _claim(volume: Object, _: datetime) -> str:
    claim = volume["spec"].get("claimRef")
    return f"{claim.get('namespace', '')}/{claim.get('name', '')}" if claim else ""


_VOLUME_MODE: Final = Column("VolumeMode", at("spec.volumeMode", "<unset>"), is_wide=True)
_CLASSES: Final = (
    Column("StorageClass", at("spec.storageClassName")),
    Column("VolumeAttributesClass", at("spec.volumeAttributesClassName", "<unset>")),
)
NETWORK: Final = {
    "services": (
        NAME,
        Column("Type", at("spec.type")),
        Column("Cluster-IP", at("spec.clusterIP", NONE)),
        Column("External-IP", _external_ip),
        Column("Port(s)", _ports),
        AGE,
        Column("Selector", _service_selector, is_wide=True),
    ),
    "endpoints": (NAME, Column("Endpoints", _endpoints), AGE),
    "endpointslices.discovery.k8s.io": (
        NAME,
        Column("AddressType", at("addressType")),
        Column("Ports", _slice_ports),
        Column("Endpoints", _slice_addresses),
        AGE,
    ),
    "ingresses.networking.k8s.io": (
        NAME,
        Column("Class", at("spec.ingressClassName", NONE)),
        Column("Hosts", _hosts),
        Column("Address", lambda item, _: ",".join(_balancers(item))),
        Column("Ports", lambda item, _: "80, 443" if item["spec"].get("tls") else "80"),
        AGE,
    ),
    "ingressclasses.networking.k8s.io": (
        NAME,
        Column("Controller", at("spec.controller")),
        AGE,
    ),
    "networkpolicies.networking.k8s.io": (
        NAME,
        selector("spec.podSelector", name="Pod-Selector", is_wide=False),
        AGE,
    ),
    "persistentvolumes": (
        NAME,
        Column("Capacity", at("spec.capacity.storage")),
        Column("Access Modes", _modes),
        Column("Reclaim Policy", at("spec.persistentVolumeReclaimPolicy")),
        Column("Status", _phase),
        Column("Claim", _claim),
        *_CLASSES,
        Column("Reason", at("status.reason")),
        AGE,
        _VOLUME_MODE,
    ),
    "persistentvolumeclaims": (
        NAME,
        Column("Status", _phase),
        Column("Volume", at("spec.volumeName")),
        Column("Capacity", at("status.capacity.storage")),
        Column("Access Modes", _modes),
        *_CLASSES,
        AGE,
        _VOLUME_MODE,
    ),
    "storageclasses.storage.k8s.io": (
        NAME,
        Column("Provisioner", at("provisioner")),
        Column("ReclaimPolicy", at("reclaimPolicy", "Delete")),
        Column("VolumeBindingMode", at("volumeBindingMode", "Immediate")),
        Column("AllowVolumeExpansion", at("allowVolumeExpansion", default=False)),
        AGE,
    ),
    "csinodes.storage.k8s.io": (
        NAME,
        Column("Drivers", number_of("spec.drivers"), "integer"),
        AGE,
    ),
}
