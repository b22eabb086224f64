"""The security contexts of pods and containers."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.validation.values import (
    check_choice,
    check_id,
    check_ids,
    check_relative_path,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_PROFILES: Final = ("Localhost", "RuntimeDefault", "Unconfined")
_PROC_MOUNTS: Final = ("Default", "Unmasked")
_CHOICES: Final = {
    "fsGroupChangePolicy": frozenset({"Always", "OnRootMismatch"}),
    "supplementalGroupsPolicy": frozenset({"Merge", "Strict"}),
    "seLinuxChangePolicy": frozenset({"MountOption", "Recursive"}),
}
_SYSCTL: Final = "([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?"
_SYSCTL_MAX: Final = 253
_NETWORK_SYSCTLS: Final = ("net.", "net/")
_IPC_SYSCTLS: Final = re.compile(r"(kernel[./](shm|msg|sem)|fs[./]mqueue[./]).*")


def check_pod_security(spec: Object, at: str, causes: FieldErrors) -> None:
    """Check the security context of a pod."""
    context, field = spec.get("securityContext", {}), f"{at}.securityContext"
    check_ids(context, ("fsGroup", "runAsUser", "runAsGroup"), field, causes)
    for number, group in enumerate(context.get("supplementalGroups", ())):
        check_id(group, f"{field}.supplementalGroups[{number}]", causes)
    _check_sysctls(context, spec, f"{field}.sysctls", causes)
    for name, choices in _CHOICES.items():
        if name in context and context[name] not in choices:
            causes.unsupported(f"{field}.{name}", context[name], choices)
    _check_profiles(context, field, causes)
    if spec.get("shareProcessNamespace") and spec.get("hostPID"):
        text = "ShareProcessNamespace and HostPID cannot both be enabled"
        causes.invalid(f"{at}.shareProcessNamespace", value=True, detail=text)
    if spec.get("hostUsers") is False:
        for name, title in (
            ("hostNetwork", "hostNetwork"),
            ("hostPID", "HostPID"),
            ("hostIPC", "HostIPC"),
        ):
            if spec.get(name):
                causes.forbidden(f"{at}.{title}", "when `hostUsers` is false")


def check_container_security(
    context: Object, field: str, causes: FieldErrors, *, has_host_users: bool
) -> None:
    """Check the security context of a container."""
    check_ids(context, ("runAsUser", "runAsGroup"), field, causes)
    mount = context.get("procMount", "Default")
    if mount not in _PROC_MOUNTS:
        causes.unsupported(f"{field}.procMount", mount, _PROC_MOUNTS)
    elif has_host_users and mount == "Unmasked":
        text = "`hostUsers` must be false to use `Unmasked`"
        causes.invalid(f"{field}.procMount", mount, text)
    if context.get("allowPrivilegeEscalation") is False:
        text = "cannot set `allowPrivilegeEscalation` to false and "
        if context.get("privileged"):
            causes.invalid(field, context, f"{text}`privileged` to true")
        if "CAP_SYS_ADMIN" in context.get("capabilities", {}).get("add", ()):
            causes.invalid(field, context, f"{text}`capabilities.Add` CAP_SYS_ADMIN")
    _check_profiles(context, field, causes)


def _check_profiles(context: Object, at: str, causes: FieldErrors) -> None:
    """Check the filters of system calls and of AppArmor."""
    for name, title in (("seccompProfile", "seccomp"), ("appArmorProfile", "AppArmor")):
        if name not in context:
            continue
        profile, field = context[name], f"{at}.{name}"
        missing = f"type is required when {name} is set"
        check_choice(profile["type"], _PROFILES, f"{field}.type", causes, missing)
        path, field = profile.get("localhostProfile"), f"{field}.localhostProfile"
        if profile["type"] == "Localhost":
            if not path:
                causes.required(field, f"must be set when {title} type is Localhost")
            elif title == "seccomp":
                check_relative_path(path, field, causes)
            elif path != path.strip():
                causes.invalid(field, path, "must not be padded with whitespace")
        elif path is not None and profile["type"] in _PROFILES:
            value = profile if title == "seccomp" else path
            causes.invalid(field, value, f"can only be set when {title} type is Localhost")


def _check_sysctls(context: Object, spec: Object, at: str, causes: FieldErrors) -> None:
    """Check settings of the kernel, which must not be those of the host."""
    names: set[str] = set()
    for number, setting in enumerate(context.get("sysctls", ())):
        name, field = setting["name"], f"{at}[{number}].name"
        if not name:
            causes.required(field)
        elif len(name) > _SYSCTL_MAX or not re.fullmatch(_SYSCTL, name):
            text = f"must have at most {_SYSCTL_MAX} characters and match regex ^{_SYSCTL}$"
            causes.invalid(field, name, text)
        elif name in names:
            causes.duplicate(field, name)
        names.add(name)
        if spec.get("hostNetwork") and name.startswith(_NETWORK_SYSCTLS):
            causes.invalid(field, name, "may not be specified when 'hostNetwork' is true")
        elif spec.get("hostIPC") and _IPC_SYSCTLS.fullmatch(name):
            causes.invalid(field, name, "may not be specified when 'hostIPC' is true")
