"""The checks of the Pod Security Standards `baseline` and `restricted`.

Their order and messages follow `k8s.io/pod-security-admission`. A standard's version is a
Kubernetes minor version. See https://kubernetes.io/docs/concepts/security/pod-security-standards/
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.kube.metadata import JsonValue, annotations_of
from decube.kube.pods import APP_ARMOR_ANNOTATION_PREFIX, all_containers
from decube.kube.sysctls import SAFE_SYSCTLS_SINCE

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from decube.kube.api import Container, EphemeralContainer, Pod


_BASELINE_CAPABILITIES: Final = frozenset({
    "AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD",
    "NET_BIND_SERVICE", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
})  # fmt: skip
_RESTRICTED_VOLUME_FIELDS: Final = frozenset({
    "name", "configMap", "csi", "downwardAPI", "emptyDir", "ephemeral", "image",
    "persistentVolumeClaim", "projected", "secret",
})  # fmt: skip
_SELINUX_TYPES_SINCE: Final = {
    "container_t": 0, "container_init_t": 0, "container_kvm_t": 0, "container_engine_t": 31
}  # fmt: skip
_ALLOWED_PROFILES: Final = ("RuntimeDefault", "Localhost")
_SECCOMP: Final = "securityContext.seccompProfile.type"


class PodSecurityViolation(NamedTuple):
    """A failed check of a Pod Security Standard, with its reason and detail, like `CheckResult`."""

    reason: str
    detail: str


class _PodSecurityInspector:
    """Wraps a pod's spec and a Pod Security Standards version, with queries for the checks."""

    def __init__(self, pod: Pod, version: int) -> None:
        self.spec = pod["spec"]
        self.annotations = annotations_of(pod)
        self.version = version
        self.containers = all_containers(self.spec)
        self.is_windows = version >= 25 and _value_at_field_path(self.spec, "os.name") == "windows"  # noqa: PLR2004
        self.has_user_namespace = version >= 35 and self.spec.get("hostUsers") is False  # noqa: PLR2004

    def find_forbidden_security_settings(
        self, path: str, is_forbidden: Callable[[Any], bool]
    ) -> tuple[list[str], list[Any]]:
        """Find forbidden values of one `securityContext` field in a pod and its containers.

        Returns the offenders as message text, such as `pod` and `container "a"`, and their values.
        """
        path = f"securityContext.{path}"
        pod_value = _value_at_field_path(self.spec, path)
        values = [pod_value] if pod_value is not None and is_forbidden(pod_value) else []
        by_container = {
            container["name"]: _value_at_field_path(container, path)
            for container in self.containers
        }
        forbidden = {
            name: value
            for name, value in by_container.items()
            if value is not None and is_forbidden(value)
        }
        names = ["pod"] * len(values) + (
            [_format_noun_with_quoted_names("container", forbidden)] if forbidden else []
        )
        return names, [*values, *forbidden.values()]

    def describe_containers_without_field(self, path: str) -> str:
        """Name the containers that lack a `securityContext` field, as in `containers "a", "b"`.

        Returns "" if there are none, or if the pod's own `securityContext` sets the field.
        """
        path = f"securityContext.{path}"
        if _value_at_field_path(self.spec, path) is not None:
            return ""
        return self.describe_matching_containers(
            lambda container: _value_at_field_path(container, path) is None
        )

    def describe_matching_containers(
        self, is_forbidden: Callable[[Container | EphemeralContainer], object]
    ) -> str:
        """Name the containers that match a predicate, as in `containers "a", "b"`; "" for none."""
        return _format_noun_with_quoted_names(
            "container",
            [container["name"] for container in self.containers if is_forbidden(container)],
        )


def find_pod_security_violations(
    template: Pod, level: str, version: int
) -> list[PodSecurityViolation]:
    """Return the Pod Security Standards checks that a pod fails at a level and version."""
    pod, is_restricted = _PodSecurityInspector(template, version), level == "restricted"
    checks = [check for check, since in (_RESTRICTED if is_restricted else ()) if version >= since]
    replaced = [_OVERRIDES.get(check) for check in checks]
    baseline = [check for check, since in _BASELINE if version >= since and check not in replaced]
    return [violation for check in (*baseline, *checks) for violation in check(pod)]


def _value_at_field_path(item: JsonValue, path: str) -> JsonValue:
    for name in path.split("."):
        item = (item or {}).get(name)
    return item


def _join_quoted_names(names: Iterable[str]) -> str:
    return ", ".join(f'"{name}"' for name in names)


def _format_noun_with_quoted_names(noun: str, names: Iterable[str]) -> str:
    listed = list(names)
    return f"{noun}{'s' * (len(listed) > 1)} {_join_quoted_names(listed)}" if listed else ""


def _append_verb_use_to_subject(subject: str) -> str:
    """Append the verb to a message's subject: `container "a" uses`, `containers "a", "b" use`."""
    return f"{subject} use" if subject.partition(" ")[0].endswith("s") else f"{subject} uses"


