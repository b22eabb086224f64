"""The group `networking.k8s.io`: Ingresses, NetworkPolicies, IPAddresses and ServiceCIDRs."""

from __future__ import annotations

import ipaddress
from ipaddress import ip_network
from typing import TYPE_CHECKING, Any, Final, cast

from decube.kube.api import Ingress, IngressClass, IPAddress, NetworkPolicy, ServiceCIDR
from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.metadata import Object, annotations_of
from decube.kube.protocols import PROTOCOLS
from decube.kube.validation import formats
from decube.kube.validation.load_balancers import validate_load_balancer_ingress
from decube.kube.validation.metadata import validate_label_selector
from decube.kube.validation.values import (
    ip_address_error,
    validate_cidr,
    validate_port,
    validate_port_name,
    validate_required_string_format,
    validate_string_format,
)
from decube.kube.validation.warnings.fields import non_canonical_ipv6_warnings
from decube.registry.strategies.base import StatuslessStrategy, Strategy

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from decube.kube.api import (
        HTTPIngressPath,
        IngressBackend,
        IngressRule,
        IPBlock,
        NetworkPolicyPeer,
        NetworkPolicyPort,
    )

INGRESS_CLASS_ANNOTATION: Final = "kubernetes.io/ingress.class"
_PATH_TYPES: Final = frozenset({"Exact", "ImplementationSpecific", "Prefix"})
_INVALID_PATH_SEQUENCES: Final = ("//", "/./", "/../", "%2f", "%2F")
_PARAMETER_SCOPES: Final = ("Cluster", "Namespace")
_INVALID_WILDCARD: Final = (
    "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which "
    "must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric "
    "character (e.g. '*.example.com', regex used for validation is "
    r"'\*\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
)
_POLICY_TYPES: Final = ("Ingress", "Egress")
_PEER_FIELDS: Final = {"ingress": "from", "egress": "to"}
_PARENT_REF: Final = "spec.parentRef"
_CIDRS: Final = "spec.cidrs"
_CIDRS_MAX: Final = 2


class IngressStrategy(Strategy[Ingress]):
    """The strategy of Ingresses."""

    status_updates_metadata = True

    def validate(self, ingress: Ingress, errors: FieldErrorList) -> None:
        """Validate the default backend, rules, TLS entries and class name."""
        spec = ingress["spec"]
        if "defaultBackend" in spec:
            _validate_ingress_backend(spec["defaultBackend"], "spec.defaultBackend", errors)
        elif not spec.get("rules"):
            errors.invalid("spec", None, "either `defaultBackend` or `rules` must be specified")
        for index, rule in enumerate(spec.get("rules", ())):
            _validate_ingress_rule(rule, f"spec.rules[{index}]", errors)
        for index, tls in enumerate(spec.get("tls", ())):
            tls_path = f"spec.tls[{index}]"
            for host_index, host in enumerate(tls.get("hosts", ())):
                validate_string_format(
                    host, _ingress_host_error, f"{tls_path}.hosts[{host_index}]", errors
                )
            if name := tls.get("secretName"):
                validate_string_format(name, formats.subdomain, f"{tls_path}.secretName", errors)
        if "ingressClassName" in spec:
            validate_string_format(
                spec["ingressClassName"], formats.subdomain, "spec.ingressClassName", errors
            )

    def validate_create(self, ingress: Ingress, errors: FieldErrorList) -> None:
        """Validate a new Ingress, and that its class annotation matches `spec.ingressClassName`."""
        self.validate(ingress, errors)
        annotation = annotations_of(ingress).get(INGRESS_CLASS_ANNOTATION)
        if (
            annotation is not None
            and ingress["spec"].get("ingressClassName", annotation) != annotation
        ):
            detail = "must match `ingressClassName` when both are specified"
            errors.invalid(f"annotations.{INGRESS_CLASS_ANNOTATION}", annotation, detail)

    def validate_status_update(
        self, ingress: Ingress, _old: Ingress, errors: FieldErrorList
    ) -> None:
        """Validate the IPs and hostnames in `status.loadBalancer.ingress`."""
        for index, entry in enumerate(ingress["status"].get("loadBalancer", {}).get("ingress", ())):
            validate_load_balancer_ingress(entry, f"status.loadBalancer.ingress[{index}]", errors)

    def warnings_on_create(self, ingress: Ingress) -> Iterator[str]:
        """Warn if an Ingress uses the deprecated class annotation without `ingressClassName`."""
        has_annotation = INGRESS_CLASS_ANNOTATION in annotations_of(ingress)
        if has_annotation and "ingressClassName" not in ingress["spec"]:
            yield (
                f'annotation "{INGRESS_CLASS_ANNOTATION}" is deprecated, please use '
                "'spec.ingressClassName' instead"
            )


