"""Validation of the `securityContext` of pods and containers."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, cast

from decube.kube.validation.values import (
    validate_enum,
    validate_relative_path,
    validate_unix_id,
    validate_unix_id_fields,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.api import PodSecurityContext, PodSpec, SecurityContext
    from decube.kube.field_errors import FieldErrorList
    from decube.kube.metadata import Object

_PROFILE_TYPES: Final = ("Localhost", "RuntimeDefault", "Unconfined")
_PROC_MOUNTS: Final = ("Default", "Unmasked")
_POD_POLICIES: Final = {
    "fsGroupChangePolicy": frozenset({"Always", "OnRootMismatch"}),
    "supplementalGroupsPolicy": frozenset({"Merge", "Strict"}),
    "seLinuxChangePolicy": frozenset({"MountOption", "Recursive"}),
}
_SYSCTL: Final = "([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?"
_SYSCTL_MAX: Final = 253
_NETWORK_SYSCTLS: Final = ("net.", "net/")
_IPC_SYSCTLS: Final = re.compile(r"(kernel[./](shm|msg|sem)|fs[./]mqueue[./]).*")


def validate_pod_security_context(spec: PodSpec, path: str, errors: FieldErrorList) -> None:
    """Validate a pod's `securityContext`, and its use of host namespaces."""
    if context := spec.get("securityContext"):
        _validate_pod_security_context_fields(context, spec, f"{path}.securityContext", errors)
    if spec.get("shareProcessNamespace") and spec.get("hostPID"):
        detail = "ShareProcessNamespace and HostPID cannot both be enabled"
        errors.invalid(f"{path}.shareProcessNamespace", value=True, detail=detail)
    if spec.get("hostUsers") is False:
        for name, reported_name in (
            ("hostNetwork", "hostNetwork"),
            ("hostPID", "HostPID"),
            ("hostIPC", "HostIPC"),
        ):
            if spec.get(name):
                errors.forbidden(f"{path}.{reported_name}", "when `hostUsers` is false")


def _validate_pod_security_context_fields(
    context: PodSecurityContext, spec: PodSpec, path: str, errors: FieldErrorList
) -> None:
    validate_unix_id_fields(context, ("fsGroup", "runAsUser", "runAsGroup"), path, errors)
    for index, group in enumerate(context.get("supplementalGroups", ())):
        validate_unix_id(group, f"{path}.supplementalGroups[{index}]", errors)
    _validate_sysctls(context, spec, f"{path}.sysctls", errors)
    for name, allowed in _POD_POLICIES.items():
        if name in context and context.get(name) not in allowed:
            errors.unsupported(f"{path}.{name}", context.get(name), allowed)
    _validate_seccomp_and_apparmor(context, path, errors)


def validate_os_specific_fields(spec: PodSpec, path: str, errors: FieldErrorList) -> None:
    """Reject the fields that a pod's `spec.os` forbids, like `validateLinux`, `validateWindows`."""
    is_linux = spec["os"]["name"] == "linux"
    contexts: list[tuple[str, Mapping[str, Any]]] = [(path, spec.get("securityContext", {}))]
    for field in ("initContainers", "containers"):
        for index, container in enumerate(cast("Object", spec).get(field) or ()):
            contexts.append((f"{path}.{field}[{index}]", container.get("securityContext", {})))
    for parent, context in contexts:
        for name in context:
            field_path = f"{parent}.securityContext.{name}"
            if is_linux and name == "windowsOptions":
                errors.forbidden(field_path, "windows options cannot be set for a linux pod")
            elif not is_linux and name not in ("windowsOptions", "runAsNonRoot"):
                errors.forbidden(field_path, "cannot be set for a windows pod")
    for name in ("hostUsers", "hostPID", "hostIPC", "shareProcessNamespace"):
        if name in spec and not is_linux:
            errors.forbidden(f"{path}.{name}", "cannot be set for a windows pod")


def validate_container_security_context(
    context: SecurityContext, path: str, errors: FieldErrorList, *, has_host_users: bool
) -> None:
    """Validate a container's `securityContext`, like `ValidateSecurityContext`."""
    validate_unix_id_fields(context, ("runAsUser", "runAsGroup"), path, errors)
    proc_mount = context.get("procMount", "Default")
    if proc_mount not in _PROC_MOUNTS:
        errors.unsupported(f"{path}.procMount", proc_mount, _PROC_MOUNTS)
    elif has_host_users and proc_mount == "Unmasked":
        detail = "`hostUsers` must be false to use `Unmasked`"
        errors.invalid(f"{path}.procMount", proc_mount, detail)
    if context.get("allowPrivilegeEscalation") is False:
        detail = "cannot set `allowPrivilegeEscalation` to false and "
        if context.get("privileged"):
            errors.invalid(path, context, f"{detail}`privileged` to true")
        if "CAP_SYS_ADMIN" in context.get("capabilities", {}).get("add", ()):
            errors.invalid(path, context, f"{detail}`capabilities.Add` CAP_SYS_ADMIN")
    _validate_seccomp_and_apparmor(context, path, errors)


def _validate_seccomp_and_apparmor(
    context: Mapping[str, Any], path: str, errors: FieldErrorList
) -> None:
    """Validate `seccompProfile` and `appArmorProfile`."""
    for name, mechanism in (("seccompProfile", "seccomp"), ("appArmorProfile", "AppArmor")):
        if name not in context:
            continue
        profile, field_path = context[name], f"{path}.{name}"
        required_detail = f"type is required when {name} is set"
        validate_enum(
            profile["type"], _PROFILE_TYPES, f"{field_path}.type", errors, required_detail
        )
        localhost_profile, field_path = (
            profile.get("localhostProfile"),
            f"{field_path}.localhostProfile",
        )
        if profile["type"] == "Localhost":
            if not localhost_profile:
                errors.required(field_path, f"must be set when {mechanism} type is Localhost")
            elif mechanism == "seccomp":
                validate_relative_path(localhost_profile, field_path, errors)
            elif localhost_profile != localhost_profile.strip():
                errors.invalid(field_path, localhost_profile, "must not be padded with whitespace")
        elif localhost_profile is not None and profile["type"] in _PROFILE_TYPES:
            value = profile if mechanism == "seccomp" else localhost_profile
            errors.invalid(field_path, value, f"can only be set when {mechanism} type is Localhost")


def _validate_sysctls(
    context: PodSecurityContext, spec: PodSpec, path: str, errors: FieldErrorList
) -> None:
    """Validate a pod's sysctls, which must not affect a namespace that it shares with the host."""
    names: set[str] = set()
    for index, sysctl in enumerate(context.get("sysctls", ())):
        name, field_path = sysctl["name"], f"{path}[{index}].name"
        if not name:
            errors.required(field_path)
        elif len(name) > _SYSCTL_MAX or not re.fullmatch(_SYSCTL, name):
            detail = f"must have at most {_SYSCTL_MAX} characters and match regex ^{_SYSCTL}$"
            errors.invalid(field_path, name, detail)
        elif name in names:
            errors.duplicate(field_path, name)
        names.add(name)
        if spec.get("hostNetwork") and name.startswith(_NETWORK_SYSCTLS):
            errors.invalid(field_path, name, "may not be specified when 'hostNetwork' is true")
        elif spec.get("hostIPC") and _IPC_SYSCTLS.fullmatch(name):
            errors.invalid(field_path, name, "may not be specified when 'hostIPC' is true")
