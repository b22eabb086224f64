"""Translates a pod spec to the CRI's sandbox and container configurations.

Labels and annotations must not change between releases: an upgraded agent adopts running containers
by them. A container that needs an unsupported feature does not start.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.agent.devices.types import ContainerDevices
from decube.agent.node_state.admission import normalize_sysctl
from decube.agent.references import PodConfigError
from decube.agent.runtime.dns import pod_dns_config, pod_hostname
from decube.agent.runtime.environment import expand_variables
from decube.agent.runtime.logs import pod_log_directory
from decube.agent.runtime.resources import container_cgroup_resources, oom_score_adj
from decube.agent.runtime.security_context import (
    container_security_options,
    sandbox_security_options,
)
from decube.agent.runtime.state import (
    FAILURES_ANNOTATION,
    IMAGE_ANNOTATION,
    RECURSIVE_READ_ONLY_ANNOTATION,
    count_consecutive_container_exits,
    next_container_restart_count,
)
from decube.cri.types import ContainerConfig, PortMapping, SandboxConfig
from decube.kube.metadata import name_of, namespace_of, uid_of
from decube.kube.pods import host_ports_of, termination_grace_period_s
from decube.kube.restart_policies import RESTART_ACTIONS
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

    from decube.cri.types import ContainerInstance, Mount
    from decube.kube.api import Container, Pod, PodSpec

POD_NAME_LABEL: Final = "io.kubernetes.pod.name"
POD_NAMESPACE_LABEL: Final = "io.kubernetes.pod.namespace"
POD_UID_LABEL: Final = "io.kubernetes.pod.uid"
CONTAINER_NAME_LABEL: Final = "io.kubernetes.container.name"
"""The kubelet's labels on sandboxes and containers, which tools such as crictl also read."""
GRACE_PERIOD_ANNOTATION: Final = "io.kubernetes.pod.terminationGracePeriod"
MESSAGE_POLICY_ANNOTATION: Final = "io.kubernetes.container.terminationMessagePolicy"
"""On a container instance: its `terminationMessagePolicy`."""


class NodeConfig(NamedTuple):
    """The node's log directory, memory size, DNS servers and CIDRs, for building CRI configs.

    Without `cluster_dns`, pods use the host's DNS.
    """

    log_root: Path
    memory_bytes: int
    cluster_dns: tuple[str, ...]
    networks: ClusterNetworks = DEFAULT_NETWORKS
    runtime_name: str = "containerd"


def sandbox_config(
    pod: Pod, attempt: int, node_config: NodeConfig, runtime_handler: str = ""
) -> SandboxConfig:
    """Return the configuration of a pod's sandbox, like `generatePodSandboxConfig`."""
    metadata, spec = pod["metadata"], pod["spec"]
    security = spec.get("securityContext", {})
    return SandboxConfig(
        namespace=metadata["namespace"],
        name=metadata["name"],
        uid=metadata["uid"],
        attempt=attempt,
        log_directory=pod_log_directory(pod, node_config.log_root),
        hostname=pod_hostname(pod, node_config.networks.cluster_domain),
        labels={
            **metadata.get("labels", {}),
            POD_NAME_LABEL: metadata["name"],
            POD_NAMESPACE_LABEL: metadata["namespace"],
            POD_UID_LABEL: metadata["uid"],
        },
        annotations=metadata.get("annotations", {}),
        dns=pod_dns_config(pod, node_config.cluster_dns, node_config.networks.cluster_domain),
        ports=_host_port_mappings(spec),
        runtime_handler=runtime_handler,
        uses_host_network=bool(spec.get("hostNetwork")),
        uses_host_pid=bool(spec.get("hostPID")),
        uses_host_ipc=bool(spec.get("hostIPC")),
        shares_pid_namespace=bool(spec.get("shareProcessNamespace")),
        sysctls={
            normalize_sysctl(sysctl["name"]): sysctl["value"]
            for sysctl in security.get("sysctls", ())
        },
        security=sandbox_security_options(pod),
    )


class ResolvedContainerEnvAndMounts(NamedTuple):
    """A container's resolved env vars, mounts, target container, image user and devices."""

    environment: Mapping[str, str]
    mounts: tuple[Mount, ...]
    target_container_id: str = ""
    image_user: str = ""
    devices: ContainerDevices = ContainerDevices()


