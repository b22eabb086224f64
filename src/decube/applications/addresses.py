"""The addresses and URLs at which an application is served."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.client.kubernetes.resource import Object

_HTTP_PORTS: Final = (80, 3000, 5000, 8000, 8080)


def urls_of(objects: Iterable[Object]) -> list[str]:
    """Return the domains of an application, and the first address of each published port."""
    domains, ports = [], []
    for obj in objects:
        spec = obj.get("spec") or {}
        if obj["kind"] == "Ingress":
            scheme = "https" if spec.get("tls") else "http"
            domains += [f"{scheme}://{rule['host']}" for rule in spec["rules"] if "http" in rule]
        elif obj["kind"] == "Service":
            for address in addresses_of(obj)[:1]:
                host = f"[{address}]" if ":" in address else address
                ports += [f"{_scheme_of(port)}://{host}:{port['port']}" for port in spec["ports"]]
    return [*domains, *ports]


def _scheme_of(port: Object) -> str:
    is_http = port["protocol"] == "TCP" and {port["port"], port["targetPort"]} & set(_HTTP_PORTS)
    return "http" if is_http else str(port["protocol"].lower())


def addresses_of(obj: Object) -> list[str]:
    """Return the addresses at which a Service or an Ingress is served."""
    entries = obj.get("status", {}).get("loadBalancer", {}).get("ingress") or ()
    return [entry.get("ip") or entry["hostname"] for entry in entries]
