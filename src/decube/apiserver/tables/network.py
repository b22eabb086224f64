"""The columns of Services, endpoints, Ingresses, volumes and storage classes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.apiserver.tables.columns import (
    AGE,
    NAME,
    NONE,
    Column,
    field_cell_renderer,
    format_truncated_list,
    item_count_cell_renderer,
    selector_column,
)
from decube.kit.net.addresses import Address
from decube.kube.metadata import Object, annotations_of, is_terminating, name_of
from decube.kube.volumes import DEFAULT_STORAGE_CLASS_ANNOTATIONS, storage_class_of

if TYPE_CHECKING:
    from datetime import datetime

    from decube.kube.api import (
        Endpoints,
        EndpointSlice,
        Ingress,
        PersistentVolume,
        Service,
        ServicePort,
    )

_ACCESS_MODE_ABBREVIATIONS: Final = {
    "ReadWriteOnce": "RWO",
    "ReadOnlyMany": "ROX",
    "ReadWriteMany": "RWX",
    "ReadWriteOncePod": "RWOP",
}


def _load_balancer_addresses(obj: Service | Ingress) -> list[str]:
    """Return the IPs or hostnames in `status.loadBalancer.ingress`."""
    entries = obj.get("status", {}).get("loadBalancer", {}).get("ingress") or ()
    return sorted({entry.get("ip") or entry.get("hostname", "") for entry in entries} - {""})


def _format_external_ips(service: Service, _: datetime) -> str:
    spec = service["spec"]
    if spec.get("type") == "ExternalName":
        return str(spec.get("externalName", ""))
    addresses = list(spec.get("externalIPs") or ())
    if spec.get("type") != "LoadBalancer":
        return ",".join(addresses) or NONE
    return ",".join([*_load_balancer_addresses(service), *addresses]) or "<pending>"


def _format_service_ports(service: Service, _: datetime) -> str:
    def format_port(port: ServicePort) -> str:
        node_port = f":{port['nodePort']}" if port.get("nodePort") else ""
        return f"{port['port']}{node_port}/{port.get('protocol', 'TCP')}"

    return ",".join(map(format_port, service["spec"].get("ports") or ())) or NONE


def _format_endpoint_addresses(endpoints: Endpoints, _: datetime) -> str:
    subsets = [
        (subset.get("ports") or (None,), subset.get("addresses") or ())
        for subset in endpoints.get("subsets") or ()
    ]
    pairs = (
        str(Address(address["ip"], port["port"])) if port else address["ip"]
        for ports, ips in subsets
        for port in ports
        for address in ips
    )
    return format_truncated_list(pairs, sum(len(ports) * len(ips) for ports, ips in subsets))


def _format_endpoint_slice_ports(endpoint_slice: EndpointSlice, _: datetime) -> str:
    ports = endpoint_slice.get("ports") or ()
    names = (str(port.get("port") or port.get("name") or "*") for port in ports)
    return format_truncated_list(names, len(ports)).replace(NONE, "<unset>")


def _format_endpoint_slice_addresses(endpoint_slice: EndpointSlice, _: datetime) -> str:
    endpoints = endpoint_slice["endpoints"] or ()
    addresses = [address for endpoint in endpoints for address in endpoint["addresses"]]
    return format_truncated_list(addresses, len(addresses)).replace(NONE, "<unset>")


def _format_ingress_hosts(ingress: Ingress, _: datetime) -> str:
    hosts = [rule["host"] for rule in ingress["spec"].get("rules") or () if rule.get("host")]
    return format_truncated_list(hosts, len(hosts)) if hosts else "*"


def _format_pvc_capacity(claim: Object, _: datetime) -> str:
    capacity: str = claim.get("status", {}).get("capacity", {}).get("storage", "0")
    return capacity if claim["spec"].get("volumeName") else ""


def _format_access_modes(obj: Object, _: datetime) -> str:
    is_claim = obj["kind"] == "PersistentVolumeClaim"
    if is_claim and not obj["spec"].get("volumeName"):
        return ""
    modes = obj.get("status" if is_claim else "spec", {}).get("accessModes") or ()
    return ",".join(short for mode, short in _ACCESS_MODE_ABBREVIATIONS.items() if mode in modes)


def _format_pv_or_pvc_status(obj: Object, now: datetime) -> str:
    return (
        "Terminating" if is_terminating(obj) else str(field_cell_renderer("status.phase")(obj, now))
    )


def _format_pv_claim_ref(volume: PersistentVolume, _: datetime) -> str:
    claim = volume["spec"].get("claimRef")
    return f"{claim.get('namespace', '')}/{claim.get('name', '')}" if claim else ""


def _format_storage_class_name(storage_class: Object, _: datetime) -> str:
    is_default = "true" in map(annotations_of(storage_class).get, DEFAULT_STORAGE_CLASS_ANNOTATIONS)
    return f"{name_of(storage_class)} (default)" if is_default else name_of(storage_class)


def _format_ingress_class_parameters(ingress_class: Object, _: datetime) -> str:
    reference = ingress_class["spec"].get("parameters")
    if reference is None:
        return NONE
    group_kind = ".".join(filter(None, (reference["kind"], reference.get("apiGroup"))))
    return f"{group_kind}/{reference['name']}"


_VOLUME_MODE: Final = Column(
    "VolumeMode", field_cell_renderer("spec.volumeMode", "<unset>"), is_wide=True
)
_CLASSES: Final = (
    Column("StorageClass", lambda obj, _: storage_class_of(obj)),
    Column(
        "VolumeAttributesClass", field_cell_renderer("spec.volumeAttributesClassName", "<unset>")
    ),
)
NETWORK_AND_STORAGE_COLUMNS: Final = {
    "services": (
        NAME,
        Column("Type", field_cell_renderer("spec.type")),
        Column("Cluster-IP", field_cell_renderer("spec.clusterIP", NONE)),
        Column("External-IP", _format_external_ips),
        Column("Port(s)", _format_service_ports),
        AGE,
        selector_column("spec.selector"),
    ),
    "endpoints": (NAME, Column("Endpoints", _format_endpoint_addresses), AGE),
    "endpointslices.discovery.k8s.io": (
        NAME,
        Column("AddressType", field_cell_renderer("addressType")),
        Column("Ports", _format_endpoint_slice_ports),
        Column("Endpoints", _format_endpoint_slice_addresses),
        AGE,
    ),
    "ingresses.networking.k8s.io": (
        NAME,
        Column("Class", field_cell_renderer("spec.ingressClassName", NONE)),
        Column("Hosts", _format_ingress_hosts),
        Column("Address", lambda obj, _: ",".join(_load_balancer_addresses(obj))),
        Column("Ports", lambda obj, _: "80, 443" if obj["spec"].get("tls") else "80"),
        AGE,
    ),
    "ingressclasses.networking.k8s.io": (
        NAME,
        Column("Controller", field_cell_renderer("spec.controller")),
        Column("Parameters", _format_ingress_class_parameters),
        AGE,
    ),
    "networkpolicies.networking.k8s.io": (
        NAME,
        selector_column("spec.podSelector", name="Pod-Selector", is_wide=False),
        AGE,
    ),
    "persistentvolumes": (
        NAME,
        Column("Capacity", field_cell_renderer("spec.capacity.storage")),
        Column("Access Modes", _format_access_modes),
        Column("Reclaim Policy", field_cell_renderer("spec.persistentVolumeReclaimPolicy")),
        Column("Status", _format_pv_or_pvc_status),
        Column("Claim", _format_pv_claim_ref),
        *_CLASSES,
        Column("Reason", field_cell_renderer("status.reason")),
        AGE,
        _VOLUME_MODE,
    ),
    "persistentvolumeclaims": (
        NAME,
        Column("Status", _format_pv_or_pvc_status),
        Column("Volume", field_cell_renderer("spec.volumeName")),
        Column("Capacity", _format_pvc_capacity),
        Column("Access Modes", _format_access_modes),
        *_CLASSES,
        AGE,
        _VOLUME_MODE,
    ),
    "storageclasses.storage.k8s.io": (
        Column("Name", _format_storage_class_name),
        Column("Provisioner", field_cell_renderer("provisioner")),
        Column("ReclaimPolicy", field_cell_renderer("reclaimPolicy", "Delete")),
        Column("VolumeBindingMode", field_cell_renderer("volumeBindingMode", "Immediate")),
        Column("AllowVolumeExpansion", field_cell_renderer("allowVolumeExpansion", default=False)),
        AGE,
    ),
    "csinodes.storage.k8s.io": (
        NAME,
        Column("Drivers", item_count_cell_renderer("spec.drivers"), "integer"),
        AGE,
    ),
}
