"""Defaulting and validation of a `PodSpec`, in a pod or in the pod template of a workload."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

from decube.kube.pods import DEFAULT_SCHEDULER, PREEMPTION_POLICIES, all_containers
from decube.kube.validation import formats
from decube.kube.validation.containers import (
    ContainerValidationContext,
    set_container_defaults,
    validate_containers,
)
from decube.kube.validation.metadata import validate_labels
from decube.kube.validation.pod_annotations import validate_pod_annotations
from decube.kube.validation.pod_level_resources import validate_pod_level_resources
from decube.kube.validation.resources import (
    round_up_quantities_to_milli,
    round_up_requests_and_limits,
    validate_pod_level_resource_name,
    validate_resource_requirements,
)
from decube.kube.validation.scheduling import (
    validate_affinity,
    validate_tolerations,
    validate_topology_spread_constraints,
)
from decube.kube.validation.security_contexts import (
    validate_os_specific_fields,
    validate_pod_security_context,
)
from decube.kube.validation.values import (
    validate_ip,
    validate_required_string_format,
    validate_string_format,
)
from decube.kube.validation.volumes import set_volume_defaults, validate_volumes

if TYPE_CHECKING:
    from decube.kube.api import PodSpec, PodTemplateSpec
    from decube.kube.field_errors import FieldErrorList

_RESTART_POLICIES: Final = ("Always", "OnFailure", "Never")
CONTAINER_LISTS: Final[tuple[Literal["containers", "initContainers"], ...]] = (
    "containers",
    "initContainers",
)
_OPERATING_SYSTEMS: Final = frozenset({"linux", "windows"})
_DEADLINE_MAX_S: Final = 2**31 - 1
_DNS_POLICIES: Final = ("ClusterFirstWithHostNet", "ClusterFirst", "Default", "None")
_NAMESERVERS_MAX: Final = 3
_SEARCHES_MAX: Final = 32
_SEARCH_LENGTH_MAX: Final = 2048
_HOSTNAME_MAX: Final = 64
_SEARCH_LABEL: Final = "_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?"
_search_domain: Final = formats.RegexFormatValidator(
    rf"{_SEARCH_LABEL}(\.{_SEARCH_LABEL})*",
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' "
    "or '.', and must start and end with an alphanumeric character",
    formats.SUBDOMAIN_MAX,
    "example.com",
)


def set_pod_spec_defaults(spec: PodSpec) -> None:
    """Set the defaults of the spec of a pod or pod template, like `SetDefaults_PodSpec`."""
    account = spec.get("serviceAccountName") or spec.get("serviceAccount")
    if account:
        spec["serviceAccountName"] = spec["serviceAccount"] = account
    spec.setdefault("dnsPolicy", "ClusterFirst")
    spec.setdefault("restartPolicy", "Always")
    spec.setdefault("securityContext", {})
    spec.setdefault("terminationGracePeriodSeconds", 30)
    spec.setdefault("schedulerName", DEFAULT_SCHEDULER)
    for volume in spec.get("volumes", ()):
        set_volume_defaults(volume)
    for container in all_containers(spec):
        set_container_defaults(container)
    if overhead := spec.get("overhead"):
        round_up_quantities_to_milli(overhead)
    if resources := spec.get("resources"):
        round_up_requests_and_limits(resources)


def validate_pod_template(template: PodTemplateSpec, path: str, errors: FieldErrorList) -> None:
    """Validate a pod template, such as a Deployment's, like `ValidatePodTemplateSpec`."""
    metadata = template.get("metadata", {})
    validate_labels(metadata.get("labels"), f"{path}.labels", errors)
    for key in metadata.get("annotations", ()):
        if problem := formats.qualified_name_error(key.lower()):
            errors.invalid(f"{path}.annotations", key, problem)
    validate_pod_annotations(template, f"{path}.annotations", errors)
    validate_pod_spec(template["spec"], f"{path}.spec", errors)
    validate_pod_level_resources(template["spec"], f"{path}.spec", errors)
    if template["spec"].get("ephemeralContainers"):
        detail = "ephemeral containers not allowed in pod template"
        errors.forbidden(f"{path}.spec.ephemeralContainers", detail)


