"""The messages of the CRI for pods and containers.

Containers get the protections that Kubernetes gives them: the runtime's seccomp profile, and hidden
or read-only parts of `/proc` and `/sys`, through which root in a container could change the
machine.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from decube.containers.types import (
        ContainerConfig,
        DnsConfig,
        Mount,
        SandboxConfig,
        SecurityOptions,
    )

_CPU_PERIOD_US: Final = 100_000
_CPU_QUOTA_US_MIN: Final = 1_000
"""The kernel refuses less."""
# As the kubelet sends them.
_MASKED_PATHS: Final = (
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
)
_READ_ONLY_PATHS: Final = (
    "/proc/bus",
    "/proc/fs",
    "/proc/irq",
    "/proc/sys",
    "/proc/sysrq-trigger",
)
_SPREADS: Final = {
    "": pb.PROPAGATION_PRIVATE,
    "in": pb.PROPAGATION_HOST_TO_CONTAINER,
    "both": pb.PROPAGATION_BIDIRECTIONAL,
}


def pod_config(pod: SandboxConfig) -> pb.PodSandboxConfig:
    """Return the message for a pod."""
    security = pod.security
    context = pb.LinuxSandboxSecurityContext(
        namespace_options=_namespaces(pod),
        run_as_user=_number(security.user),
        run_as_group=_number(security.group) if security.user is not None else None,
        supplemental_groups=security.groups,
        privileged=security.is_privileged,
        seccomp=_profile(security.seccomp),
        selinux_options=_se_linux(security),
    )
    names = pod.names
    return pb.PodSandboxConfig(
        metadata=pb.PodSandboxMetadata(
            name=pod.name, uid=pod.uid, namespace=pod.namespace, attempt=pod.attempt
        ),
        hostname="" if pod.uses_host_network else pod.hostname or pod.name,
        log_directory=str(pod.log_directory),
        dns_config=None if names is None else _names(names),
        port_mappings=[
            pb.PortMapping(
                protocol=pb.Protocol.Value(port.protocol),
                container_port=port.container_port,
                host_port=port.host_port,
                host_ip=port.host_address,
            )
            for port in pod.ports
        ],
        labels=pod.labels,
        annotations=pod.annotations,
        linux=pb.LinuxPodSandboxConfig(
            cgroup_parent=pod.cgroup_parent, security_context=context, sysctls=pod.sysctls
        ),
    )


def container_config(pod: SandboxConfig, container: ContainerConfig) -> pb.ContainerConfig:
    """Return the message for a container of a pod."""
    quota_us = round(container.cpus * _CPU_PERIOD_US)
    resources = pb.LinuxContainerResources(
        cpu_period=_CPU_PERIOD_US if container.cpus else 0,
        cpu_quota=max(_CPU_QUOTA_US_MIN, quota_us) if container.cpus else 0,
        cpu_shares=container.cpu_shares,
        memory_limit_in_bytes=container.memory_bytes,
        oom_score_adj=container.oom_score,
    )
    variables = [
        pb.KeyValue(key=name, value=value.encode()) for name, value in container.environment.items()
    ]
    return pb.ContainerConfig(
        metadata=pb.ContainerMetadata(name=container.name, attempt=container.attempt),
        image=pb.ImageSpec(image=container.image),
        command=container.command,
        args=container.arguments,
        working_dir=container.directory,
        envs=variables,
        mounts=[_mount(mount) for mount in container.mounts if not mount.is_device],
        devices=[_device(mount) for mount in container.mounts if mount.is_device],
        labels=container.labels,
        annotations=container.annotations,
        log_path=container.log_name,
        stdin=container.has_input,
        stdin_once=container.has_input_once,
        tty=container.has_terminal,
        linux=pb.LinuxContainerConfig(
            resources=resources, security_context=_security(pod, container)
        ),
    )


def _security(pod: SandboxConfig, container: ContainerConfig) -> pb.LinuxContainerSecurityContext:
    security = container.security
    is_masked = not (security.sees_all_of_proc or security.is_privileged)
    has_user = security.user is not None or bool(security.user_name)
    capabilities = pb.Capability(
        add_capabilities=security.added_capabilities,
        drop_capabilities=security.dropped_capabilities,
    )
    return pb.LinuxContainerSecurityContext(
        capabilities=capabilities,
        privileged=security.is_privileged,
        namespace_options=_namespaces(pod, container.observes),
        run_as_user=_number(security.user),
        run_as_username=security.user_name,
        run_as_group=_number(security.group) if has_user else None,
        readonly_rootfs=security.has_read_only_root,
        supplemental_groups=security.groups,
        no_new_privs=not security.may_gain_privileges,
        masked_paths=_MASKED_PATHS if is_masked else (),
        readonly_paths=_READ_ONLY_PATHS if is_masked else (),
        seccomp=_profile(security.seccomp),
        apparmor=_profile(security.app_armor) if security.app_armor else None,
        selinux_options=_se_linux(security),
    )


def _names(names: DnsConfig) -> pb.DNSConfig:
    return pb.DNSConfig(servers=names.servers, searches=names.searches, options=names.options)


def _namespaces(pod: SandboxConfig, observed: str = "") -> pb.NamespaceOption:
    # Each container sees only its own processes, unless the pod wants it otherwise.
    processes = pb.POD if pod.shares_processes else pb.TARGET if observed else pb.CONTAINER
    return pb.NamespaceOption(
        network=pb.NODE if pod.uses_host_network else pb.POD,
        pid=pb.NODE if pod.uses_host_processes else processes,
        ipc=pb.NODE if pod.uses_host_ipc else pb.POD,
        target_id=observed,
    )


def _profile(name: str) -> pb.SecurityProfile:
    if name == "default":
        return pb.SecurityProfile()
    if name == "unconfined":
        return pb.SecurityProfile(profile_type=pb.SecurityProfile.Unconfined)
    return pb.SecurityProfile(profile_type=pb.SecurityProfile.Localhost, localhost_ref=name)


def _se_linux(security: SecurityOptions) -> pb.SELinuxOption | None:
    return pb.SELinuxOption(**security.se_linux) if security.se_linux else None


def _mount(mount: Mount) -> pb.Mount:
    return pb.Mount(
        container_path=mount.path,
        host_path=mount.source,
        readonly=mount.is_read_only,
        propagation=_SPREADS[mount.spreads],
    )


def _device(mount: Mount) -> pb.Device:
    permissions = "mr" if mount.is_read_only else "mrw"
    return pb.Device(container_path=mount.path, host_path=mount.source, permissions=permissions)


def _number(value: int | None) -> pb.Int64Value | None:
    return None if value is None else pb.Int64Value(value=value)
