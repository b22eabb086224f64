"""Translates what the kernel allows a service: its sysctls, ulimits and processes."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final

from decube.kube.docker.pods import (
    NAMESPACED_SYSCTLS,
    PIDS_MAX,
    RESTARTS_IN_PLACE,
    ULIMIT_NAMES,
    ULIMITS,
    ULIMITS_MIN,
    is_namespaced_sysctl,
)
from decube.kube.sysctls import SAFE_SYSCTLS_SINCE

if TYPE_CHECKING:
    from decube.applications.compose.project import Findings, Service
    from decube.client.kubernetes.resource import Object

_DEFAULT_SYSCTLS: Final = {
    "net.ipv4.ip_unprivileged_port_start": "0",
    "net.ipv4.ping_group_range": "0 2147483647",
}
"""As under Docker, every user may listen on port 80, and ping."""


def translate_sysctls(service: Service, findings: Findings) -> list[Object]:
    """Return the sysctls of a service's pods, with Docker's defaults."""
    model = service.model
    stated = model.get("sysctls") or {}
    for name in stated:
        key = service.path(f"sysctls.{name}")
        namespace = "network_mode" if name.startswith("net.") else "ipc"
        if not is_namespaced_sysctl(name):
            findings.error(key, "it affects the whole machine, so set it on the nodes")
        elif model.get(namespace) == "host":
            findings.error(key, f"with `{namespace}: host`, set it on the nodes")
    defaults = {} if model.get("network_mode") == "host" else _DEFAULT_SYSCTLS
    return [{"name": name, "value": str(value)} for name, value in (defaults | stated).items()]


def confinement_annotations(service: Service, findings: Findings) -> dict[str, str]:
    """Return the annotations for the settings that a pod's spec cannot express."""
    annotations = {RESTARTS_IN_PLACE: "true"}
    if any(name not in SAFE_SYSCTLS_SINCE for name in service.model.get("sysctls") or ()):
        annotations[NAMESPACED_SYSCTLS] = "true"
    limits = (service.deploy.get("resources") or {}).get("limits") or {}
    if (pids := int(limits.get("pids") or service.model.get("pids_limit") or 0)) > 0:
        annotations[PIDS_MAX] = str(pids)
    if ulimits := _ulimits(service, findings):
        annotations[ULIMITS] = json.dumps(ulimits, sort_keys=True)
    return annotations


def _ulimits(service: Service, findings: Findings) -> dict[str, tuple[int, int]]:
    ulimits = {}
    for name, stated in (service.model.get("ulimits") or {}).items():
        pair = stated if isinstance(stated, dict) else {"soft": stated, "hard": stated}
        soft, hard = ulimits[name] = int(pair.get("soft") or 0), int(pair.get("hard") or 0)
        key, least = service.path(f"ulimits.{name}"), ULIMITS_MIN.get(name, 0)
        if name not in ULIMIT_NAMES:
            findings.error(key, f"remove it: nodes set only {', '.join(ULIMIT_NAMES)}")
        elif hard != -1 and not 0 <= soft <= hard:
            findings.error(key, "the soft limit must be between 0 and the hard one")
        elif (name == "nofile" and hard < 0) or (soft < least and soft != -1):
            findings.error(key, f"write a number of at least {least}")
    return ulimits
