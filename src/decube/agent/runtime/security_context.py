"""Translates the security contexts of a pod and its containers to the runtime's options."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.agent.references import PodConfigError
from decube.cri.types import SecurityOptions
from decube.kube.pods import (
    APP_ARMOR_ANNOTATION_PREFIX,
    all_containers,
    init_and_regular_containers,
)

if TYPE_CHECKING:
    from decube.kube.api import Container, Pod, PodSecurityContext, SeccompProfile, SecurityContext

_USER_ID_MAX: Final = 2**31 - 1
_APP_ARMOR_NAMES_BY_ANNOTATION: Final = {"runtime/default": "default", "unconfined": "unconfined"}
_APP_ARMOR_NAMES_BY_TYPE: Final = {"RuntimeDefault": "default", "Unconfined": "unconfined"}


def sandbox_security_options(pod: Pod) -> SecurityOptions:
    """Return the security options of a pod's sandbox, like `generatePodSandboxLinuxConfig`."""
    spec = pod["spec"]
    context = spec.get("securityContext", {})
    # Ephemeral ones count too: containerd checks the config that comes with each container.
    containers = all_containers(spec)
    return SecurityOptions(
        is_privileged=any(
            container.get("securityContext", {}).get("privileged") for container in containers
        ),
        user=context.get("runAsUser"),
        group=context.get("runAsGroup"),
        supplemental_groups=_supplemental_groups(context),
        has_strict_supplemental_groups=has_strict_supplemental_groups(pod),
        # The pod's own profile need not allow the system calls of the pause container.
        seccomp="default",
        se_linux=cast("dict[str, str]", context.get("seLinuxOptions") or {}),
    )


def container_security_options(pod: Pod, container: Container, image_user: str) -> SecurityOptions:
    """Return a container's security options, like `determineEffectiveSecurityContext`."""
    pod_context = pod["spec"].get("securityContext", {})
    container_context = container.get("securityContext", {})
    capabilities = container_context.get("capabilities", {})
    is_privileged = bool(container_context.get("privileged"))
    allows_escalation = container_context.get("allowPrivilegeEscalation", True)
    context = _merged_security_context(pod, container)
    user, group, user_name = context.get("runAsUser"), context.get("runAsGroup"), ""
    if user is None and group is not None:  # The CRI accepts a group only with a user.
        if image_user and not image_user.isdecimal():
            user_name = image_user
        else:
            user = int(image_user or 0)
    return SecurityOptions(
        is_privileged=is_privileged,
        allows_privilege_escalation=bool(allows_escalation) or is_privileged,
        user=user,
        user_name=user_name,
        group=group,
        supplemental_groups=_supplemental_groups(pod_context),
        has_strict_supplemental_groups=has_strict_supplemental_groups(pod),
        added_capabilities=tuple(capabilities.get("add", ())),
        dropped_capabilities=tuple(capabilities.get("drop", ())),
        has_read_only_root=bool(container_context.get("readOnlyRootFilesystem")),
        has_unmasked_proc=container_context.get("procMount") == "Unmasked",
        seccomp=_seccomp_profile_name(context.get("seccompProfile")),
        app_armor=_app_armor_profile_name(pod, container),
        se_linux=cast("dict[str, str]", context.get("seLinuxOptions") or {}),
    )


def has_strict_supplemental_groups(pod: Pod) -> bool:
    """Return whether a pod has `supplementalGroupsPolicy: Strict`."""
    return pod["spec"].get("securityContext", {}).get("supplementalGroupsPolicy") == "Strict"


def common_run_as_user(pod: Pod) -> int:
    """Return the `runAsUser` shared by all of a pod's containers, like `FsUserFrom`.

    Returns -1 if it is unset or differs between containers.
    """
    containers = init_and_regular_containers(pod["spec"])
    users = {_merged_security_context(pod, item).get("runAsUser", -1) for item in containers}
    return users.pop() if len(users) == 1 else -1


def needs_image_user_lookup(pod: Pod, container: Container) -> bool:
    """Return whether `runAsNonRoot` or `runAsGroup` is set without `runAsUser`."""
    context = _merged_security_context(pod, container)
    return "runAsUser" not in context and ("runAsNonRoot" in context or "runAsGroup" in context)


def verify_run_as_non_root(pod: Pod, container: Container, image_user: str) -> None:
    """Raise `PodConfigError` if `runAsNonRoot` could be violated, like `verifyRunAsNonRoot`."""
    context = _merged_security_context(pod, container)
    if not context.get("runAsNonRoot"):
        return
    user, prefix = str(context.get("runAsUser", image_user or 0)), "container has runAsNonRoot and"
    if context.get("runAsUser") == 0:
        problem = "container's runAsUser breaks non-root policy"
    elif not user.isdecimal():
        problem = f"{prefix} image has non-numeric user ({user}), cannot verify user is non-root"
    elif not int(user):
        problem = f"{prefix} image will run as root"
    elif int(user) > _USER_ID_MAX:  # A runtime may truncate it to 32 bits, and so to root.
        problem = f"{prefix} image has an invalid user id ({user})"
    else:
        return
    raise PodConfigError(f"{problem} (container: {container['name']})")


def _merged_security_context(pod: Pod, container: Container) -> SecurityContext:
    """Return a container's `securityContext`, with the pod's fields as defaults."""
    pod_level = pod["spec"].get("securityContext", {})
    return cast("SecurityContext", {**pod_level, **container.get("securityContext", {})})


def _supplemental_groups(security: PodSecurityContext) -> tuple[int, ...]:
    group = security.get("fsGroup")
    return (*security.get("supplementalGroups", ()), *(() if group is None else (group,)))


def _seccomp_profile_name(profile: SeccompProfile | None) -> str:
    """Convert a `seccompProfile` to its name for the container runtime, `unconfined` if unset."""
    if profile is None or profile["type"] == "Unconfined":
        return "unconfined"
    if profile["type"] == "RuntimeDefault":
        return "default"
    return f"/var/lib/kubelet/seccomp/{profile['localhostProfile']}"


def _app_armor_profile_name(pod: Pod, container: Container) -> str:
    """Return a container's AppArmor profile, "" if it has none, like `apparmor.GetProfile`.

    The precedence is: the container's field, the deprecated annotation, the pod's field.
    """
    if "appArmorProfile" not in container.get("securityContext", {}):
        annotations = pod["metadata"].get("annotations", {})
        annotation = annotations.get(APP_ARMOR_ANNOTATION_PREFIX + container["name"], "")
        if annotation.startswith("localhost/"):
            return annotation.removeprefix("localhost/")
        if annotation in _APP_ARMOR_NAMES_BY_ANNOTATION:
            return _APP_ARMOR_NAMES_BY_ANNOTATION[annotation]
    profile = _merged_security_context(pod, container).get("appArmorProfile")
    if profile is None:
        return ""
    return _APP_ARMOR_NAMES_BY_TYPE.get(profile["type"]) or profile["localhostProfile"]
