"""Services with endpoints, and the DNS responses for their names, parsed by dnspython."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import dns.message
import dns.rcode

from decube.agent.dns.messages import encode_response, parse_query
from decube.agent.dns.zone import ClusterDnsZone, service_dns_records_by_name

if TYPE_CHECKING:
    from dns.message import Message

    from decube.agent.dns.messages import DnsQuery


def service(name: str, *ports: dict[str, Any], **spec: Any) -> dict[str, Any]:  # noqa: ANN401
    """Return a service in the namespace `default`."""
    return {
        "metadata": {"namespace": "default", "name": name},
        "spec": {"type": "ClusterIP", "ports": list(ports), **spec},
    }


def endpoint(address: str, hostname: str = "", *, ready: bool | None = True) -> dict[str, Any]:
    """Return a pod of a service."""
    conditions = {} if ready is None else {"ready": ready}
    named = {"hostname": hostname} if hostname else {}
    return {"addresses": [address], "conditions": conditions, **named}


def endpoint_slice(*endpoints: dict[str, Any], ports: Any = None) -> dict[str, Any]:  # noqa: ANN401
    """Return an EndpointSlice."""
    return {"addressType": "IPv4", "endpoints": list(endpoints), "ports": ports}


def zone_of(*services: tuple[dict[str, Any], list[dict[str, Any]]]) -> ClusterDnsZone:
    """Return a complete zone with services and their slices."""
    zone = ClusterDnsZone("cluster.local", "10.96.0.10")
    zone.has_synced = True
    for item, slices in services:
        key = item["metadata"]["namespace"], item["metadata"]["name"]
        zone.replace_service_records(key, service_dns_records_by_name(item, slices, zone.domain))
    return zone


def question(name: str, kind: str = "A", payload: int = 0) -> DnsQuery:
    """Return a query as the server parses it; `payload` is the size that EDNS allows."""
    message = dns.message.make_query(name, kind, use_edns=0 if payload else False, payload=payload)
    return parse_query(message.to_wire())


def ask(zone: ClusterDnsZone, name: str, kind: str = "A", payload: int = 0) -> Message:
    """Return the response of a zone as it is sent over UDP."""
    asked = question(name, kind, payload)
    answer = zone.lookup(asked)
    assert answer is not None, f"{name} is not a name of the cluster"
    return dns.message.from_wire(encode_response(asked, answer, asked.udp_size_max))


def texts(message: Message) -> list[str]:
    """Return the error code of a response, or its records without owners."""
    code = dns.rcode.to_text(message.rcode())
    records = [f"{found.to_text()}" for group in message.answer for found in group]
    return sorted(records) if code == "NOERROR" else [code]
