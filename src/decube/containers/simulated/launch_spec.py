"""What the launcher needs to know of a container."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.kit.errors import Invalid
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.containers.simulated.images import ImageSettings

_NAMES: Final = """
CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP LINUX_IMMUTABLE
NET_BIND_SERVICE NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE SYS_RAWIO SYS_CHROOT
SYS_PTRACE SYS_PACCT SYS_ADMIN SYS_BOOT SYS_NICE SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG MKNOD LEASE
AUDIT_WRITE AUDIT_CONTROL SETFCAP MAC_OVERRIDE MAC_ADMIN SYSLOG WAKE_ALARM BLOCK_SUSPEND AUDIT_READ
PERFMON BPF CHECKPOINT_RESTORE
"""
_CAPABILITIES: Final = _NAMES.split()
"""In the order of their numbers."""
_ALL: Final = (1 << len(_CAPABILITIES)) - 1
_USUAL: Final = 0xA80425FB
"""What containers have with containerd."""


def command_of(config: pb.ContainerConfig, image: ImageSettings) -> list[str]:
    """Return the command of a container; [] if it needs no process."""
    if config.command:
        return [*config.command, *config.args]
    return [*image.entrypoint, *(config.args or image.command)]


def settings_of(
    config: pb.ContainerConfig,
    image: ImageSettings,
    namespaces: Mapping[str, str],
    files: Mapping[str, str],
) -> dict[str, Any]:
    """Return the settings. `files` are those that the runtime itself mounts, by their place."""
    security = config.linux.security_context
    mounts = [[source, place, False, 0] for place, source in files.items()]
    mounts += [
        [one.host_path, one.container_path, one.readonly, int(one.propagation)]
        for one in config.mounts
    ]
    mounts += [[one.host_path, one.container_path, False, 0] for one in config.devices]
    environment = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
    environment |= image.environment
    environment |= {one.key: one.value.decode(errors="surrogateescape") for one in config.envs}
    if config.tty:
        environment.setdefault("TERM", "xterm")
    return {
        "is_present": False,
        "root": image.root,
        "namespaces": list(namespaces.values()),
        "mounts": mounts,
        "masked_paths": list(security.masked_paths),
        "read_only_paths": list(security.readonly_paths),
        "has_read_only_root": security.readonly_rootfs,
        "is_privileged": security.privileged,
        "capabilities": _ALL if security.privileged else _capabilities(security.capabilities),
        "no_new_privileges": security.no_new_privs,
        "user": _user(security, image),
        "group": str(security.run_as_group.value) if security.HasField("run_as_group") else "",
        "groups": list(security.supplemental_groups),
        "directory": config.working_dir or image.directory,
        "environment": environment,
        "command": command_of(config, image),
        "has_terminal": config.tty,
        "memory_group": "",
        "seccomp": None if security.privileged else _seccomp(security),
    }


def settings_of_command(
    container: Mapping[str, Any], pid: int, command: Sequence[str], *, has_terminal: bool
) -> dict[str, Any]:
    """Return the settings of another process in a running container."""
    kinds = ("net", "ipc", "uts", "mnt")
    return {
        **container,
        "is_present": True,
        "root": f"/proc/{pid}/root",
        "namespaces": [f"/proc/{pid}/ns/{kind}" for kind in kinds],
        "command": list(command),
        "has_terminal": has_terminal,
    }


def _seccomp(security: pb.LinuxContainerSecurityContext) -> list[Any] | None:
    """Return the default action of a profile, and that of each named call. Raises `Invalid`.

    Rules for certain arguments are left out. The runtime's own profile allows everything.
    """
    profile = security.seccomp
    if not security.HasField("seccomp") or profile.profile_type == pb.SecurityProfile.Unconfined:
        return None
    if profile.profile_type != pb.SecurityProfile.Localhost:
        return ["SCMP_ACT_ALLOW", []]
    try:
        found = json.loads(Path(profile.localhost_ref.removeprefix("localhost/")).read_bytes())
        rules = [
            [name, rule["action"]]
            for rule in found.get("syscalls") or ()
            if not rule.get("args")
            for name in rule["names"]
        ]
        return [found["defaultAction"], rules]
    except (OSError, ValueError, KeyError) as error:
        raise Invalid(f"the seccomp profile cannot be read: {error}", field="seccomp") from error


def _user(security: pb.LinuxContainerSecurityContext, image: ImageSettings) -> str:
    if security.HasField("run_as_user"):
        return str(security.run_as_user.value)
    return security.run_as_username or image.user


def _capabilities(wanted: pb.Capability) -> int:
    """Return the capabilities as bits."""
    dropped, added = _bits(wanted.drop_capabilities), _bits(wanted.add_capabilities)
    return _USUAL & ~dropped | added


def _bits(names: Sequence[str]) -> int:
    found = 0
    for name in (one.upper().removeprefix("CAP_") for one in names):
        found |= _ALL if name == "ALL" else 1 << _CAPABILITIES.index(name)
    return found
