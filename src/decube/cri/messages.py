"""Converts sandbox and container configurations to the CRI's protobuf messages.

Containers get the kubelet's default protections: masked and read-only paths in `/proc` and `/sys`,
through which root in a container could otherwise change the host.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.cri.cgroups import (
    CPU_PERIOD_US,
    cpu_quota_us,
    has_oom_groups,
    has_swap_limits,
    huge_page_size_name,
)
from decube.kit.errors import Unimplemented
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from decube.cri.types import (
        ContainerConfig,
        DnsConfig,
        IdRange,
        Mount,
        Resources,
        SandboxConfig,
        SecurityOptions,
    )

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
_UNLIMITED: Final = -1
_PROPAGATIONS: Final = {
    "None": pb.PROPAGATION_PRIVATE,
    "HostToContainer": pb.PROPAGATION_HOST_TO_CONTAINER,
    "Bidirectional": pb.PROPAGATION_BIDIRECTIONAL,
}


def sandbox_message(sandbox: SandboxConfig) -> pb.PodSandboxConfig:
    """Return the protobuf message for a sandbox."""
    security = sandbox.security
    context = pb.LinuxSandboxSecurityContext(
        namespace_options=_to_cri_namespaces(sandbox),
        run_as_user=_to_cri_int64(security.user),
        run_as_group=_to_cri_int64(security.group) if security.user is not None else None,
        supplemental_groups=security.supplemental_groups,
        supplemental_groups_policy=pb.Strict
        if security.has_strict_supplemental_groups
        else pb.Merge,
        privileged=security.is_privileged,
        seccomp=_to_cri_profile(security.seccomp),
        selinux_options=_to_cri_selinux(security),
    )
    dns = sandbox.dns
    return pb.PodSandboxConfig(
        metadata=pb.PodSandboxMetadata(
            name=sandbox.name, uid=sandbox.uid, namespace=sandbox.namespace, attempt=sandbox.attempt
        ),
        hostname="" if sandbox.uses_host_network else sandbox.hostname or sandbox.name,
        log_directory=str(sandbox.log_directory),
        dns_config=None if dns is None else _to_cri_dns_config(dns),
        port_mappings=[
            pb.PortMapping(
                protocol=pb.Protocol.Value(port.protocol),
                container_port=port.container_port,
                host_port=port.host_port,
                host_ip=port.host_address,
            )
            for port in sandbox.ports
        ],
        labels=sandbox.labels,
        annotations=sandbox.annotations,
        linux=pb.LinuxPodSandboxConfig(
            cgroup_parent=sandbox.cgroup_parent, security_context=context, sysctls=sandbox.sysctls
        ),
    )


def container_message(sandbox: SandboxConfig, container: ContainerConfig) -> pb.ContainerConfig:
    """Return the protobuf message for a container in a sandbox."""
    mounts = (mount for mount in container.mounts if not mount.is_device)
    variables = [
        pb.KeyValue(key=name, value=value.encode()) for name, value in container.environment.items()
    ]
    return pb.ContainerConfig(
        metadata=pb.ContainerMetadata(name=container.name, attempt=container.attempt),
        image=pb.ImageSpec(image=container.image),
        command=container.command,
        args=container.arguments,
        working_dir=container.working_directory,
        envs=variables,
        mounts=[_to_cri_mount(mount, sandbox.user_namespace) for mount in mounts],
        devices=[_to_cri_device(mount) for mount in container.mounts if mount.is_device],
        cdi_devices=[pb.CDIDevice(name=name) for name in container.cdi_names],
        labels=container.labels,
        annotations=container.annotations,
        log_path=container.log_name,
        stdin=container.has_stdin,
        stdin_once=container.has_stdin_once,
        tty=container.has_tty,
        stop_signal=_to_cri_signal(container.stop_signal),
        linux=pb.LinuxContainerConfig(
            resources=_to_cri_resources(container),
            security_context=_to_cri_security_context(sandbox, container),
        ),
    )


def resize_message(old: Resources, new: Resources) -> pb.LinuxContainerResources:
    """Return the protobuf message that changes the CPU and memory of a running container."""
    return pb.LinuxContainerResources(
        cpu_period=CPU_PERIOD_US,
        cpu_quota=cpu_quota_us(new.cpus) or (_UNLIMITED if old.cpus else 0),
        cpu_shares=new.cpu_shares,
        memory_limit_in_bytes=new.memory_bytes or (_UNLIMITED if old.memory_bytes else 0),
    )


def signal_name(signal: pb.Signal.ValueType) -> str:
    """Return the name of a signal of the CRI, such as `SIGRTMIN+3`, or "" if it has none."""
    if signal == pb.SIGNAL_RUNTIME_DEFAULT or signal not in pb.Signal.values():
        return ""
    return pb.Signal.Name(signal).removeprefix("SIGNAL_").replace("PLUS", "+").replace("MINUS", "-")


def _to_cri_signal(name: str) -> pb.Signal.ValueType:
    """Convert the name of a signal. Raises `Unimplemented` if the CRI does not have it."""
    cri_name = name.replace("+", "PLUS").replace("-", "MINUS") or "RUNTIME_DEFAULT"
    try:
        return pb.Signal.Value(f"SIGNAL_{cri_name}")
    except ValueError:
        raise Unimplemented(f"lifecycle.stopSignal: there is no signal {name}") from None


def _to_cri_resources(container: ContainerConfig) -> pb.LinuxContainerResources:
    resources = container.resources
    return pb.LinuxContainerResources(
        cpu_period=CPU_PERIOD_US if resources.cpus else 0,
        cpu_quota=cpu_quota_us(resources.cpus),
        cpu_shares=resources.cpu_shares,
        memory_limit_in_bytes=resources.memory_bytes,
        oom_score_adj=container.oom_score_adj,
        hugepage_limits=[
            pb.HugepageLimit(page_size=huge_page_size_name(size), limit=limit)
            for size, limit in resources.huge_page_bytes.items()
        ],
        unified=_cgroup_v2_files(),
    )


def _cgroup_v2_files() -> dict[str, str]:
    # Otherwise the kernel kills one process, and the container runs on without it.
    files = {"memory.oom.group": "1"} if has_oom_groups() else {}
    # The kubelet's `NoSwap`. The runtime sets that only for containers with a memory limit.
    return files | ({"memory.swap.max": "0"} if has_swap_limits() else {})


def _to_cri_security_context(
    sandbox: SandboxConfig, container: ContainerConfig
) -> pb.LinuxContainerSecurityContext:
    security = container.security
    is_masked = not (security.has_unmasked_proc or security.is_privileged)
    has_user = security.user is not None or bool(security.user_name)
    capabilities = pb.Capability(
        add_capabilities=security.added_capabilities,
        drop_capabilities=security.dropped_capabilities,
    )
    return pb.LinuxContainerSecurityContext(
        capabilities=capabilities,
        privileged=security.is_privileged,
        namespace_options=_to_cri_namespaces(sandbox, container.target_container_id),
        run_as_user=_to_cri_int64(security.user),
        run_as_username=security.user_name,
        run_as_group=_to_cri_int64(security.group) if has_user else None,
        readonly_rootfs=security.has_read_only_root,
        supplemental_groups=security.supplemental_groups,
        supplemental_groups_policy=pb.Strict
        if security.has_strict_supplemental_groups
        else pb.Merge,
        no_new_privs=not security.allows_privilege_escalation,
        masked_paths=_MASKED_PATHS if is_masked else (),
        readonly_paths=_READ_ONLY_PATHS if is_masked else (),
        seccomp=_to_cri_profile(security.seccomp),
        apparmor=_to_cri_profile(security.app_armor) if security.app_armor else None,
        selinux_options=_to_cri_selinux(security),
    )


def _to_cri_dns_config(dns: DnsConfig) -> pb.DNSConfig:
    return pb.DNSConfig(servers=dns.servers, searches=dns.searches, options=dns.options)


def _to_cri_namespaces(sandbox: SandboxConfig, target_container_id: str = "") -> pb.NamespaceOption:
    # By default, each container has its own PID namespace.
    pid_mode = (
        pb.POD
        if sandbox.shares_pid_namespace
        else pb.TARGET
        if target_container_id
        else pb.CONTAINER
    )
    ids = _to_cri_id_mappings(sandbox.user_namespace)
    return pb.NamespaceOption(
        network=pb.NODE if sandbox.uses_host_network else pb.POD,
        pid=pb.NODE if sandbox.uses_host_pid else pid_mode,
        ipc=pb.NODE if sandbox.uses_host_ipc else pb.POD,
        target_id=target_container_id,
        userns_options=pb.UserNamespace(mode=pb.POD, uids=ids, gids=ids) if ids else None,
    )


def _to_cri_id_mappings(ids: IdRange | None) -> list[pb.IDMapping]:
    return [] if ids is None else [pb.IDMapping(host_id=ids.first, length=ids.length)]


def _to_cri_profile(name: str) -> pb.SecurityProfile:
    if name == "default":
        return pb.SecurityProfile()
    if name == "unconfined":
        return pb.SecurityProfile(profile_type=pb.SecurityProfile.Unconfined)
    return pb.SecurityProfile(profile_type=pb.SecurityProfile.Localhost, localhost_ref=name)


def _to_cri_selinux(security: SecurityOptions) -> pb.SELinuxOption | None:
    return pb.SELinuxOption(**security.se_linux) if security.se_linux else None


def _to_cri_mount(mount: Mount, user_namespace: IdRange | None) -> pb.Mount:
    # With the mappings, files have the same owners in the container as on the host.
    ids = _to_cri_id_mappings(user_namespace)
    return pb.Mount(
        container_path=mount.path,
        host_path=mount.source,
        readonly=mount.is_read_only,
        propagation=_PROPAGATIONS[mount.propagation],
        recursive_read_only=mount.is_recursive_read_only,
        image=pb.ImageSpec(image=mount.image) if mount.image else None,
        image_sub_path=mount.image_sub_path,
        selinux_relabel=mount.needs_relabel,
        uidMappings=ids,
        gidMappings=ids,
    )


def _to_cri_device(mount: Mount) -> pb.Device:
    permissions = mount.device_permissions or ("mr" if mount.is_read_only else "mrw")
    return pb.Device(container_path=mount.path, host_path=mount.source, permissions=permissions)


def _to_cri_int64(value: int | None) -> pb.Int64Value | None:
    return None if value is None else pb.Int64Value(value=value)