def _violation_if_forbidden_value_is_set(
    reason: str, setters: list[str], action: str
) -> Iterator[PodSecurityViolation]:
    if setters:
        yield PodSecurityViolation(reason, f"{' and '.join(setters)} must not {action}")


def _check_app_armor(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    setters, types = pod.find_forbidden_security_settings(
        "appArmorProfile.type", lambda profile: profile not in _ALLOWED_PROFILES
    )
    annotated = sorted(
        f'{key}="{value}"'
        for key, value in pod.annotations.items()
        if key.startswith(APP_ARMOR_ANNOTATION_PREFIX)
        and value not in ("", "runtime/default")
        and not value.startswith("localhost/")
    )
    setters += [f"annotation{'s' * (len(annotated) > 1)}"] if annotated else []
    values = [*sorted(set(types)), *annotated]
    reason = f"forbidden AppArmor profile{'s' * (len(values) > 1)}"
    return _violation_if_forbidden_value_is_set(
        reason, setters, f"set AppArmor profile type to {_join_quoted_names(values)}"
    )


def _describe_forbidden_capabilities(
    pod: _PodSecurityInspector, allowed: frozenset[str]
) -> Iterator[str]:
    setters, lists = pod.find_forbidden_security_settings(
        "capabilities.add", lambda added: not allowed.issuperset(added)
    )
    if setters:
        names = _join_quoted_names(
            sorted({name for capabilities in lists for name in capabilities} - allowed)
        )
        yield f"{setters[0]} must not include {names} in securityContext.capabilities.add"


def _check_baseline_capabilities(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    return (
        PodSecurityViolation("non-default capabilities", detail)
        for detail in _describe_forbidden_capabilities(pod, _BASELINE_CAPABILITIES)
    )


def _check_host_namespaces(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    if shared := [name for name in ("hostNetwork", "hostPID", "hostIPC") if pod.spec.get(name)]:
        yield PodSecurityViolation("host namespaces", ", ".join(f"{name}=true" for name in shared))


def _check_host_path_volumes(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    if names := [volume["name"] for volume in pod.spec.get("volumes", ()) if "hostPath" in volume]:
        yield PodSecurityViolation(
            "hostPath volumes", _format_noun_with_quoted_names("volume", names)
        )


def _check_host_ports(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    def ports(container: Container | EphemeralContainer) -> list[str]:
        return [
            str(port["hostPort"]) for port in container.get("ports", ()) if port.get("hostPort")
        ]

    if host_ports := sorted({port for container in pod.containers for port in ports(container)}):
        noun = f"hostPort{'s' * (len(host_ports) > 1)}"
        yield PodSecurityViolation(
            "hostPort",
            f"{_append_verb_use_to_subject(pod.describe_matching_containers(ports))} "
            f"{noun} {', '.join(host_ports)}",
        )


def _check_probe_and_lifecycle_hosts(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    def hosts(container: Container | EphemeralContainer) -> list[str]:
        probes = ("livenessProbe", "readinessProbe", "startupProbe")
        handlers = (*probes, "lifecycle.postStart", "lifecycle.preStop")
        paths = (
            f"{handler}.{action}.host"
            for handler in handlers
            for action in ("httpGet", "tcpSocket")
        )
        return [host for path in paths if (host := _value_at_field_path(container, path))]

    if names := sorted({host for container in pod.containers for host in hosts(container)}):
        reason = "probe or lifecycle host"
        yield PodSecurityViolation(
            reason,
            f"{_append_verb_use_to_subject(pod.describe_matching_containers(hosts))} "
            f"{_format_noun_with_quoted_names(reason, names)}",
        )


def _check_privileged(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    setters, _ = pod.find_forbidden_security_settings("privileged", bool)
    return _violation_if_forbidden_value_is_set(
        "privileged", setters, "set securityContext.privileged=true"
    )


def _check_proc_mount(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    setters, values = pod.find_forbidden_security_settings(
        "procMount", lambda value: value != "Default"
    )
    action = f"set securityContext.procMount to {_join_quoted_names(sorted(set(values)))}"
    return _violation_if_forbidden_value_is_set("procMount", setters, action)


def _check_baseline_proc_mount(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    if not pod.has_user_namespace:
        yield from _check_proc_mount(pod)


def _check_selinux(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    allowed = {"", *(name for name, since in _SELINUX_TYPES_SINCE.items() if pod.version >= since)}
    setters, options = pod.find_forbidden_security_settings(
        "seLinuxOptions",
        lambda option: bool(
            option.get("type", "") not in allowed or option.get("user") or option.get("role")
        ),
    )
    if setters:
        types = _format_noun_with_quoted_names(
            "type", sorted({option.get("type", "") for option in options} - allowed)
        )
        names = [name for name in ("user", "role") if any(option.get(name) for option in options)]
        problems = "; ".join(filter(None, (types, *(f"{name} may not be set" for name in names))))
        detail = f"{' and '.join(setters)} set forbidden securityContext.seLinuxOptions: {problems}"
        yield PodSecurityViolation("seLinuxOptions", detail)


def _check_baseline_seccomp(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    setters, types = pod.find_forbidden_security_settings(
        "seccompProfile.type", lambda profile: profile not in _ALLOWED_PROFILES
    )
    return _violation_if_forbidden_value_is_set(
        "seccompProfile", setters, f"set {_SECCOMP} to {_join_quoted_names(sorted(set(types)))}"
    )


def _check_sysctls(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    allowed = {name for name, since in SAFE_SYSCTLS_SINCE.items() if pod.version >= since}
    names = [
        sysctl["name"] for sysctl in _value_at_field_path(pod.spec, "securityContext.sysctls") or ()
    ]
    if unsafe := [name for name in names if name not in allowed]:
        yield PodSecurityViolation("forbidden sysctls", ", ".join(unsafe))


def _check_windows_host_process(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    setters, _ = pod.find_forbidden_security_settings("windowsOptions.hostProcess", bool)
    return _violation_if_forbidden_value_is_set(
        "hostProcess", setters, "set securityContext.windowsOptions.hostProcess=true"
    )


def _check_privilege_escalation(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    field = "securityContext.allowPrivilegeEscalation"
    if not pod.is_windows and (
        containers := pod.describe_matching_containers(
            lambda container: _value_at_field_path(container, field) is not False
        )
    ):
        yield PodSecurityViolation(
            "allowPrivilegeEscalation != false", f"{containers} must set {field}=false"
        )


def _check_restricted_capabilities(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    field = "securityContext.capabilities.drop"
    keeping = pod.describe_matching_containers(
        lambda container: "ALL" not in (_value_at_field_path(container, field) or ())
    )
    details = [f'{keeping} must set {field}=["ALL"]'] if keeping else []
    details += _describe_forbidden_capabilities(pod, frozenset({"NET_BIND_SERVICE"}))
    if details and not pod.is_windows:
        yield PodSecurityViolation("unrestricted capabilities", "; ".join(details))


def _check_restricted_volumes(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    forbidden_types = {
        volume["name"]: volume.keys() - _RESTRICTED_VOLUME_FIELDS
        for volume in pod.spec.get("volumes", ())
    }
    if volumes := _format_noun_with_quoted_names(
        "volume", [name for name, types in forbidden_types.items() if types]
    ):
        used = _format_noun_with_quoted_names(
            "restricted volume type", sorted(set().union(*forbidden_types.values()))
        )
        yield PodSecurityViolation(
            "restricted volume types", f"{_append_verb_use_to_subject(volumes)} {used}"
        )


def _check_run_as_non_root(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    if pod.has_user_namespace:
        return
    reason, field = "runAsNonRoot != true", "securityContext.runAsNonRoot"
    setters, _ = pod.find_forbidden_security_settings("runAsNonRoot", lambda value: not value)
    yield from _violation_if_forbidden_value_is_set(reason, setters, f"set {field}=false")
    if not setters and (containers := pod.describe_containers_without_field("runAsNonRoot")):
        yield PodSecurityViolation(reason, f"pod or {containers} must set {field}=true")


def _check_run_as_user(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    if pod.has_user_namespace:
        return
    setters, _ = pod.find_forbidden_security_settings("runAsUser", lambda uid: uid == 0)
    yield from _violation_if_forbidden_value_is_set("runAsUser=0", setters, "set runAsUser=0")


def _check_restricted_seccomp(pod: _PodSecurityInspector) -> Iterator[PodSecurityViolation]:
    if pod.is_windows:
        return
    forbidden = list(_check_baseline_seccomp(pod))
    yield from forbidden
    if not forbidden and (containers := pod.describe_containers_without_field("seccompProfile")):
        detail = f'pod or {containers} must set {_SECCOMP} to "RuntimeDefault" or "Localhost"'
        yield PodSecurityViolation("seccompProfile", detail)


_BASELINE: Final = (
    (_check_app_armor, 0),
    (_check_baseline_capabilities, 0),
    (_check_host_namespaces, 0),
    (_check_host_path_volumes, 0),
    (_check_host_ports, 0),
    (_check_probe_and_lifecycle_hosts, 34),
    (_check_privileged, 0),
    (_check_baseline_proc_mount, 0),
    (_check_selinux, 0),
    (_check_baseline_seccomp, 0),
    (_check_sysctls, 0),
    (_check_windows_host_process, 0),
)
"""Each check with the Kubernetes minor version that introduced it."""
_RESTRICTED: Final = (
    (_check_privilege_escalation, 8),
    (_check_restricted_capabilities, 22),
    (_check_proc_mount, 35),
    (_check_restricted_volumes, 0),
    (_check_run_as_non_root, 0),
    (_check_run_as_user, 23),
    (_check_restricted_seccomp, 19),
)
_OVERRIDES: Final = {
    _check_restricted_capabilities: _check_baseline_capabilities,
    _check_proc_mount: _check_baseline_proc_mount,
    _check_restricted_volumes: _check_host_path_volumes,
    _check_restricted_seccomp: _check_baseline_seccomp,
}
"""The `baseline` check that each `restricted` check replaces."""
