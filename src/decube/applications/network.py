"""Translates names, ports and domains into Services and an Ingress.

A service's name is a headless Service, which reaches all its ports. Only `expose` makes it a
virtual address. Only a domain, and `ports` that Docker would open to all, make a port public.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.applications.names import labels_of, new_object, service_name, without_empty
from decube.applications.options import parse_domain

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.applications.options import Domain, Options
    from decube.applications.project import Findings, Model, Project, Service
    from decube.client.kubernetes.resource import Object

HTTP_PORT_NAME: Final = "http"
_ALL_ADDRESSES: Final = ("", "0.0.0.0", "::")  # noqa: S104 - compared, not bound
_DEFAULT_HOST_IP: Final = "com.docker.network.bridge.host_binding_ipv4"
_INGRESS_PORTS: Final = (80, 443)
_USUAL_HTTP_PORTS: Final = (80, 8080, 8000, 3000, 5000)
_PRIVATE_ENDINGS: Final = (".local", ".localhost", ".internal", ".lan", ".home.arpa", ".test")
_PORTS_MAX: Final = 200


class Port(NamedTuple):
    """A port of a container. `public` is 0 if it is private."""

    target: int
    protocol: str
    public: int = 0


def ports_of(service: Service) -> list[Port]:
    """Return the ports in `ports` and `expose`."""
    ports = []
    for entry in service.model.get("ports") or ():
        public = 0 if _why_private(service, entry) else _published_port(entry)
        ports.append(Port(entry["target"], entry.get("protocol", "tcp").upper(), public))
    for entry in service.model.get("expose") or ():
        numbers, _, protocol = str(entry).partition("/")
        first, _, last = numbers.partition("-")
        if first.isdecimal() and (last or first).isdecimal():
            span = range(int(first), int(last or first) + 1)[: _PORTS_MAX + 1]
            ports += [Port(number, protocol.upper() or "TCP") for number in span]
    return list(dict.fromkeys(ports))


def resolve_domains(project: Project, options: Options, findings: Findings) -> list[Domain]:
    """Return the domains with their services and ports. Private ones are never inferred."""
    services = {service.key: service for service in project.services}
    resolved: dict[str, Domain] = {}
    for domain in map(parse_domain, options.domains):
        key = f"domain {domain.host}"
        if domain.service and domain.service not in services:
            findings.error(key, f"there is no service {domain.service}")
            continue
        candidates = [
            (service.key, port)
            for service in ([services[domain.service]] if domain.service else services.values())
            for port in ports_of(service)
            if port.protocol == "TCP" and (port.public or domain.service)
        ]
        chosen = (domain.service, domain.port) if domain.port else _infer_backend(candidates)
        if chosen is None:
            example = f"{domain.service or 'SERVICE'}:PORT={domain.host}"
            findings.error(key, f"cannot tell which port serves HTTP; write {example}")
        elif domain.host in resolved:
            findings.error(key, "it is given twice")
        elif any(d.service == chosen[0] and d.port != chosen[1] for d in resolved.values()):
            findings.error(key, f"all domains of {chosen[0]} must use the same port")
        else:
            resolved[domain.host] = domain._replace(service=chosen[0], port=chosen[1])
    return list(resolved.values())


def _infer_backend(candidates: Sequence[tuple[str, Port]]) -> tuple[str, int] | None:
    for matches in (
        candidates,
        [item for item in candidates if item[1].public == _INGRESS_PORTS[0]],
        [item for item in candidates if item[1].target in _USUAL_HTTP_PORTS],
    ):
        if len(backends := {(name, port.target) for name, port in matches}) == 1:
            return backends.pop()
    return None


def translate_network(
    project: Project, domains: Sequence[Domain], options: Options, findings: Findings
) -> list[Object]:
    """Return the Services and Ingresses of a project."""
    objects = []
    memberships = {frozenset(service.model.get("networks") or ()) for service in project.services}
    if any(
        first and second and not first & second for first in memberships for second in memberships
    ):
        findings.warn("networks", "they do not separate services: all can reach each other")
    published: dict[tuple[int, str], str] = {}
    for service in project.services:
        labels = labels_of(project.name, service.name)
        ports = ports_of(service)
        if len(ports) > _PORTS_MAX:
            findings.error(service.path("ports"), f"the limit is {_PORTS_MAX} ports")
        spec: Object = {"clusterIP": "None"}
        if service.model.get("expose") and ports:
            spec = {"ports": _service_ports([port._replace(public=port.target) for port in ports])}
        objects += [_service(name, labels, spec) for name in _names(project, service, findings)]
        own = [domain for domain in domains if domain.service == service.key]
        if public := _public_ports(service, own, findings, has_ingress=bool(domains)):
            spec = {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False}
            spec["ports"] = _service_ports(public)
            objects.append(_service(f"{service.name}-published", labels, spec))
        for port in public:
            if published.setdefault((port.public, port.protocol), service.key) != service.key:
                findings.error(service.path("ports"), f"another service publishes {port.public}")
        if own:
            # By name, so that old and new pods both get requests while the number changes.
            spec = {"ports": [{"name": "http", "port": 80, "targetPort": HTTP_PORT_NAME}]}
            objects.append(_service(f"{service.name}-http", labels, spec))
            objects += [_ingress(domain.host, labels, service.name, options) for domain in own]
    return objects


def _names(project: Project, service: Service, findings: Findings) -> list[str]:
    model = service.model
    names = {service.key: f"services.{service.key}"}
    for key in ("container_name", "hostname"):
        names.setdefault(model.get(key) or service.key, service.path(key))
    for network, settings in (model.get("networks") or {}).items():
        for alias in (settings or {}).get("aliases") or ():
            names.setdefault(alias, service.path(f"networks.{network}.aliases"))
    for other in project.services:
        for target, _, alias in (link.partition(":") for link in other.model.get("links") or ()):
            if target == service.key and alias:
                names.setdefault(alias, other.path("links"))
    for name, key in names.items():
        if service_name(name) != name.lower():
            findings.warn(key, f"{name} is no DNS label: other services must use {service.name}")
    valid = (name.lower() for name in names if service_name(name) == name.lower())
    return list(dict.fromkeys((service.name, *valid)))


def _public_ports(
    service: Service, domains: Sequence[Domain], findings: Findings, *, has_ingress: bool
) -> list[Port]:
    for index, entry in enumerate(service.model.get("ports") or ()):
        if reason := _why_private(service, entry):
            forward = f"`decube port-forward deploy/{service.name} {entry['target']}` reaches it"
            findings.warn(service.path(f"ports[{index}]"), f"stays private {reason}; {forward}")
    public = []
    for port in ports_of(service):
        is_tcp = port.protocol == "TCP"
        if not port.public or (is_tcp and any(port.target == domain.port for domain in domains)):
            continue
        if has_ingress and is_tcp and port.public in _INGRESS_PORTS:
            record = findings.warn if domains else findings.error
            record(service.path("ports"), f"{port.public} is not published: domains use this port")
        else:
            public.append(port)
    return public


def _why_private(service: Service, entry: Model) -> str:
    """Return why Docker would not open an entry of `ports` to other machines, or ""."""
    outward = [network for network in service.networks if not network.get("internal")]
    if service.networks and not outward:
        return "because all networks of the service are internal"
    defaults = [(network.get("driver_opts") or {}).get(_DEFAULT_HOST_IP, "") for network in outward]
    for address in [entry["host_ip"]] if entry.get("host_ip") else defaults:
        if address not in _ALL_ADDRESSES:
            return f"because it is only for {address}"
    return "" if _published_port(entry) else "without `published`"


def _published_port(entry: Model) -> int:
    return int(str(entry.get("published") or 0).partition("-")[0])


def _service_ports(ports: Sequence[Port]) -> list[Object]:
    by_name = {f"{port.protocol.lower()}-{port.public}": port for port in ports}
    return [
        {"name": name, "port": port.public, "protocol": port.protocol, "targetPort": port.target}
        for name, port in by_name.items()
    ]


def _service(name: str, labels: dict[str, str], spec: Object) -> Object:
    return new_object("Service", name, labels, spec={"selector": labels, **spec})


def _ingress(host: str, labels: dict[str, str], service: str, options: Options) -> Object:
    """Return the Ingress of one host, so that a wrong DNS record delays no other certificate."""
    issuer = options.certificate
    if issuer == "auto":
        issuer = "cluster-ca" if "." not in host or host.endswith(_PRIVATE_ENDINGS) else "acme"
    backend = {"service": {"name": f"{service}-http", "port": {"name": "http"}}}
    paths = [{"path": "/", "pathType": "Prefix", "backend": backend}]
    tls = [] if issuer == "none" else [{"hosts": [host], "secretName": f"{host}-tls"}]
    spec = without_empty({"rules": [{"host": host, "http": {"paths": paths}}], "tls": tls})
    ingress = new_object("Ingress", host, labels, spec=spec)
    if tls:
        ingress["metadata"]["annotations"] = {"decube.io/certificate": issuer}
    return ingress
