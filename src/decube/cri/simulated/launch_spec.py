"""Builds the launch spec: what `launcher` needs to start a process of a container."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.kit.errors import Invalid
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.cri.simulated.images import SimulatedImage

_CAPABILITY_NAMES: Final = """
CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP LINUX_IMMUTABLE
NET_BIND_SERVICE NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE SYS_RAWIO SYS_CHROOT
SYS_PTRACE SYS_PACCT SYS_ADMIN SYS_BOOT SYS_NICE SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG MKNOD LEASE
AUDIT_WRITE AUDIT_CONTROL SETFCAP MAC_OVERRIDE MAC_ADMIN SYSLOG WAKE_ALARM BLOCK_SUSPEND AUDIT_READ
PERFMON BPF CHECKPOINT_RESTORE
"""
_CAPABILITIES: Final = _CAPABILITY_NAMES.split()
"""In the order of their numbers."""
_ALL_CAPABILITIES: Final = (1 << len(_CAPABILITIES)) - 1
_DEFAULT_CAPABILITIES: Final = 0xA80425FB
"""containerd's default capabilities, as a bit mask."""


def container_command(config: pb.ContainerConfig, image: SimulatedImage) -> list[str]:
    """Return the command of a container; [] if it needs no process."""
    if config.command:
        return [*config.command, *config.args]
    return [*image.entrypoint, *(config.args or image.command)]


def container_launch_spec(
    config: pb.ContainerConfig,
    image: SimulatedImage,
    namespaces: Mapping[str, str],
    files: Mapping[str, str],
) -> dict[str, Any]:
    """Return the launch spec of a container. `files` maps container paths to runtime-made files."""
    security = config.linux.security_context
    mounts = [[source, target, False, 0] for target, source in files.items()]
    mounts += [
        [entry.host_path, entry.container_path, entry.readonly, int(entry.propagation)]
        for entry in config.mounts
    ]
    mounts += [[entry.host_path, entry.container_path, False, 0] for entry in config.devices]
    environment = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
    environment |= image.environment
    environment |= {
        entry.key: entry.value.decode(errors="surrogateescape") for entry in config.envs
    }
    if config.tty:
        environment.setdefault("TERM", "xterm")
    return {
        "is_exec": False,
        "root": image.root,
        "namespaces": list(namespaces.values()),
        "mounts": mounts,
        "masked_paths": list(security.masked_paths),
        "read_only_paths": list(security.readonly_paths),
        "has_read_only_root": security.readonly_rootfs,
        "is_privileged": security.privileged,
        "capabilities": _ALL_CAPABILITIES
        if security.privileged
        else _effective_capabilities(security.capabilities),
        "no_new_privileges": security.no_new_privs,
        "user": _container_user(security, image),
        "group": str(security.run_as_group.value) if security.HasField("run_as_group") else "",
        "groups": list(security.supplemental_groups),
        "directory": config.working_dir or image.directory,
        "environment": environment,
        "command": container_command(config, image),
        "has_tty": config.tty,
        "memory_cgroup": "",
        "seccomp": None if security.privileged else _seccomp_rules(security),
    }


def exec_launch_spec(
    container: Mapping[str, Any], pid: int, command: Sequence[str], *, has_tty: bool
) -> dict[str, Any]:
    """Return the launch spec for `exec` in a running container."""
    kinds = ("net", "ipc", "uts", "mnt")
    return {
        **container,
        "is_exec": True,
        "root": f"/proc/{pid}/root",
        "namespaces": [f"/proc/{pid}/ns/{kind}" for kind in kinds],
        "command": list(command),
        "has_tty": has_tty,
    }


def _seccomp_rules(security: pb.LinuxContainerSecurityContext) -> list[Any] | None:
    """Return the default action of a seccomp profile and the action for each syscall.

    Rules with argument filters are ignored. `RuntimeDefault` allows everything. Raises `Invalid`.
    """
    profile = security.seccomp
    if not security.HasField("seccomp") or profile.profile_type == pb.SecurityProfile.Unconfined:
        return None
    if profile.profile_type != pb.SecurityProfile.Localhost:
        return ["SCMP_ACT_ALLOW", []]
    try:
        content = json.loads(Path(profile.localhost_ref.removeprefix("localhost/")).read_bytes())
        rules = [
            [name, rule["action"]]
            for rule in content.get("syscalls") or ()
            if not rule.get("args")
            for name in rule["names"]
        ]
        return [content["defaultAction"], rules]
    except (OSError, ValueError, KeyError) as error:
        raise Invalid(f"the seccomp profile cannot be read: {error}", field="seccomp") from error


def _container_user(security: pb.LinuxContainerSecurityContext, image: SimulatedImage) -> str:
    if security.HasField("run_as_user"):
        return str(security.run_as_user.value)
    return security.run_as_username or image.user


def _effective_capabilities(capabilities: pb.Capability) -> int:
    """Return the effective capabilities as a bit mask."""
    dropped, added = (
        _capability_mask(capabilities.drop_capabilities),
        _capability_mask(capabilities.add_capabilities),
    )
    return _DEFAULT_CAPABILITIES & ~dropped | added


def _capability_mask(names: Sequence[str]) -> int:
    mask = 0
    for name in (raw.upper().removeprefix("CAP_") for raw in names):
        mask |= _ALL_CAPABILITIES if name == "ALL" else 1 << _CAPABILITIES.index(name)
    return mask