class IngressClassStrategy(Strategy[IngressClass]):
    """The strategy of IngressClasses."""

    def set_defaults(self, ingress_class: IngressClass) -> None:
        """Default `spec.parameters.scope` to `Cluster`."""
        parameters = ingress_class["spec"].get("parameters")
        if parameters is not None and parameters.get("scope") is None:
            parameters["scope"] = "Cluster"

    def validate(self, ingress_class: IngressClass, errors: FieldErrorList) -> None:
        """Validate `spec.controller` and the reference to the parameters."""
        spec, path = ingress_class["spec"], "spec.parameters"
        validate_required_string_format(
            spec.get("controller"), formats.domain_prefixed_path_error, "spec.controller", errors
        )
        if (parameters := spec.get("parameters")) is None:
            return
        _validate_typed_object_reference(parameters, path, errors)
        scope, namespace = parameters["scope"], parameters.get("namespace")
        if scope not in _PARAMETER_SCOPES:
            errors.unsupported(f"{path}.scope", scope, _PARAMETER_SCOPES)
        elif scope == "Cluster":
            if namespace is not None:
                errors.forbidden(f"{path}.namespace", "`parameters.scope` is set to 'Cluster'")
        elif namespace is None:
            errors.required(f"{path}.namespace", "`parameters.scope` is set to 'Namespace'")
        else:
            validate_string_format(namespace, formats.dns_label_error, f"{path}.namespace", errors)

    def validate_against_old_object(
        self, ingress_class: IngressClass, old: IngressClass, errors: FieldErrorList
    ) -> None:
        """Validate that `spec.controller` is unchanged."""
        name = ingress_class["spec"].get("controller")
        if name != old["spec"].get("controller"):
            errors.invalid("spec.controller", name, IMMUTABLE)


def _validate_typed_object_reference(
    reference: Mapping[str, Any], path: str, errors: FieldErrorList
) -> None:
    if reference.get("apiGroup") is not None:
        validate_string_format(reference["apiGroup"], formats.subdomain, f"{path}.apiGroup", errors)
    for name in ("kind", "name"):
        validate_required_string_format(
            reference[name], formats.path_segment_error, f"{path}.{name}", errors
        )


def _ingress_host_error(host: str) -> str:
    if "*" not in host:
        return formats.subdomain(host)
    return "" if host.startswith("*.") and not formats.subdomain(host[2:]) else _INVALID_WILDCARD


def _validate_ingress_rule(rule: IngressRule, path: str, errors: FieldErrorList) -> None:
    if host := rule.get("host"):
        if not ip_address_error(host):
            errors.invalid(f"{path}.host", host, "must be a DNS name, not an IP address")
        validate_string_format(host, _ingress_host_error, f"{path}.host", errors)
    if "http" not in rule:
        return
    http_paths = rule["http"].get("paths") or ()
    if not http_paths:
        errors.required(f"{path}.http.paths")
    for index, http_path in enumerate(http_paths):
        _validate_http_path(http_path, f"{path}.http.paths[{index}]", errors)


def _validate_http_path(http_path: HTTPIngressPath, path: str, errors: FieldErrorList) -> None:
    path_type, url_path = http_path.get("pathType"), http_path.get("path", "")
    if path_type is None:
        errors.required(f"{path}.pathType", "pathType must be specified")
        return
    is_unrestricted = path_type == "ImplementationSpecific"
    if path_type not in _PATH_TYPES:
        errors.unsupported(f"{path}.pathType", path_type, _PATH_TYPES)
    elif not url_path.startswith("/") and (url_path or not is_unrestricted):
        errors.invalid(f"{path}.path", url_path, "must be an absolute path")
    if path_type in _PATH_TYPES and not is_unrestricted:
        for sequence in _INVALID_PATH_SEQUENCES:
            if sequence in url_path:
                errors.invalid(f"{path}.path", url_path, f"must not contain '{sequence}'")
        for suffix in ("/..", "/."):
            if url_path.endswith(suffix):
                errors.invalid(f"{path}.path", url_path, f"cannot end with '{suffix}'")
    _validate_ingress_backend(http_path["backend"], f"{path}.backend", errors)