def validate_pod_spec(spec: PodSpec, path: str, errors: FieldErrorList) -> None:
    """Validate a defaulted pod spec, like `ValidatePodSpec`."""
    volumes = {volume["name"]: volume for volume in spec.get("volumes", ())}
    valid = validate_volumes(spec.get("volumes", []), f"{path}.volumes", errors)
    claims = {claim["name"] for claim in spec.get("resourceClaims", ())}
    _validate_resource_claims(spec, f"{path}.resourceClaims", errors)
    validate_containers(ContainerValidationContext(spec, volumes, valid, claims), path, errors)
    if resources := spec.get("resources"):
        validate_resource_requirements(
            resources, f"{path}.resources", errors, validate_pod_level_resource_name
        )
    if overhead := spec.get("overhead"):
        validate_resource_requirements({"limits": overhead}, f"{path}.overhead", errors)
    if spec["restartPolicy"] not in _RESTART_POLICIES:
        errors.unsupported(f"{path}.restartPolicy", spec["restartPolicy"], _RESTART_POLICIES)
    _validate_network_fields(spec, path, errors)
    validate_pod_security_context(spec, path, errors)
    _validate_scheduling_fields(spec, path, errors)
    for name in ("serviceAccountName", "nodeName", "priorityClassName", "runtimeClassName"):
        # Only `runtimeClassName` is a pointer in Go, so that it can be set but empty.
        is_set = spec.get(name) or (name == "runtimeClassName" and name in spec)
        if is_set and (problem := formats.subdomain(spec[name])):
            errors.invalid(f"{path}.{name}", spec[name], problem)
    deadline_s = spec.get("activeDeadlineSeconds")
    if deadline_s is not None and not 1 <= deadline_s <= _DEADLINE_MAX_S:
        detail = f"must be between 1 and {_DEADLINE_MAX_S}, inclusive"
        errors.invalid(f"{path}.activeDeadlineSeconds", deadline_s, detail)
    policy = spec.get("preemptionPolicy", "Never")
    if policy not in PREEMPTION_POLICIES:
        errors.unsupported(f"{path}.preemptionPolicy", policy, PREEMPTION_POLICIES)
    if "os" in spec:
        _validate_os(spec, path, errors)


def _validate_os(spec: PodSpec, path: str, errors: FieldErrorList) -> None:
    if not (name := spec["os"]["name"]):
        errors.required(f"{path}.os.name")
    elif name in _OPERATING_SYSTEMS:
        validate_os_specific_fields(spec, path, errors)
    else:
        errors.unsupported(f"{path}.os", name, _OPERATING_SYSTEMS)


def _validate_scheduling_fields(spec: PodSpec, path: str, errors: FieldErrorList) -> None:
    """Validate the node selector, affinity, gates, topology spread constraints and tolerations."""
    if selector := spec.get("nodeSelector"):
        validate_labels(selector, f"{path}.nodeSelector", errors)
    if affinity := spec.get("affinity"):
        validate_affinity(affinity, f"{path}.affinity", errors)
    for index, readiness_gate in enumerate(spec.get("readinessGates", ())):
        gate_path = f"{path}.readinessGates[{index}].conditionType"
        validate_string_format(
            readiness_gate["conditionType"], formats.qualified_name_error, gate_path, errors
        )
    gates: set[str] = set()
    for index, gate in enumerate(spec.get("schedulingGates", ())):
        gate_path = f"{path}.schedulingGates[{index}]"
        validate_string_format(gate["name"], formats.qualified_name_error, gate_path, errors)
        if gate["name"] in gates:
            errors.duplicate(gate_path, gate["name"])
        gates.add(gate["name"])
    if constraints := spec.get("topologySpreadConstraints"):
        validate_topology_spread_constraints(
            constraints, f"{path}.topologySpreadConstraints", errors
        )
    if tolerations := spec.get("tolerations"):
        validate_tolerations(tolerations, f"{path}.tolerations", errors)


def _validate_resource_claims(spec: PodSpec, path: str, errors: FieldErrorList) -> None:
    """Validate a pod's `resourceClaims`, like `validatePodResourceClaims`."""
    names = set()
    for index, claim in enumerate(spec.get("resourceClaims", ())):
        at, name = f"{path}[{index}]", claim["name"]
        if name in names:
            errors.duplicate(f"{at}.name", name)
        else:
            validate_required_string_format(name, formats.dns_label_error, f"{at}.name", errors)
        names.add(name)
        if "resourceClaimName" in claim and "resourceClaimTemplateName" in claim:
            fields = "`resourceClaimName` or `resourceClaimTemplateName`"
            errors.invalid(at, claim, f"at most one of {fields} may be specified")
        elif "resourceClaimName" not in claim and "resourceClaimTemplateName" not in claim:
            fields = "`resourceClaimName`, `resourceClaimTemplateName`"
            errors.invalid(at, claim, f"must specify one of: {fields}")
        for field, source in claim.items():
            if field != "name" and (problem := formats.subdomain(str(source))):
                errors.invalid(f"{at}.{field}", source, problem)


