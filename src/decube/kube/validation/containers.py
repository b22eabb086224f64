"""Defaulting and validation of a pod's regular, init and ephemeral containers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.pods import is_sidecar
from decube.kube.protocols import PROTOCOLS
from decube.kube.resize import RESIZABLE_RESOURCES
from decube.kube.restart_policies import RESTART_ACTIONS
from decube.kube.validation import formats
from decube.kube.validation.environment import set_env_defaults, validate_env
from decube.kube.validation.images import PULL_POLICIES, default_pull_policy
from decube.kube.validation.probes import (
    PROBES,
    set_probe_and_hook_defaults,
    validate_probes_and_hooks,
)
from decube.kube.validation.resources import (
    round_up_requests_and_limits,
    validate_resource_requirements,
)
from decube.kube.validation.security_contexts import validate_container_security_context
from decube.kube.validation.values import (
    validate_enum,
    validate_port,
    validate_port_name,
    validate_required_string_format,
)
from decube.kube.validation.volume_mounts import validate_volume_mounts

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from collections.abc import Set as AbstractSet

    from decube.kube.api import (
        Container,
        ContainerPort,
        EphemeralContainer,
        PodSpec,
        ResourceRequirements,
        Volume,
    )
    from decube.kube.field_errors import FieldErrorList
_TERMINATION_MESSAGE_POLICIES: Final = ("File", "FallbackToLogsOnError")
_RESTART_POLICIES: Final = frozenset({"Always", "Never", "OnFailure"})
_RESIZE_POLICIES: Final = frozenset({"NotRequired", "RestartContainer"})
_FORBIDDEN_FOR_EPHEMERAL: Final = ("ports", *PROBES, "lifecycle", "resizePolicy", "restartPolicy")


class ContainerValidationContext(NamedTuple):
    """The pod's spec, volumes and resource claim names, for validating its containers."""

    spec: PodSpec
    volumes: Mapping[str, Volume]
    valid_volumes: Mapping[str, Volume]
    claims: AbstractSet[str]


def set_container_defaults(container: Container | EphemeralContainer) -> None:
    """Set the defaults of a container, like `SetDefaults_Container`."""
    container.setdefault("imagePullPolicy", default_pull_policy(container.get("image", "")))
    container.setdefault("terminationMessagePath", "/dev/termination-log")
    container.setdefault("terminationMessagePolicy", "File")
    for port in container.get("ports", ()):
        port.setdefault("protocol", "TCP")
    if "env" in container:
        set_env_defaults(container)
    set_probe_and_hook_defaults(container)
    if resources := container.get("resources"):
        round_up_requests_and_limits(resources)


def validate_containers(pod: ContainerValidationContext, path: str, errors: FieldErrorList) -> None:
    """Validate the regular, init and ephemeral containers of a pod."""
    spec = pod.spec
    names: set[str] = set()
    if not spec.get("containers"):
        errors.required(f"{path}.containers")
    for index, container in enumerate(spec.get("containers") or ()):
        container_path = f"{path}.containers[{index}]"
        _validate_container(container, pod, container_path, errors)
        _validate_unique_name(container["name"], names, container_path, errors)
        validate_probes_and_hooks(
            container, spec["terminationGracePeriodSeconds"], container_path, errors
        )
        _validate_restart_policy(container, container_path, errors)
    _validate_no_host_port_conflicts(spec.get("containers") or (), f"{path}.containers", errors)
    for index, container in enumerate(spec.get("initContainers", ())):
        container_path = f"{path}.initContainers[{index}]"
        _validate_container(container, pod, container_path, errors)
        _validate_restart_policy(container, container_path, errors)
        _validate_unique_name(container["name"], names, container_path, errors)
        _validate_no_host_port_conflicts([container], f"{path}.initContainers", errors)
        if is_sidecar(container):
            validate_probes_and_hooks(
                container, spec["terminationGracePeriodSeconds"], container_path, errors
            )
            continue
        for name in ("lifecycle", *PROBES):
            if name in container:
                detail = "may not be set for init containers without restartPolicy=Always"
                errors.forbidden(f"{container_path}.{name}", detail)
    if "ephemeralContainers" in spec:
        _validate_ephemeral_containers(pod, names, f"{path}.ephemeralContainers", errors)


def _validate_unique_name(name: str, names: set[str], path: str, errors: FieldErrorList) -> None:
    if name in names:
        errors.duplicate(f"{path}.name", name)
    elif name:
        names.add(name)


def _validate_container(
    container: Container | EphemeralContainer,
    pod: ContainerValidationContext,
    path: str,
    errors: FieldErrorList,
) -> None:
    """Validate the fields that all types of containers share, like `validateContainerCommon`."""
    validate_required_string_format(
        container["name"], formats.dns_label_error, f"{path}.name", errors
    )
    if not container.get("image"):
        errors.required(f"{path}.image")
    policy = container["terminationMessagePolicy"]
    validate_enum(policy, _TERMINATION_MESSAGE_POLICIES, f"{path}.terminationMessagePolicy", errors)
    if "ports" in container:
        _validate_ports(container["ports"], f"{path}.ports", errors)
    if "env" in container or "envFrom" in container:
        validate_env(container, pod.volumes, path, errors)
    validate_volume_mounts(container, pod.valid_volumes, path, errors)
    if "volumeDevices" in container and not pod.spec.get("hostUsers", True):
        errors.forbidden(f"{path}.volumeDevices", "when `hostUsers` is false")
    validate_enum(container["imagePullPolicy"], PULL_POLICIES, f"{path}.imagePullPolicy", errors)
    if resources := container.get("resources"):
        validate_resource_requirements(resources, f"{path}.resources", errors)
        if "claims" in resources:
            _validate_resource_claim_references(
                resources, pod.claims, f"{path}.resources.claims", errors
            )
    if "resizePolicy" in container:
        _validate_resize_policy(container, pod.spec, f"{path}.resizePolicy", errors)
    if context := container.get("securityContext"):
        has_host_users = pod.spec.get("hostUsers", True)
        context_path = f"{path}.securityContext"
        validate_container_security_context(
            context, context_path, errors, has_host_users=has_host_users
        )