def _validate_ingress_backend(backend: IngressBackend, path: str, errors: FieldErrorList) -> None:
    service = backend.get("service")
    if service is None:
        if "resource" in backend:
            _validate_typed_object_reference(backend["resource"], f"{path}.resource", errors)
        else:
            errors.invalid(path, "", "resource or service backend is required")
        return
    if "resource" in backend:
        errors.invalid(path, "", "cannot set both resource and service backends")
        return
    if service["name"]:
        validate_string_format(
            service["name"], formats.dns_label_error, f"{path}.service.name", errors
        )
    else:
        errors.required(f"{path}.service.name")
    name, port_number = service["port"].get("name"), service["port"].get("number")
    if name and port_number:
        errors.invalid(path, "", "cannot set both port name & port number")
    elif name:
        validate_port_name(name, f"{path}.service.port.name", errors)
    elif port_number:
        validate_port(port_number, f"{path}.service.port.number", errors)
    else:
        errors.required(path, "port name or number is required")


class NetworkPolicyStrategy(Strategy[NetworkPolicy]):
    """The strategy of NetworkPolicies."""

    def set_defaults(self, policy: NetworkPolicy) -> None:
        """Default the ports' `protocol` to TCP, and `policyTypes` from the rules."""
        spec = policy["spec"]
        for direction in _PEER_FIELDS:
            for rule in cast("Object", spec).get(direction, ()):
                for port in rule.get("ports", ()):
                    port.setdefault("protocol", "TCP")
        if not spec.get("policyTypes"):
            spec["policyTypes"] = ["Ingress", *(["Egress"] if spec.get("egress") else [])]

    def validate(self, policy: NetworkPolicy, errors: FieldErrorList) -> None:
        """Validate the pod selector, the ingress and egress rules, and `policyTypes`."""
        spec = policy["spec"]
        validate_label_selector(spec.get("podSelector"), "spec.podSelector", errors)
        for direction, peers in _PEER_FIELDS.items():
            for index, rule in enumerate(cast("Object", spec).get(direction, ())):
                rule_path = f"spec.{direction}[{index}]"
                for position, port in enumerate(rule.get("ports", ())):
                    _validate_network_policy_port(port, f"{rule_path}.ports[{position}]", errors)
                for position, peer in enumerate(rule.get(peers, ())):
                    _validate_network_policy_peer(peer, f"{rule_path}.{peers}[{position}]", errors)
        types = spec.get("policyTypes", ())
        if len(types) > len(_POLICY_TYPES):
            errors.invalid("spec.policyTypes", types, "may not specify more than two policyTypes")
            return
        for index, policy_type in enumerate(types):
            if policy_type not in _POLICY_TYPES:
                errors.unsupported(f"spec.policyTypes[{index}]", policy_type, _POLICY_TYPES)

    def warnings(self, policy: NetworkPolicy) -> Iterator[str]:
        """Warn about an IPv6 `ipBlock.cidr` that is not in canonical form."""
        for direction, peers in _PEER_FIELDS.items():
            for index, rule in enumerate(cast("Object", policy["spec"]).get(direction, ())):
                for position, peer in enumerate(rule.get(peers, ())):
                    path = f"spec.{direction}[{index}].{peers}[{position}].ipBlock.cidr"
                    yield from non_canonical_ipv6_warnings(
                        peer.get("ipBlock", {}).get("cidr", ""), path
                    )


def _validate_network_policy_port(
    port: NetworkPolicyPort, path: str, errors: FieldErrorList
) -> None:
    if port.get("protocol", "TCP") not in PROTOCOLS:
        errors.unsupported(f"{path}.protocol", port["protocol"], ("TCP", "UDP", "SCTP"))
    first, last = port.get("port"), port.get("endPort")
    if isinstance(first, int):
        validate_port(first, f"{path}.port", errors)
        if last is not None:
            if last < first:
                detail = "must be greater than or equal to `port`"
                errors.invalid(f"{path}.endPort", last, detail)
            validate_port(last, f"{path}.endPort", errors)
        return
    if last is not None:
        state = "not specified" if first is None else "non-numeric"
        detail = f"may not be specified when `port` is {state}"
        errors.invalid(f"{path}.endPort", last, detail)
    if first is not None:
        validate_port_name(first, f"{path}.port", errors)


def _validate_network_policy_peer(
    peer: NetworkPolicyPeer, path: str, errors: FieldErrorList
) -> None:
    validate_label_selector(peer.get("podSelector"), f"{path}.podSelector", errors)
    validate_label_selector(peer.get("namespaceSelector"), f"{path}.namespaceSelector", errors)
    block = peer.get("ipBlock")
    if block is not None:
        _validate_ip_block(block, f"{path}.ipBlock", errors)
    if not peer:
        errors.required(path, "must specify a peer")
    elif block is not None and len(peer) > 1:
        errors.forbidden(path, "may not specify both ipBlock and another peer")


