"""Translates names, networks, ports and domains into Services, NetworkPolicies and Ingresses.

Only a domain, and `ports` that Docker would open to all, make a port public.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.applications.compose.isolation import (
    check_external_networks,
    is_internal,
    service_policies,
    tasks_policy,
)
from decube.applications.compose.options import parse_domain, parse_redirect, read_service_options
from decube.applications.compose.proxy_labels import check_proxy_labels, read_password
from decube.applications.compose.service_names import address_service, ordinary_names
from decube.applications.compose.values import hashed_secret
from decube.applications.names import KEY_ANNOTATION, labels_of, new_object, without_empty
from decube.model.addons import sites

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.applications.compose.inputs import Inputs
    from decube.applications.compose.options import Domain, Options
    from decube.applications.compose.project import Findings, Model, Project, Service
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
    inputs: Inputs, domains: Sequence[Domain], findings: Findings
) -> list[Object]:
    """Return the Services, NetworkPolicies and Ingresses of a project, with their passwords."""
    project, options = inputs.project, inputs.options
    redirects = _resolve_redirects(options, domains, findings)
    objects = [tasks_policy(project)] if options.isolation else []
    published: dict[tuple[int, str], str] = {}
    for service in project.services:
        labels = labels_of(project.name, service.name)
        ports = ports_of(service)
        if len(ports) > _PORTS_MAX:
            findings.error(service.path("ports"), f"the limit is {_PORTS_MAX} ports")
        spec: Object = {"clusterIP": "None"}
        if service.model.get("expose") and ports:
            spec = {"ports": _service_ports([port._replace(public=port.target) for port in ports])}
        names = ordinary_names(project, service, findings)
        objects += [_service(name, labels, spec) for name in names]
        own = [domain for domain in domains if domain.service == service.key]
        check_proxy_labels(project, service, findings, has_domain=bool(own))
        if public := _public_ports(service, own, findings, has_ingress=bool(domains)):
            spec = {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False}
            spec["ports"] = _service_ports(public)
            objects.append(_service(f"{service.name}-published", labels, spec))
            objects[-1]["metadata"]["annotations"] = {KEY_ANNOTATION: service.path("ports")}
        for port in public:
            if published.setdefault((port.public, port.protocol), service.key) != service.key:
                findings.error(service.path("ports"), f"another service publishes {port.public}")
        if own:
            # By name, so that old and new pods both get requests while the number changes.
            spec = {"ports": [{"name": "http", "port": 80, "targetPort": HTTP_PORT_NAME}]}
            objects.append(_service(f"{service.name}-http", labels, spec))
            objects += _sites(inputs, service, own, redirects, findings)
        if service.model.get("network_mode") != "host":
            objects.append(address_service(project, service, is_isolated=options.isolation))
            if options.isolation:
                objects += service_policies(project, service, _open_ports(public, own))
    check_external_networks(project, findings)
    return objects


def _resolve_redirects(
    options: Options, domains: Sequence[Domain], findings: Findings
) -> dict[str, str]:
    """Return the target of each host. An environment with other domains gets none of them."""
    redirects, own, key = dict[str, str](), {d.host for d in domains}, "x-decube.redirects"
    for host, target in map(parse_redirect, options.redirects):
        if target not in own:
            findings.warn(
                key, f"{host} is not redirected: {target} is no domain of this deployment"
            )
        elif host in own or host in redirects:
            findings.error(key, f"{host} is given twice, here or as a domain")
        else:
            redirects[host] = target
    return redirects


def _sites(
    inputs: Inputs,
    service: Service,
    domains: Sequence[Domain],
    redirects: Mapping[str, str],
    findings: Findings,
) -> list[Object]:
    """Return the Ingresses of a service's domains and their redirects, and its password."""
    labels, hosts = labels_of(inputs.project.name, service.name), [d.host for d in domains]
    objects, annotations = [], {}
    if content := read_password(inputs.project, service, findings):
        objects.append(hashed_secret(f"{service.name}-password", labels, content, inputs.salt))
        annotations[sites.PASSWORD_ANNOTATION] = objects[0]["metadata"]["name"]
        annotations[sites.MIDDLEWARES_ANNOTATION] = sites.PENDING_MIDDLEWARE
    objects += [_ingress(host, labels, service.name, inputs.options, annotations) for host in hosts]
    return objects + [
        _ingress(host, labels, "", inputs.options, {sites.REDIRECT_ANNOTATION: target})
        for host, target in redirects.items()
        if target in hosts
    ]


