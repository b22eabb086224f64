"""Kubernetes' Pod Security Standards: what a pod breaks of `baseline` or `restricted`. Pure.

Order and texts are those of Kubernetes. A version of a standard is a minor version of Kubernetes.
https://kubernetes.io/docs/concepts/security/pod-security-standards/
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.parts.orchestrator.model.sysctls import SAFE_SYSCTLS_SINCE

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from decube.parts.orchestrator.model.metadata import Object

_CAPABILITIES: Final = frozenset({
    "AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD",
    "NET_BIND_SERVICE", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
})  # fmt: skip
_VOLUMES: Final = frozenset({
    "name", "configMap", "csi", "downwardAPI", "emptyDir", "ephemeral", "image",
    "persistentVolumeClaim", "projected", "secret",
})  # fmt: skip
_SELINUX_TYPES_SINCE: Final = {
    "container_t": 0, "container_init_t": 0, "container_kvm_t": 0, "container_engine_t": 31
}  # fmt: skip
_PROFILES: Final = ("RuntimeDefault", "Localhost")
_APP_ARMOR: Final = "container.apparmor.security.beta.kubernetes.io/"
_SECCOMP: Final = "securityContext.seccompProfile.type"


class Violation(NamedTuple):
    """The short name of a broken rule, and what breaks it."""

    reason: str
    detail: str


class _Pod:
    """A pod or template, and the version of the standard."""

    def __init__(self, item: Object, version: int) -> None:
        self.spec: Object = item["spec"]
        self.annotations: dict[str, str] = item["metadata"].get("annotations", {})
        self.version = version
        lists = ("initContainers", "containers", "ephemeralContainers")
        self.containers: list[Object] = [one for at in lists for one in self.spec.get(at) or ()]
        self.is_windows = version >= 25 and _at(self.spec, "os.name") == "windows"  # noqa: PLR2004

    def setters(self, path: str, is_wrong: Callable[[Any], bool]) -> tuple[list[str], list[Any]]:
        """Return what sets a field of a security context to a wrong value, and these values."""
        path = f"securityContext.{path}"
        own = _at(self.spec, path)
        values = [own] if own is not None and is_wrong(own) else []
        found = {one["name"]: _at(one, path) for one in self.containers}
        wrong = {name: one for name, one in found.items() if one is not None and is_wrong(one)}
        names = ["pod"] * len(values) + ([_named("container", wrong)] if wrong else [])
        return names, [*values, *wrong.values()]

    def without(self, path: str) -> str:
        """Return the containers for which neither they nor the pod set a field."""
        path = f"securityContext.{path}"
        if _at(self.spec, path) is not None:
            return ""
        return self.having(lambda one: _at(one, path) is None)

    def having(self, is_wrong: Callable[[Object], Any]) -> str:
        """Return the containers that break a rule, "" if none does."""
        return _named("container", [one["name"] for one in self.containers if is_wrong(one)])


def violations(item: Object, level: str, version: int) -> list[Violation]:
    """Return what a pod or template breaks."""
    pod, is_restricted = _Pod(item, version), level == "restricted"
    checks = [check for check, since in (_RESTRICTED if is_restricted else ()) if version >= since]
    replaced = [_REPLACES.get(check) for check in checks]
    baseline = [check for check, since in _BASELINE if version >= since and check not in replaced]
    return [found for check in (*baseline, *checks) for found in check(pod)]


def _at(item: Any, path: str) -> Any:  # noqa: ANN401 - any JSON
    for name in path.split("."):
        item = (item or {}).get(name)
    return item


def _quoted(names: Iterable[str]) -> str:
    return ", ".join(f'"{name}"' for name in names)


def _named(noun: str, names: Iterable[str]) -> str:
    listed = list(names)
    return f"{noun}{'s' * (len(listed) > 1)} {_quoted(listed)}" if listed else ""


def _use(subject: str) -> str:
    return f"{subject} use" if subject.partition(" ")[0].endswith("s") else f"{subject} uses"


def _must_not(reason: str, setters: list[str], action: str) -> Iterator[Violation]:
    if setters:
        yield Violation(reason, f"{' and '.join(setters)} must not {action}")


def _app_armor(pod: _Pod) -> Iterator[Violation]:
    setters, types = pod.setters("appArmorProfile.type", lambda one: one not in _PROFILES)
    annotated = sorted(
        f'{key}="{value}"'
        for key, value in pod.annotations.items()
        if key.startswith(_APP_ARMOR)
        and value not in ("", "runtime/default")
        and not value.startswith("localhost/")
    )
    setters += [f"annotation{'s' * (len(annotated) > 1)}"] if annotated else []
    values = [*sorted(set(types)), *annotated]
    reason = f"forbidden AppArmor profile{'s' * (len(values) > 1)}"
    return _must_not(reason, setters, f"set AppArmor profile type to {_quoted(values)}")


def _added(pod: _Pod, allowed: frozenset[str]) -> Iterator[str]:
    setters, lists = pod.setters("capabilities.add", lambda one: not allowed.issuperset(one))
    if setters:
        names = _quoted(sorted({name for found in lists for name in found} - allowed))
        yield f"{setters[0]} must not include {names} in securityContext.capabilities.add"


def _capabilities(pod: _Pod) -> Iterator[Violation]:
    return (Violation("non-default capabilities", text) for text in _added(pod, _CAPABILITIES))


def _host_namespaces(pod: _Pod) -> Iterator[Violation]:
    if found := [name for name in ("hostNetwork", "hostPID", "hostIPC") if pod.spec.get(name)]:
        yield Violation("host namespaces", ", ".join(f"{name}=true" for name in found))


def _host_paths(pod: _Pod) -> Iterator[Violation]:
    if found := [one["name"] for one in pod.spec.get("volumes", ()) if "hostPath" in one]:
        yield Violation("hostPath volumes", _named("volume", found))


def _host_ports(pod: _Pod) -> Iterator[Violation]:
    def ports(container: Object) -> list[str]:
        return [str(one["hostPort"]) for one in container.get("ports", ()) if one.get("hostPort")]

    if found := sorted({port for one in pod.containers for port in ports(one)}):
        noun = f"hostPort{'s' * (len(found) > 1)}"
        yield Violation("hostPort", f"{_use(pod.having(ports))} {noun} {', '.join(found)}")


def _probed_hosts(pod: _Pod) -> Iterator[Violation]:
    def hosts(container: Object) -> list[str]:
        probes = ("livenessProbe", "readinessProbe", "startupProbe")
        places = (*probes, "lifecycle.postStart", "lifecycle.preStop")
        paths = (f"{at}.{action}.host" for at in places for action in ("httpGet", "tcpSocket"))
        return [host for path in paths if (host := _at(container, path))]

    if found := sorted({host for one in pod.containers for host in hosts(one)}):
        reason = "probe or lifecycle host"
        yield Violation(reason, f"{_use(pod.having(hosts))} {_named(reason, found)}")


def _privileged(pod: _Pod) -> Iterator[Violation]:
    setters, _ = pod.setters("privileged", bool)
    return _must_not("privileged", setters, "set securityContext.privileged=true")


def _proc_mount(pod: _Pod) -> Iterator[Violation]:
    setters, values = pod.setters("procMount", lambda one: one != "Default")
    action = f"set securityContext.procMount to {_quoted(sorted(set(values)))}"
    return _must_not("procMount", setters, action)


def _selinux(pod: _Pod) -> Iterator[Violation]:
    allowed = {"", *(name for name, since in _SELINUX_TYPES_SINCE.items() if pod.version >= since)}
    setters, options = pod.setters(
        "seLinuxOptions",
        lambda one: bool(one.get("type", "") not in allowed or one.get("user") or one.get("role")),
    )
    if setters:
        types = _named("type", sorted({one.get("type", "") for one in options} - allowed))
        names = [name for name in ("user", "role") if any(one.get(name) for one in options)]
        faults = "; ".join(filter(None, (types, *(f"{name} may not be set" for name in names))))
        text = f"{' and '.join(setters)} set forbidden securityContext.seLinuxOptions: {faults}"
        yield Violation("seLinuxOptions", text)


def _seccomp(pod: _Pod) -> Iterator[Violation]:
    setters, types = pod.setters("seccompProfile.type", lambda one: one not in _PROFILES)
    return _must_not("seccompProfile", setters, f"set {_SECCOMP} to {_quoted(sorted(set(types)))}")


def _sysctls(pod: _Pod) -> Iterator[Violation]:
    allowed = {name for name, since in SAFE_SYSCTLS_SINCE.items() if pod.version >= since}
    names = [one["name"] for one in _at(pod.spec, "securityContext.sysctls") or ()]
    if found := [name for name in names if name not in allowed]:
        yield Violation("forbidden sysctls", ", ".join(found))


def _host_process(pod: _Pod) -> Iterator[Violation]:
    setters, _ = pod.setters("windowsOptions.hostProcess", bool)
    return _must_not("hostProcess", setters, "set securityContext.windowsOptions.hostProcess=true")


def _escalation(pod: _Pod) -> Iterator[Violation]:
    field = "securityContext.allowPrivilegeEscalation"
    if not pod.is_windows and (found := pod.having(lambda one: _at(one, field) is not False)):
        yield Violation("allowPrivilegeEscalation != false", f"{found} must set {field}=false")


def _dropped_capabilities(pod: _Pod) -> Iterator[Violation]:
    field = "securityContext.capabilities.drop"
    keeping = pod.having(lambda one: "ALL" not in (_at(one, field) or ()))
    faults = [f'{keeping} must set {field}=["ALL"]'] if keeping else []
    faults += _added(pod, frozenset({"NET_BIND_SERVICE"}))
    if faults and not pod.is_windows:
        yield Violation("unrestricted capabilities", "; ".join(faults))


def _volume_types(pod: _Pod) -> Iterator[Violation]:
    found = {one["name"]: one.keys() - _VOLUMES for one in pod.spec.get("volumes", ())}
    if volumes := _named("volume", [name for name, types in found.items() if types]):
        used = _named("restricted volume type", sorted(set().union(*found.values())))
        yield Violation("restricted volume types", f"{_use(volumes)} {used}")


def _not_root(pod: _Pod) -> Iterator[Violation]:
    reason, field = "runAsNonRoot != true", "securityContext.runAsNonRoot"
    setters, _ = pod.setters("runAsNonRoot", lambda one: not one)
    yield from _must_not(reason, setters, f"set {field}=false")
    if not setters and (found := pod.without("runAsNonRoot")):
        yield Violation(reason, f"pod or {found} must set {field}=true")


def _user(pod: _Pod) -> Iterator[Violation]:
    setters, _ = pod.setters("runAsUser", lambda one: one == 0)
    return _must_not("runAsUser=0", setters, "set runAsUser=0")


def _required_seccomp(pod: _Pod) -> Iterator[Violation]:
    if pod.is_windows:
        return
    wrong = list(_seccomp(pod))
    yield from wrong
    if not wrong and (found := pod.without("seccompProfile")):
        text = f'pod or {found} must set {_SECCOMP} to "RuntimeDefault" or "Localhost"'
        yield Violation("seccompProfile", text)


_BASELINE: Final = (
    (_app_armor, 0),
    (_capabilities, 0),
    (_host_namespaces, 0),
    (_host_paths, 0),
    (_host_ports, 0),
    (_probed_hosts, 34),
    (_privileged, 0),
    (_proc_mount, 0),
    (_selinux, 0),
    (_seccomp, 0),
    (_sysctls, 0),
    (_host_process, 0),
)
"""Each check with the version that first has it."""
_RESTRICTED: Final = (
    (_escalation, 8),
    (_dropped_capabilities, 22),
    (_volume_types, 0),
    (_not_root, 0),
    (_user, 23),
    (_required_seccomp, 19),
)
_REPLACES: Final = {
    _dropped_capabilities: _capabilities,
    _volume_types: _host_paths,
    _required_seccomp: _seccomp,
}
