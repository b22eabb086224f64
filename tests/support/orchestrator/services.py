"""Services and EndpointSlices, as a server returns them."""

from __future__ import annotations

from typing import Any

from decube.client.kubernetes.informer import Change
from decube.kube.metadata import key_of

Object = dict[str, Any]
ADDRESS = "10.96.0.20"
CREATED = "2026-01-01T00:00:00Z"


def service(name: str = "web", address: str = ADDRESS, **spec: Any) -> Object:  # noqa: ANN401
    """Return a Service with port 80 and target port 8080."""
    ports = [{"port": 80, "protocol": "TCP", "targetPort": 8080}]
    return {
        "metadata": {"namespace": "default", "name": name, "creationTimestamp": CREATED},
        "spec": {
            "type": "ClusterIP",
            "clusterIP": address,
            "clusterIPs": [address],
            "ports": ports,
            "sessionAffinity": "None",
            "internalTrafficPolicy": "Cluster",
            **spec,
        },
        "status": {"loadBalancer": {}},
    }


def endpoint(address: str, node: str = "", **conditions: bool) -> Object:
    """Return an endpoint, which is ready unless the conditions differ."""
    state = {"ready": True, "serving": True, "terminating": False, **conditions}
    return {"addresses": [address], "conditions": state, **({"nodeName": node} if node else {})}


def slice_of(name: str, *endpoints: Object, protocol: str = "TCP", suffix: str = "a") -> Object:
    """Return the EndpointSlice of a Service, with port 8080."""
    labels = {"kubernetes.io/service-name": name}
    is_ipv6 = any(":" in ip for item in endpoints for ip in item["addresses"])
    return {
        "metadata": {"namespace": "default", "name": f"{name}-{suffix}", "labels": labels},
        "addressType": "IPv6" if is_ipv6 else "IPv4",
        "ports": [{"name": "", "port": 8080, "protocol": protocol}],
        "endpoints": list(endpoints),
    }


def node(name: str, address: str, pod_range: str) -> Object:
    """Return a Node."""
    return {
        "metadata": {"name": name},
        "spec": {"podCIDR": pod_range, "podCIDRs": [pod_range]},
        "status": {"addresses": [{"type": "InternalIP", "address": address}]},
    }


def changes(*items: Object) -> list[Change]:
    """Return objects as changes."""
    return [Change(key_of(item), item) for item in items]
