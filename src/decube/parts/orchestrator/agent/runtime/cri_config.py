"""What a pod means to the container runtime."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.containers.types import ContainerConfig, PortMapping, SandboxConfig, SecurityOptions
from decube.parts.orchestrator.agent.references import NotConfigured
from decube.parts.orchestrator.agent.runtime.dns import hostname_of, names_of
from decube.parts.orchestrator.agent.runtime.state import FAILURES, IMAGE, failures_of
from decube.parts.orchestrator.model.pods import is_sidecar
from decube.parts.orchestrator.model.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

    from decube.containers.types import ContainerInstance, Mount
    from decube.parts.orchestrator.model.metadata import Object

POD_NAME_LABEL: Final = "io.kubernetes.pod.name"
POD_NAMESPACE_LABEL: Final = "io.kubernetes.pod.namespace"
POD_UID_LABEL: Final = "io.kubernetes.pod.uid"
CONTAINER_NAME_LABEL: Final = "io.kubernetes.container.name"
"""The labels by which other tools, such as crictl, know pods and containers."""
_SHARES_MIN, _SHARES_MAX = 2, 262_144
_BEST_EFFORT, _GUARANTEED = 1000, -997
"""Which processes the kernel kills first without memory."""
MESSAGE_POLICY: Final = "io.kubernetes.container.terminationMessagePolicy"
"""The annotation that says where the last message of a container comes from."""


class Facts(NamedTuple):
    """What an agent knows about its machine.

    Without DNS servers, pods have those of the machine.
    """

    logs: Path
    memory_bytes: int
    dns: tuple[str, ...]
    domain: str = "cluster.local"


def pod_of(pod: Object, attempt: int, facts: Facts, handler: str = "") -> SandboxConfig:
    """Return the pod without its containers. `handler` is that of its RuntimeClass."""
    metadata, spec = pod["metadata"], pod["spec"]
    security = spec.get("securityContext", {})
    containers = [*spec.get("initContainers", ()), *spec["containers"]]
    is_privileged = any(one.get("securityContext", {}).get("privileged") for one in containers)
    return SandboxConfig(
        namespace=metadata["namespace"],
        name=metadata["name"],
        uid=metadata["uid"],
        attempt=attempt,
        log_directory=log_directory(pod, facts.logs),
        hostname=hostname_of(pod, facts.domain),
        labels={
            **metadata.get("labels", {}),
            POD_NAME_LABEL: metadata["name"],
            POD_NAMESPACE_LABEL: metadata["namespace"],
            POD_UID_LABEL: metadata["uid"],
        },
        annotations=metadata.get("annotations", {}),
        dns=names_of(pod, facts.dns, facts.domain),
        ports=tuple(
            _ports([*filter(is_sidecar, spec.get("initContainers", ())), *spec["containers"]])
        ),
        runtime_handler=handler,
        uses_host_network=bool(spec.get("hostNetwork")),
        uses_host_pid=bool(spec.get("hostPID")),
        uses_host_ipc=bool(spec.get("hostIPC")),
        shares_pid_namespace=bool(spec.get("shareProcessNamespace")),
        sysctls={one["name"]: one["value"] for one in security.get("sysctls", ())},
        security=SecurityOptions(
            is_privileged=is_privileged,
            user=security.get("runAsUser"),
            group=security.get("runAsGroup"),
            supplemental_groups=_groups(security),
            seccomp=_seccomp(security.get("seccompProfile")),
            se_linux=security.get("seLinuxOptions") or {},
        ),
    )


class Materials(NamedTuple):
    """What a container gets from others: variables, files of volumes, and processes to observe.

    `image_user` is the user of its image, "" for root.
    """

    environment: Mapping[str, str]
    mounts: tuple[Mount, ...]
    target_container_id: str = ""
    image_user: str = ""


def container_of(
    pod: Object,
    container: Object,
    after: ContainerInstance | None,
    materials: Materials,
    memory_bytes: int,
) -> ContainerConfig:
    """Return a container, which starts after another run if there was one."""
    environment = materials.environment
    name, attempt = container["name"], 0 if after is None else after.attempt + 1
    limits, requests = limits_of(pod, container), container.get("resources", {}).get("requests", {})
    shares = _amount(requests or limits, "cpu").milli * 1024 // 1000
    has_ended = after is not None and after.state == "exited"
    failures = failures_of(after) if after is not None and has_ended else 0
    return ContainerConfig(
        name=name,
        attempt=attempt,
        image=container["image"],
        log_name=f"{name}/{attempt}.log",
        command=_expanded(container.get("command"), environment),
        arguments=_expanded(container.get("args"), environment),
        working_directory=container.get("workingDir", ""),
        environment=environment,
        mounts=materials.mounts,
        labels={
            CONTAINER_NAME_LABEL: name,
            POD_NAME_LABEL: pod["metadata"]["name"],
            POD_NAMESPACE_LABEL: pod["metadata"]["namespace"],
            POD_UID_LABEL: pod["metadata"]["uid"],
        },
        annotations={
            FAILURES: str(failures),
            IMAGE: container["image"],
            MESSAGE_POLICY: container.get("terminationMessagePolicy", "File"),
        },
        has_stdin=bool(container.get("stdin")),
        has_stdin_once=bool(container.get("stdinOnce")),
        has_tty=bool(container.get("tty")),
        memory_bytes=_amount(limits, "memory").value,
        cpus=_amount(limits, "cpu").milli / 1000,
        cpu_shares=min(max(_SHARES_MIN, shares), _SHARES_MAX),
        oom_score_adj=_oom_score(pod, requests, memory_bytes),
        security=security_of(pod, container, materials.image_user),
        target_container_id=materials.target_container_id,
    )


def limits_of(pod: Object, container: Object) -> dict[str, str]:
    """Return the limits of a container, and those of its pod where it has none."""
    shared = pod["spec"].get("resources", {}).get("limits", {})
    return {**shared, **container.get("resources", {}).get("limits", {})}


def security_of(pod: Object, container: Object, image_user: str) -> SecurityOptions:
    """Return what a container may do: its own settings count before those of the pod."""
    shared = pod["spec"].get("securityContext", {})
    own = container.get("securityContext", {})
    capabilities = own.get("capabilities", {})
    is_privileged = bool(own.get("privileged"))
    may_gain = own.get("allowPrivilegeEscalation", True)
    settings = {**shared, **own}
    user, group, user_name = settings.get("runAsUser"), settings.get("runAsGroup"), ""
    if user is None and group is not None:  # The runtime takes a group only with a user.
        if image_user and not image_user.isdecimal():
            user_name = image_user
        else:
            user = int(image_user or 0)
    return SecurityOptions(
        is_privileged=is_privileged,
        allows_privilege_escalation=bool(may_gain) or is_privileged,
        user=user,
        user_name=user_name,
        group=group,
        supplemental_groups=_groups(shared),
        added_capabilities=tuple(capabilities.get("add", ())),
        dropped_capabilities=tuple(capabilities.get("drop", ())),
        has_read_only_root=bool(own.get("readOnlyRootFilesystem")),
        has_unmasked_proc=own.get("procMount") == "Unmasked",
        seccomp=_seccomp(settings.get("seccompProfile")),
        app_armor=_app_armor(settings.get("appArmorProfile")),
        se_linux=settings.get("seLinuxOptions") or {},
    )


def log_directory(pod: Object, logs: Path) -> Path:
    """Return where the logs of a pod are, as on Kubernetes."""
    metadata = pod["metadata"]
    return logs / f"{metadata['namespace']}_{metadata['name']}_{metadata['uid']}"


def _ports(containers: list[Object]) -> list[PortMapping]:
    return [
        PortMapping(
            container_port=port["containerPort"],
            host_port=port["hostPort"],
            protocol=port.get("protocol", "TCP"),
            host_address=port.get("hostIP", ""),
        )
        for container in containers
        for port in container.get("ports", ())
        if port.get("hostPort")
    ]


def _groups(security: Mapping[str, Any]) -> tuple[int, ...]:
    group = security.get("fsGroup")
    return (*security.get("supplementalGroups", ()), *(() if group is None else (group,)))


def _seccomp(profile: Mapping[str, str] | None) -> str:
    """Return a profile. Without one, Kubernetes confines nothing."""
    if profile is None or profile["type"] == "Unconfined":
        return "unconfined"
    if profile["type"] == "RuntimeDefault":
        return "default"
    return f"/var/lib/kubelet/seccomp/{profile['localhostProfile']}"


def _app_armor(profile: Mapping[str, str] | None) -> str:
    if profile is None:
        return ""
    usual = {"RuntimeDefault": "default", "Unconfined": "unconfined"}
    return usual.get(profile["type"]) or profile["localhostProfile"]


def _expanded(words: list[str] | None, environment: Mapping[str, str]) -> tuple[str, ...]:
    return tuple(expand(word, environment) for word in words or ())


def expand(text: str, environment: Mapping[str, str]) -> str:
    """Replace `$(NAME)` by the value of a variable. `$$` is a dollar sign."""
    found, at = [], 0
    while (start := text.find("$", at)) >= 0 and start + 1 < len(text):
        found.append(text[at:start])
        following = text[start + 1]
        end = text.find(")", start) if following == "(" else -1
        if following == "$":
            found.append("$")
            at = start + 2
        elif end > 0 and text[start + 2 : end] in environment:
            found.append(environment[text[start + 2 : end]])
            at = end + 1
        else:
            at = end + 1 if end > 0 else start + 1
            found.append(text[start:at])
    return "".join(found) + text[at:]


def _amount(amounts: Mapping[str, str], name: str) -> Any:  # noqa: ANN401 - a Quantity
    return parse_quantity(str(amounts.get(name, "0")))


def _oom_score(pod: Object, requests: Mapping[str, str], memory_bytes: int) -> int:
    quality = pod.get("status", {}).get("qosClass", "BestEffort")
    if quality == "Guaranteed" or pod["spec"].get("priorityClassName") == "system-node-critical":
        return _GUARANTEED
    if quality == "BestEffort":
        return _BEST_EFFORT
    share = 1000 * _amount(requests, "memory").value // max(1, memory_bytes)
    return int(min(max(3, 1000 - share), 999))


def refuse_unsupported(pod: Object, container: Object) -> None:
    """Raise `NotConfigured` if a container would run without something that it asks for."""
    if found := ", ".join(dict.fromkeys(_unsupported(pod["spec"], container))):
        raise NotConfigured(f"this node does not support {found}")


def refuse_root(pod: Object, container: Object, image_user: str) -> None:
    """Raise `NotConfigured` if a container must not run as root, but could."""
    settings = {**pod["spec"].get("securityContext", {}), **container.get("securityContext", {})}
    if not settings.get("runAsNonRoot"):
        return
    user, name = str(settings.get("runAsUser", image_user or 0)), container["name"]
    if user == "root" or (user.isdecimal() and not int(user)):
        raise NotConfigured(f"container {name} has runAsNonRoot and would run as root")
    if not user.isdecimal():
        text = f'container {name} has runAsNonRoot, but the user "{user}" of its image'
        raise NotConfigured(f"{text} is not a number: set runAsUser")


def _unsupported(spec: Object, container: Object) -> Iterator[str]:
    if spec.get("hostUsers") is False:
        yield "hostUsers: false"
    if spec.get("securityContext", {}).get("supplementalGroupsPolicy") == "Strict":
        yield "supplementalGroupsPolicy: Strict"
    for part, name in (("resources", "claims"), ("lifecycle", "stopSignal")):
        if container.get(part, {}).get(name):
            yield f"{part}.{name}"
    for rule in container.get("restartPolicyRules", ()):
        if rule.get("action") != "Restart":
            yield f"the action {rule.get('action')} of restartPolicyRules"
    if any("fileKeyRef" in (one.get("valueFrom") or {}) for one in container.get("env", ())):
        yield "fileKeyRef"
    if any(one.get("recursiveReadOnly") == "Enabled" for one in container.get("volumeMounts", ())):
        yield "recursiveReadOnly: Enabled"