def _open_ports(public: Sequence[Port], domains: Sequence[Domain]) -> list[Object]:
    """Return the ports of a service's pods that all may reach, as those of a NetworkPolicy."""
    targets: list[tuple[int | str, str]] = [(port.target, port.protocol) for port in public]
    if domains:
        # An old pod has another number while that changes, or no name before the first domain.
        targets += [(domains[0].port, "TCP"), (HTTP_PORT_NAME, "TCP")]
    return [{"port": port, "protocol": protocol} for port, protocol in dict.fromkeys(targets)]


def _public_ports(
    service: Service, domains: Sequence[Domain], findings: Findings, *, has_ingress: bool
) -> list[Port]:
    for index, entry in enumerate(service.model.get("ports") or ()):
        has_domain = any(entry["target"] == domain.port for domain in domains)
        address = _only_address(service, entry)
        if address and not (_is_loopback(address) or has_domain or is_internal(service)):
            message = (
                f"a port cannot be published only on {address}: remove the address to publish "
                "it on all, or write 127.0.0.1 to keep it private"
            )
            findings.error(service.path(f"ports[{index}]"), message)
        elif reason := _why_private(service, entry):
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
    if public and read_service_options(service).passwords:
        record = findings.warn if domains else findings.error
        record(service.path("ports"), "a published port has no password; only a domain has")
    return public


def _why_private(service: Service, entry: Model) -> str:
    """Return why Docker would not open an entry of `ports` to other machines, or ""."""
    if is_internal(service):
        return "because all networks of the service are internal"
    if address := _only_address(service, entry):
        return f"because it is only for {address}"
    return "" if _published_port(entry) else "without `published`"


def _only_address(service: Service, entry: Model) -> str:
    """Return the one address of the machine on which Docker would open a port, or ""."""
    outward = [network for network in service.networks if not network.get("internal")]
    defaults = [(network.get("driver_opts") or {}).get(_DEFAULT_HOST_IP, "") for network in outward]
    addresses = [entry["host_ip"]] if entry.get("host_ip") else defaults
    return next((address for address in addresses if address not in _ALL_ADDRESSES), "")


def _is_loopback(address: str) -> bool:
    return address.startswith("127.") or address == "::1"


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


def _ingress(
    host: str,
    labels: dict[str, str],
    service: str,
    options: Options,
    annotations: Mapping[str, str],
) -> Object:
    """Return the Ingress of one host, so that a wrong DNS record delays no other certificate."""
    issuer = options.certificate
    if issuer == "auto":
        issuer = "cluster-ca" if "." not in host or host.endswith(_PRIVATE_ENDINGS) else "acme"
    backend = {"service": {"name": f"{service}-http", "port": {"name": "http"}}}
    paths = [{"path": "/", "pathType": "Prefix", "backend": backend}]
    tls = [] if issuer == "none" else [{"hosts": [host], "secretName": f"{host}-tls"}]
    rule = {"host": host, "http": {"paths": paths}} if service else {"host": host}
    spec = without_empty({"rules": [rule], "tls": tls})
    ingress = new_object("Ingress", host, labels, spec=spec)
    if tls:
        annotations = {**annotations, "decube.io/certificate": issuer}
    if annotations:
        ingress["metadata"]["annotations"] = dict(annotations)
    return ingress
