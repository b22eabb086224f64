"""Translates the settings of a service's container: command, user, limits and health check."""

from __future__ import annotations

import math
import re
from typing import TYPE_CHECKING, Final

from decube.applications.names import FILL_CONTAINER, MAIN_CONTAINER, without_empty
from decube.kit.durations import parse_duration

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.applications.compose.images import ServiceImage
    from decube.applications.compose.project import Findings, Model, Service
    from decube.client.kubernetes.resource import Object

_PROBE_PERIOD_S_MAX: Final = 5
_CPU_PERIOD_US: Final = 100_000
_SECURITY_OPTIONS: Final[dict[str, Object]] = {
    "no-new-privileges": {"allowPrivilegeEscalation": False},
    "no-new-privileges:true": {"allowPrivilegeEscalation": False},
    "no-new-privileges:false": {},
    "seccomp:unconfined": {"seccompProfile": {"type": "Unconfined"}},
    "apparmor:unconfined": {"appArmorProfile": {"type": "Unconfined"}},
    "label:disable": {},
}
# A user other than root cannot give the volume's own directory its owner, which cp reports.
_FILL_SCRIPT: Final = (
    'while [ "$1" ]; do if [ -d "$1" ] && [ -z "$(ls -A "$2" | grep -vx lost+found)" ]; '
    'then cp -a "$1/." "$2/"; fi; shift 2; done'
)


def seconds_of(duration: str | None, default_s: int) -> int:
    """Return a duration of Compose in whole seconds, rounded up."""
    return math.ceil(parse_duration(duration).seconds) if duration else default_s


def literal(text: str) -> str:
    """Protect a text from Kubernetes, which would replace `$(NAME)` and `$$` in it."""
    return re.sub(r"\$(?=[$(])", "$$", text)


def translate_container(
    service: Service, image: ServiceImage, identity: Object, findings: Findings
) -> Object:
    """Return the container of a service, without its variables, ports and mounts."""
    model = service.model
    entrypoint, arguments = model.get("entrypoint"), model.get("command") or []
    if entrypoint in ([], [""]):  # removes the image's
        entrypoint, arguments = arguments, []
        if not entrypoint:
            findings.warn(service.path("entrypoint"), "only a deployment finds the image's CMD")
    container = {
        "name": MAIN_CONTAINER,
        "image": image.reference,
        "imagePullPolicy": image.pull_policy,
        "command": list(map(literal, entrypoint or ())),
        "args": list(map(literal, arguments)),
        "workingDir": model.get("working_dir"),
        "stdin": model.get("stdin_open"),
        "tty": model.get("tty"),
        "resources": _resources(service),
        "securityContext": _security_context(service, identity, findings),
        "readinessProbe": _probe(service, findings),
        "lifecycle": _lifecycle(service, findings),
    }
    return without_empty(container)


def fill_container(main: Object, mounts: Sequence[Object]) -> Object:
    """Return an init container that copies the image's files into empty volumes, as Docker does."""
    targets = {mount["name"]: mount["mountPath"] for mount in mounts}
    arguments = [path for name, target in targets.items() for path in (target, f"/.decube/{name}")]
    shared = ("image", "imagePullPolicy", "resources", "securityContext")
    return {
        "name": FILL_CONTAINER,
        **{field: main[field] for field in shared if field in main},
        "command": list(map(literal, ("/bin/sh", "-c", _FILL_SCRIPT, "sh", *arguments))),
        "volumeMounts": [{"name": name, "mountPath": f"/.decube/{name}"} for name in targets],
    }


def _resources(service: Service) -> Object:
    def quantities(section: Model, cpus: float | None, memory: str | None) -> Object:
        cores = float(section.get("cpus") or cpus or 0)
        size_bytes = int(section.get("memory") or memory or 0)
        cpu = {"cpu": f"{max(1, round(cores * 1000))}m"} if cores > 0 else {}
        return cpu | ({"memory": str(size_bytes)} if size_bytes > 0 else {})

    model, stated = service.model, service.deploy.get("resources") or {}
    quota = int(model.get("cpu_quota") or 0) / int(model.get("cpu_period") or _CPU_PERIOD_US)
    cpus = model.get("cpus") or quota
    limits = quantities(stated.get("limits") or {}, cpus, model.get("mem_limit"))
    requests = quantities(stated.get("reservations") or {}, None, model.get("mem_reservation"))
    # Kubernetes would reserve the whole limit, and Docker reserves nothing.
    return without_empty({"limits": limits, "requests": dict.fromkeys(limits, "0") | requests})


def _security_context(service: Service, identity: Object, findings: Findings) -> Object:
    model = service.model
    capabilities = {
        field: [name.upper().removeprefix("CAP_") for name in model.get(f"cap_{field}") or ()]
        for field in ("add", "drop")
    }
    context: Object = {
        **identity,
        "privileged": model.get("privileged"),
        "readOnlyRootFilesystem": model.get("read_only"),
        "capabilities": without_empty(capabilities),
        # Docker's default. That of Kubernetes is no filter.
        "seccompProfile": None if model.get("privileged") else {"type": "RuntimeDefault"},
    }
    for option in model.get("security_opt") or ():
        if (fields := _SECURITY_OPTIONS.get(option.replace("=", ":"))) is None:
            findings.error(service.path("security_opt"), f"{option} is not supported")
        context |= fields or {}
    if context["privileged"] and "allowPrivilegeEscalation" in context:
        message = "`no-new-privileges` does not work with `privileged`: remove one of them"
        findings.error(service.path("security_opt"), message)
    if model.get("uts") == "host" and model.get("network_mode") != "host":
        findings.error(
            service.path("uts"), "a pod has its node's name only with `network_mode: host`"
        )
    return without_empty(context)


def _probe(service: Service, findings: Findings) -> Object | None:
    check = service.model.get("healthcheck") or {}
    form, *words = check.get("test") or [""]
    if check.get("disable") or form == "NONE" or not check:
        return None
    if not words:
        findings.warn(service.path("healthcheck"), "has no effect without `test`")
        return None
    command = ["/bin/sh", "-c", " ".join(words)] if form == "CMD-SHELL" else words
    # A pod gets no requests before its first success, so Docker's 30 s would delay each rollout.
    interval_s = seconds_of(check.get("interval"), 30) or 30
    period_s = min(interval_s, seconds_of(check.get("start_interval"), 0) or _PROBE_PERIOD_S_MAX)
    period_s = min(period_s, _PROBE_PERIOD_S_MAX)
    return {
        "exec": {"command": list(map(literal, command))},
        "periodSeconds": period_s,
        "timeoutSeconds": seconds_of(check.get("timeout"), 30) or 30,
        "failureThreshold": math.ceil((check.get("retries") or 3) * interval_s / period_s),
    }


def _lifecycle(service: Service, findings: Findings) -> Object:
    lifecycle: Object = {}
    for key, field in (("post_start", "postStart"), ("pre_stop", "preStop")):
        hooks = service.model.get(key) or ()
        if len(hooks) > 1:
            findings.error(service.path(key), "join the commands into one")
        if hooks:
            lifecycle[field] = {"exec": {"command": hooks[0].get("command")}}
    if signal := service.model.get("stop_signal", "").upper():
        if signal.isdigit():
            findings.error(service.path("stop_signal"), "write its name, such as SIGINT")
        lifecycle["stopSignal"] = "SIG" + signal.removeprefix("SIG")
    return lifecycle