def _validate_network_fields(spec: PodSpec, path: str, errors: FieldErrorList) -> None:
    """Validate a pod's host ports, DNS settings, hostname and `hostAliases`."""
    if spec.get("hostNetwork"):
        _validate_host_network_ports(spec, f"{path}.containers", errors)
    if spec["dnsPolicy"] not in _DNS_POLICIES:
        errors.unsupported(f"{path}.dnsPolicy", spec["dnsPolicy"], _DNS_POLICIES)
    if "dnsConfig" in spec or spec["dnsPolicy"] == "None":
        _validate_dns_config(spec, f"{path}.dnsConfig", errors)
    for name in ("hostname", "subdomain"):
        if spec.get(name):
            validate_string_format(spec[name], formats.dns_label_error, f"{path}.{name}", errors)
    if "hostnameOverride" in spec:
        _validate_hostname_override(spec, f"{path}.hostnameOverride", errors)
    for index, alias in enumerate(spec.get("hostAliases", ())):
        field_path = f"{path}.hostAliases[{index}]"
        validate_ip(alias["ip"], f"{field_path}.ip", errors)
        for name_index, hostname in enumerate(alias.get("hostnames", ())):
            validate_string_format(
                hostname, formats.subdomain, f"{field_path}.hostnames[{name_index}]", errors
            )


def _validate_host_network_ports(spec: PodSpec, path: str, errors: FieldErrorList) -> None:
    """Validate that `hostPort` equals `containerPort` in a pod with `hostNetwork`."""
    for container_index, container in enumerate(spec.get("containers") or ()):
        for index, port in enumerate(container.get("ports", ())):
            if port.get("hostPort") not in (None, port["containerPort"]):
                detail = "must match `containerPort` when `hostNetwork` is true"
                errors.invalid(
                    f"{path}[{container_index}].ports[{index}].hostPort", port["hostPort"], detail
                )


def _validate_dns_config(spec: PodSpec, path: str, errors: FieldErrorList) -> None:
    config = spec.get("dnsConfig")
    if config is None:
        if spec["dnsPolicy"] == "None":
            errors.required(path, "must provide `dnsConfig` when `dnsPolicy` is None")
        return
    servers = config.get("nameservers", [])
    if not servers and spec["dnsPolicy"] == "None":
        detail = "must provide at least one DNS nameserver when `dnsPolicy` is None"
        errors.required(f"{path}.nameservers", detail)
        return
    if len(servers) > _NAMESERVERS_MAX:
        detail = f"must not have more than {_NAMESERVERS_MAX} nameservers"
        errors.invalid(f"{path}.nameservers", servers, detail)
    for index, server in enumerate(servers):
        validate_ip(server, f"{path}.nameservers[{index}]", errors)
    _validate_dns_search_domains(config.get("searches", []), f"{path}.searches", errors)
    for index, option in enumerate(config.get("options", ())):
        if not option.get("name"):
            errors.required(f"{path}.options[{index}]", "must not be empty")


def _validate_dns_search_domains(searches: list[str], path: str, errors: FieldErrorList) -> None:
    """Validate the DNS search domains."""
    if len(searches) > _SEARCHES_MAX:
        errors.invalid(path, searches, f"must not have more than {_SEARCHES_MAX} search paths")
    if len(" ".join(searches)) > _SEARCH_LENGTH_MAX:
        detail = (
            f"must not have more than {_SEARCH_LENGTH_MAX} characters (including spaces) in the "
            "search list"
        )
        errors.invalid(path, searches, detail)
    for index, search in enumerate(searches):
        if search != ".":
            validate_string_format(
                search.removesuffix("."), _search_domain, f"{path}[{index}]", errors
            )


def _validate_hostname_override(spec: PodSpec, path: str, errors: FieldErrorList) -> None:
    name = spec["hostnameOverride"]
    if spec.get("setHostnameAsFQDN"):
        errors.forbidden(path, "may not be specified when setHostnameAsFQDN is true")
    if spec.get("hostNetwork"):
        errors.forbidden(path, "may not be specified when hostNetwork is true")
    if len(name) > _HOSTNAME_MAX:
        errors.too_long(path, _HOSTNAME_MAX)
    validate_string_format(name, formats.subdomain, path, errors)
