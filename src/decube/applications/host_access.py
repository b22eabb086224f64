"""Finds out before a rollout whether a namespace admits pods with their access to a node."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.applications.names import SERVICE_LABEL, WORKLOAD_KINDS
from decube.applications.objects import PODS
from decube.applications.unnamed_volumes import mounts_of
from decube.kit.errors import Denied, Invalid
from decube.kube.metadata import annotations_of
from decube.kube.unnamed_volumes import protocol

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

_RULE: Final = re.compile(r"(?: violates | pod rejected: )(.+)", re.DOTALL)
_KEYS_BY_VIOLATION: Final = {
    "hostNetwork=true": "network_mode",
    "hostPID=true": "pid",
    "hostIPC=true": "ipc",
    "capabilities.add": "cap_add",
    "privileged=true": "privileged",
    '"Unconfined"': "security_opt",
    "forbidden sysctls": "sysctls",
    "RuntimeClass": "runtime",
}
"""The words with which admission rejects what a key of Compose asks for."""


async def require_host_access(
    api: KubernetesClient, namespace: str, objects: Sequence[Object]
) -> None:
    """Raise `Denied` if a rule rejects the pods of a workload, for which it would only warn.

    Controllers create the pods, so `api` is the server's own. It only makes dry runs.
    """
    for workload in (obj for obj in objects if obj["kind"] in WORKLOAD_KINDS):
        template = workload["spec"]["template"]
        pod = template | {"metadata": template.get("metadata", {}) | {"generateName": "check-"}}
        try:
            await api.call("POST", PODS.path(namespace) + "?dryRun=All", pod)
        except (Denied, Invalid) as error:
            # The rollout shows other causes. A quota can have room once the old pod is gone.
            if rule := _RULE.search(error.message):
                raise _denial(workload, namespace, rule[1]) from error


def _denial(workload: Object, namespace: str, rule: str) -> Denied:
    if "hostPath volumes" in rule and (keys := _keys_of(workload)):
        return Denied(
            f"{keys}: the namespace {namespace} allows no paths or devices of a node, by {rule}",
            hint="use a named volume, or ask an administrator for a namespace that does",
        )
    service = f"services.{workload['metadata']['labels'][SERVICE_LABEL]}"
    keys = ", ".join(f"{service}.{key}" for text, key in _KEYS_BY_VIOLATION.items() if text in rule)
    return Denied(
        f"{keys or service}: the namespace {namespace} does not admit its pods: {rule}",
        hint="change the service, or ask an administrator for a namespace that does",
    )


def _keys_of(workload: Object) -> str:
    """Return `services.web.volumes (/srv)`, and the same for devices."""
    template, service = workload["spec"]["template"], workload["metadata"]["labels"][SERVICE_LABEL]
    devices, paths = protocol.devices_of(annotations_of(template)), dict[str, list[str]]()
    for mounted in mounts_of(template).values():
        if source := mounted.volume.get("hostPath"):
            key = "devices" if mounted.mount["mountPath"] in devices else "volumes"
            paths.setdefault(key, []).append(source["path"])
    return ", ".join(f"services.{service}.{key} ({', '.join(paths[key])})" for key in paths)