def container_config(
    pod: Pod,
    container: Container,
    previous: ContainerInstance | None,
    inputs: ResolvedContainerEnvAndMounts,
    memory_bytes: int,
) -> ContainerConfig:
    """Return the CRI configuration for starting a container, like `generateContainerConfig`."""
    # What the pod's spec says overrides a device plugin, as with the kubelet.
    devices, paths = inputs.devices, {mount.path for mount in inputs.mounts}
    environment = {**devices.environment, **inputs.environment}
    name, attempt = container["name"], next_container_restart_count(previous)
    has_exited = previous is not None and previous.state == "exited"
    failures = (
        count_consecutive_container_exits(previous) if previous is not None and has_exited else 0
    )
    is_recursive = any(mount.is_recursive_read_only for mount in inputs.mounts)
    return ContainerConfig(
        name=name,
        attempt=attempt,
        image=container["image"],
        log_name=f"{name}/{attempt}.log",
        command=_expand_env_vars_in_args(container.get("command"), environment),
        arguments=_expand_env_vars_in_args(container.get("args"), environment),
        working_directory=container.get("workingDir", ""),
        environment=environment,
        mounts=(*(mount for mount in devices.mounts if mount.path not in paths), *inputs.mounts),
        cdi_names=devices.cdi_names,
        labels={
            CONTAINER_NAME_LABEL: name,
            POD_NAME_LABEL: name_of(pod),
            POD_NAMESPACE_LABEL: namespace_of(pod),
            POD_UID_LABEL: uid_of(pod),
        },
        annotations={
            **devices.annotations,
            FAILURES_ANNOTATION: str(failures),
            GRACE_PERIOD_ANNOTATION: str(termination_grace_period_s(pod)),
            IMAGE_ANNOTATION: container["image"],
            MESSAGE_POLICY_ANNOTATION: container.get("terminationMessagePolicy", "File"),
            **_kubelet_container_annotations(container, attempt),
            **({RECURSIVE_READ_ONLY_ANNOTATION: "true"} if is_recursive else {}),
        },
        has_stdin=bool(container.get("stdin")),
        has_stdin_once=bool(container.get("stdinOnce")),
        has_tty=bool(container.get("tty")),
        resources=container_cgroup_resources(pod, container),
        oom_score_adj=oom_score_adj(pod, container, memory_bytes),
        stop_signal=container.get("lifecycle", {}).get("stopSignal", ""),
        security=container_security_options(pod, container, inputs.image_user),
        target_container_id=inputs.target_container_id,
    )


def _kubelet_container_annotations(container: Container, attempt: int) -> dict[str, str]:
    """Return the `io.kubernetes.container.*` annotations that only tools like cAdvisor read."""
    path = container.get("terminationMessagePath", "/dev/termination-log")
    annotations = {
        "io.kubernetes.container.restartCount": str(attempt),
        "io.kubernetes.container.terminationMessagePath": path,
    }
    if ports := container.get("ports"):
        annotations["io.kubernetes.container.ports"] = msgspec.json.encode(ports).decode()
    return annotations


def _host_port_mappings(spec: PodSpec) -> tuple[PortMapping, ...]:
    return tuple(
        PortMapping(
            container_port=port["containerPort"],
            host_port=port["hostPort"],
            protocol=port.get("protocol", "TCP"),
            host_address=port.get("hostIP", ""),
        )
        for port in host_ports_of(spec)
    )


def _expand_env_vars_in_args(
    words: list[str] | None, environment: Mapping[str, str]
) -> tuple[str, ...]:
    return tuple(expand_variables(word, environment) for word in words or ())


def verify_container_features_supported(container: Container) -> None:
    """Raise `PodConfigError` if a container needs a feature that this node lacks."""
    if features := ", ".join(dict.fromkeys(_unsupported_container_fields(container))):
        raise PodConfigError(f"this node does not support {features}")


def _unsupported_container_fields(container: Container) -> Iterator[str]:
    for rule in container.get("restartPolicyRules", ()):
        if rule.get("action") not in RESTART_ACTIONS:
            yield f"the action {rule.get('action')} of restartPolicyRules"
