"""The containers of a pod: those that run, that prepare it, and that people add for debugging."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.parts.orchestrator.model.protocols import PROTOCOLS
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.environment import check_environment, default_environment
from decube.parts.orchestrator.validation.images import PULL_POLICIES, pull_policy
from decube.parts.orchestrator.validation.probes import PROBES, check_probes, default_probes
from decube.parts.orchestrator.validation.resources import check_requirements, round_amounts
from decube.parts.orchestrator.validation.security_contexts import check_container_security
from decube.parts.orchestrator.validation.values import (
    check_choice,
    check_name,
    check_port,
    check_port_name,
)
from decube.parts.orchestrator.validation.volume_mounts import check_mounts

if TYPE_CHECKING:
    from collections.abc import Mapping
    from collections.abc import Set as AbstractSet

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

CONTAINERS: Final = ("containers", "initContainers", "ephemeralContainers")
_MESSAGE_POLICIES: Final = ("File", "FallbackToLogsOnError")
_RESTART_POLICIES: Final = frozenset({"Always", "Never", "OnFailure"})
_RESIZE_POLICIES: Final = frozenset({"NotRequired", "RestartContainer"})
_RESIZED: Final = frozenset({"cpu", "memory"})
_NOT_EPHEMERAL: Final = ("ports", *PROBES, "lifecycle", "resizePolicy", "restartPolicy")


class Surroundings(NamedTuple):
    """What the containers of a pod depend on: its valid volumes by name, and its spec."""

    volumes: Mapping[str, Object]
    spec: Object
    claims: AbstractSet[str]


def default_container(container: Object) -> None:
    """Set the defaults of a container."""
    container.setdefault("imagePullPolicy", pull_policy(container.get("image", "")))
    container.setdefault("terminationMessagePath", "/dev/termination-log")
    container.setdefault("terminationMessagePolicy", "File")
    for port in container.get("ports", ()):
        port.setdefault("protocol", "TCP")
    default_environment(container)
    default_probes(container)
    resources = container.get("resources", {})
    round_amounts(resources.get("limits"))
    round_amounts(resources.get("requests"))


def check_containers(around: Surroundings, at: str, causes: FieldErrors) -> None:
    """Check all containers of a pod."""
    spec = around.spec
    names: set[str] = set()
    if not spec.get("containers"):
        causes.required(f"{at}.containers")
    for number, container in enumerate(spec.get("containers") or ()):
        field = f"{at}.containers[{number}]"
        _check_container(container, around, field, causes)
        _check_unique(container["name"], names, field, causes)
        check_probes(container, spec["terminationGracePeriodSeconds"], field, causes)
        _check_restarts(container, field, causes)
    _check_host_ports(spec.get("containers") or (), f"{at}.containers", causes)
    for number, container in enumerate(spec.get("initContainers", ())):
        field = f"{at}.initContainers[{number}]"
        _check_container(container, around, field, causes)
        _check_restarts(container, field, causes)
        _check_unique(container["name"], names, field, causes)
        _check_host_ports([container], f"{at}.initContainers", causes)
        if container.get("restartPolicy") == "Always":
            check_probes(container, spec["terminationGracePeriodSeconds"], field, causes)
            continue
        for name in ("lifecycle", *PROBES):
            if name in container:
                text = "may not be set for init containers without restartPolicy=Always"
                causes.forbidden(f"{field}.{name}", text)
    _check_ephemeral(around, names, f"{at}.ephemeralContainers", causes)


def _check_unique(name: str, names: set[str], at: str, causes: FieldErrors) -> None:
    if name in names:
        causes.duplicate(f"{at}.name", name)
    elif name:
        names.add(name)


def _check_container(container: Object, around: Surroundings, at: str, causes: FieldErrors) -> None:
    """Check what all containers have."""
    check_name(container["name"], formats.dns_label, f"{at}.name", causes)
    if not container.get("image"):
        causes.required(f"{at}.image")
    policy = container["terminationMessagePolicy"]
    check_choice(policy, _MESSAGE_POLICIES, f"{at}.terminationMessagePolicy", causes)
    if "ports" in container:
        _check_ports(container["ports"], f"{at}.ports", causes)
    check_environment(container, at, causes)
    check_mounts(container, around.volumes, at, causes)
    if "volumeDevices" in container and not around.spec.get("hostUsers", True):
        causes.forbidden(f"{at}.volumeDevices", "when `hostUsers` is false")
    check_choice(container["imagePullPolicy"], PULL_POLICIES, f"{at}.imagePullPolicy", causes)
    if resources := container.get("resources"):
        check_requirements(resources, f"{at}.resources", causes)
        _check_claims(resources, around.claims, f"{at}.resources.claims", causes)
    _check_resizing(container, around.spec, f"{at}.resizePolicy", causes)
    if context := container.get("securityContext"):
        has_host_users = around.spec.get("hostUsers", True)
        field = f"{at}.securityContext"
        check_container_security(context, field, causes, has_host_users=has_host_users)


def _check_ports(ports: list[Object], at: str, causes: FieldErrors) -> None:
    names: set[str] = set()
    for number, port in enumerate(ports):
        field = f"{at}[{number}]"
        if name := port.get("name"):
            check_port_name(name, f"{field}.name", causes)
            _check_unique(name, names, field, causes)
        if port["containerPort"]:
            check_port(port["containerPort"], f"{field}.containerPort", causes)
        else:
            causes.required(f"{field}.containerPort")
        if "hostPort" in port:
            check_port(port["hostPort"], f"{field}.hostPort", causes)
        check_choice(port["protocol"], PROTOCOLS, f"{field}.protocol", causes)


def _check_host_ports(containers: list[Object] | tuple[()], at: str, causes: FieldErrors) -> None:
    """Check that containers do not share a port of the node."""
    used: set[str] = set()
    for place, container in enumerate(containers):
        for number, port in enumerate(container.get("ports", ())):
            if not port.get("hostPort"):
                continue
            key = f"{port['protocol']}/{port.get('hostIP', '')}/{port['hostPort']}"
            if key in used:
                causes.duplicate(f"{at}[{place}].ports[{number}].hostPort", key)
            used.add(key)


def _check_claims(resources: Object, known: AbstractSet[str], at: str, causes: FieldErrors) -> None:
    """Check that devices of a container are among those of its pod."""
    for number, claim in enumerate(resources.get("claims", ())):
        if not claim["name"]:
            causes.required(f"{at}[{number}]")
        elif claim["name"] not in known:
            causes.not_found(f"{at}[{number}]", claim["name"])


def _check_resizing(container: Object, spec: Object, at: str, causes: FieldErrors) -> None:
    """Check what happens when a running container gets other resources."""
    resources: set[str] = set()
    for number, policy in enumerate(container.get("resizePolicy", ())):
        if policy["resourceName"] in resources:
            causes.duplicate(f"{at}[{number}]", policy["resourceName"])
        resources.add(policy["resourceName"])
        check_choice(policy["resourceName"], _RESIZED, at, causes)
        check_choice(policy["restartPolicy"], _RESIZE_POLICIES, at, causes)
        if spec["restartPolicy"] == "Never" and policy["restartPolicy"] != "NotRequired":
            text = "must be 'NotRequired' when pod `restartPolicy` is 'Never'"
            causes.invalid(at, policy["restartPolicy"], text)


def _check_restarts(container: Object, at: str, causes: FieldErrors) -> None:
    policy, rules = container.get("restartPolicy"), container.get("restartPolicyRules", ())
    if policy is None and rules:
        text = "must specify restartPolicy when restart rules are used"
        causes.required(f"{at}.restartPolicy", text)
    elif policy is not None and policy not in _RESTART_POLICIES:
        causes.unsupported(f"{at}.restartPolicy", policy, _RESTART_POLICIES)


def _check_ephemeral(around: Surroundings, names: set[str], at: str, causes: FieldErrors) -> None:
    """Check containers that were added for debugging."""
    others = frozenset(names)
    for number, container in enumerate(around.spec.get("ephemeralContainers", ())):
        field = f"{at}[{number}]"
        _check_container(container, around, field, causes)
        _check_unique(container["name"], names, field, causes)
        target = container.get("targetContainerName")
        if target and target not in others:
            causes.not_found(f"{field}.targetContainerName", target)
        forbidden = [name for name in _NOT_EPHEMERAL if name in container]
        forbidden += ["resources"] * bool(container.get("resources"))
        forbidden += [
            f"volumeMounts[{place}].{name}"
            for place, mount in enumerate(container.get("volumeMounts", ()))
            for name in ("subPath", "subPathExpr")
            if name in mount
        ]
        for name in forbidden:
            causes.forbidden(f"{field}.{name}", "cannot be set for an Ephemeral Container")