def _validate_ip_block(block: IPBlock, path: str, errors: FieldErrorList) -> None:
    """Validate an `ipBlock`: its `cidr`, and that each `except` is a strict subset of it."""
    if not block.get("cidr"):
        errors.required(f"{path}.cidr")
        return
    cidr_errors = FieldErrorList()
    validate_cidr(block["cidr"], f"{path}.cidr", cidr_errors)
    errors += cidr_errors
    for index, excepted in enumerate(block.get("except", ())):
        field_path, except_errors = f"{path}.except[{index}]", FieldErrorList()
        validate_cidr(excepted, field_path, except_errors)
        errors += except_errors
        if cidr_errors or except_errors:
            continue
        network, subnet = ip_network(block["cidr"]), ip_network(excepted)
        is_inside = subnet.version == network.version and subnet.network_address in network
        if not is_inside or subnet.prefixlen <= network.prefixlen:
            errors.invalid(field_path, excepted, "must be a strict subset of `cidr`")


def _ip_address_name_error(name: str) -> str:
    """Return the error message for an IPAddress's name, which must be a canonical IP address."""
    if problem := ip_address_error(name):
        return problem
    canonical_form = str(ipaddress.ip_address(name))
    return "" if canonical_form == name else f'must be in canonical form ("{canonical_form}")'


class IPAddressStrategy(StatuslessStrategy[IPAddress]):
    """The strategy of IPAddresses, which record the owner of an allocated address."""

    validate_name: Callable[[str], str] = staticmethod(_ip_address_name_error)

    def validate(self, address: IPAddress, errors: FieldErrorList) -> None:
        """Validate an IPAddress's `spec.parentRef`."""
        parent = address["spec"].get("parentRef")
        if parent is None:
            errors.required(_PARENT_REF)
            return
        if parent.get("group"):
            validate_string_format(
                parent["group"], formats.subdomain, f"{_PARENT_REF}.group", errors
            )
        for name in ("resource", "name", "namespace"):
            if parent.get(name):
                validate_string_format(
                    parent[name], formats.path_segment_error, f"{_PARENT_REF}.{name}", errors
                )
            elif name != "namespace":
                errors.required(f"{_PARENT_REF}.{name}")

    def validate_against_old_object(
        self, address: IPAddress, old: IPAddress, errors: FieldErrorList
    ) -> None:
        """Validate that `spec.parentRef` is unchanged."""
        parent = address["spec"].get("parentRef")
        if parent != old["spec"].get("parentRef"):
            errors.invalid(_PARENT_REF, parent, IMMUTABLE)


class ServiceCIDRStrategy(Strategy[ServiceCIDR]):
    """The strategy of ServiceCIDRs, the ranges from which cluster IPs are allocated."""

    has_generation = False

    def validate(self, service_cidr: ServiceCIDR, errors: FieldErrorList) -> None:
        """Validate that `spec.cidrs` has one or two valid CIDRs, at most one per IP family."""
        cidrs = service_cidr["spec"].get("cidrs") or []
        if not cidrs:
            errors.required(_CIDRS, "at least one CIDR required")
        elif len(cidrs) > _CIDRS_MAX:
            errors.invalid(_CIDRS, service_cidr["spec"], f"may only hold up to {_CIDRS_MAX} values")
        else:
            for index, cidr in enumerate(cidrs):
                validate_cidr(cidr, f"{_CIDRS}[{index}]", errors)
            if len({":" in cidr for cidr in cidrs}) < len(cidrs):
                detail = (
                    "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and "
                )
                errors.invalid(_CIDRS, cidrs, f"{detail}2001:db8::/64")

    def validate_against_old_object(
        self, service_cidr: ServiceCIDR, old: ServiceCIDR, errors: FieldErrorList
    ) -> None:
        """Validate that an update keeps a ServiceCIDR's existing CIDRs, and at most adds one."""
        cidrs, old_cidrs = (
            service_cidr["spec"].get("cidrs") or [],
            old["spec"].get("cidrs") or [],
        )
        if len(cidrs) < len(old_cidrs):
            errors.invalid(_CIDRS, cidrs, IMMUTABLE)
        for index, (cidr, old_cidr) in enumerate(zip(cidrs, old_cidrs, strict=False)):
            if cidr != old_cidr:
                errors.invalid(f"{_CIDRS}[{index}]", cidr, IMMUTABLE)