def _validate_ports(ports: list[ContainerPort], path: str, errors: FieldErrorList) -> None:
    names: set[str] = set()
    for index, port in enumerate(ports):
        port_path = f"{path}[{index}]"
        if name := port.get("name"):
            validate_port_name(name, f"{port_path}.name", errors)
            _validate_unique_name(name, names, port_path, errors)
        if port["containerPort"]:
            validate_port(port["containerPort"], f"{port_path}.containerPort", errors)
        else:
            errors.required(f"{port_path}.containerPort")
        if "hostPort" in port:
            validate_port(port["hostPort"], f"{port_path}.hostPort", errors)
        validate_enum(port["protocol"], PROTOCOLS, f"{port_path}.protocol", errors)


def _validate_no_host_port_conflicts(
    containers: Sequence[Container], path: str, errors: FieldErrorList
) -> None:
    """Validate that no two containers use the same `hostPort`, like `checkHostPortConflicts`."""
    used: set[str] = set()
    for container_index, container in enumerate(containers):
        for index, port in enumerate(container.get("ports", ())):
            if not port.get("hostPort"):
                continue
            key = f"{port['protocol']}/{port.get('hostIP', '')}/{port['hostPort']}"
            if key in used:
                errors.duplicate(f"{path}[{container_index}].ports[{index}].hostPort", key)
            used.add(key)


def _validate_resource_claim_references(
    resources: ResourceRequirements, pod_claims: AbstractSet[str], path: str, errors: FieldErrorList
) -> None:
    """Validate that `resources.claims` refers to entries of the pod's `resourceClaims`."""
    for index, claim in enumerate(resources.get("claims", ())):
        if not claim["name"]:
            errors.required(f"{path}[{index}]")
        elif claim["name"] not in pod_claims:
            errors.not_found(f"{path}[{index}]", claim["name"])


def _validate_resize_policy(
    container: Container | EphemeralContainer, spec: PodSpec, path: str, errors: FieldErrorList
) -> None:
    """Validate a container's `resizePolicy`."""
    resources: set[str] = set()
    for index, policy in enumerate(container.get("resizePolicy", ())):
        if policy["resourceName"] in resources:
            errors.duplicate(f"{path}[{index}]", policy["resourceName"])
        resources.add(policy["resourceName"])
        validate_enum(policy["resourceName"], RESIZABLE_RESOURCES, path, errors)
        validate_enum(policy["restartPolicy"], _RESIZE_POLICIES, path, errors)
        if spec["restartPolicy"] == "Never" and policy["restartPolicy"] != "NotRequired":
            detail = "must be 'NotRequired' when pod `restartPolicy` is 'Never'"
            errors.invalid(path, policy["restartPolicy"], detail)


def _validate_restart_policy(
    container: Container | EphemeralContainer, path: str, errors: FieldErrorList
) -> None:
    policy, rules = container.get("restartPolicy"), container.get("restartPolicyRules", ())
    if policy is None and rules:
        detail = "must specify restartPolicy when restart rules are used"
        errors.required(f"{path}.restartPolicy", detail)
    elif policy is not None and policy not in _RESTART_POLICIES:
        errors.unsupported(f"{path}.restartPolicy", policy, _RESTART_POLICIES)
    for index, rule in enumerate(rules):
        rule_path = f"{path}.restartPolicyRules[{index}]"
        if (action := rule.get("action", "")) not in RESTART_ACTIONS:
            errors.unsupported(f"{rule_path}.action", action, RESTART_ACTIONS)
        if "exitCodes" not in rule:
            errors.required(f"{rule_path}.exitCodes", "must be specified")
        elif (operator := rule["exitCodes"].get("operator", "")) not in ("In", "NotIn"):
            errors.unsupported(f"{rule_path}.exitCodes.operator", operator, ("In", "NotIn"))


def _validate_ephemeral_containers(
    pod: ContainerValidationContext, names: set[str], path: str, errors: FieldErrorList
) -> None:
    """Validate a pod's `ephemeralContainers`. `names` are those of the pod's other containers."""
    targets = frozenset(names)
    for index, container in enumerate(pod.spec.get("ephemeralContainers", ())):
        container_path = f"{path}[{index}]"
        _validate_container(container, pod, container_path, errors)
        _validate_unique_name(container["name"], names, container_path, errors)
        target = container.get("targetContainerName")
        if target and target not in targets:
            errors.not_found(f"{container_path}.targetContainerName", target)
        forbidden: list[str] = [name for name in _FORBIDDEN_FOR_EPHEMERAL if name in container]
        forbidden += ["resources"] * bool(container.get("resources"))
        forbidden += [
            f"volumeMounts[{mount_index}].{name}"
            for mount_index, mount in enumerate(container.get("volumeMounts", ()))
            for name in ("subPath", "subPathExpr")
            if name in mount
        ]
        for name in forbidden:
            errors.forbidden(f"{container_path}.{name}", "cannot be set for an Ephemeral Container")
