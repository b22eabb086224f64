"""Derives the pod of a scheduled task or a one-off run from that of its service. Pure.

It has the service's image, variables, mounts and networks. But its service label is another one, so
no Service sends it requests, and no workload counts it as a replica.
"""

from __future__ import annotations

import re
from copy import deepcopy
from typing import TYPE_CHECKING, Final

from decube.applications.names import (
    APPLICATION_LABEL,
    SERVICE_LABEL,
    TASK_OF_LABEL,
    on_node_of,
    without_empty,
)
from decube.applications.objects import claims_of
from decube.kube.docker.compose_networks import NAMES
from decube.kube.docker.pods import MAY_COMPLETE
from decube.kube.fencing.marks import SINGLETON, singleton_of
from decube.kube.unnamed_volumes.protocol import EXCLUDE_VOLUMES

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.client.kubernetes.resource import Object

_BACKUP_PREFIX: Final = "backups.decube.io/"
_OF_SERVERS: Final = ("ports", "readinessProbe", "livenessProbe", "startupProbe", "stdin", "tty")
_OF_STORED_JOBS: Final = ("controller-uid", "job-name")
_DATA_SOURCES: Final = frozenset({"persistentVolumeClaim", "nfs", "hostPath"})
_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED: Final = "preferredDuringSchedulingIgnoredDuringExecution"


def task_label(service: str, task: str) -> str:
    """Return what a task has as its service label. No service has a dot in its name."""
    return f"{service}.{task}"


def is_task_label(text: str) -> bool:
    """Return whether a text has the form of `task_label`."""
    return re.fullmatch(r"[-a-z0-9]+\.[-_a-z0-9]+", text) is not None


def task_template(workload: Object, task: str) -> Object:
    """Return the pod template for a task of a workload's service, with the service's command."""
    template: Object = deepcopy(workload["spec"]["template"])
    spec, metadata = template["spec"], template["metadata"]
    service_labels = workload["metadata"]["labels"]
    service = service_labels[SERVICE_LABEL]
    labels = {
        key: value
        for key, value in metadata["labels"].items()
        if key.removeprefix("batch.kubernetes.io/") not in _OF_STORED_JOBS
    }
    labels |= {SERVICE_LABEL: task_label(service, task), TASK_OF_LABEL: service}
    # The hooks of backups address the service's process, which does not run here.
    annotations = {
        key: value
        for key, value in (metadata.get("annotations") or {}).items()
        if key == EXCLUDE_VOLUMES or not key.startswith(_BACKUP_PREFIX)
    }
    annotations.pop(MAY_COMPLETE, None)
    annotations.pop(SINGLETON, None)  # It would wait until the service has stopped.
    container = spec["containers"][0]
    for field in _OF_SERVERS:
        container.pop(field, None)
    if "sleep" in container.get("lifecycle", {}).get("preStop", {}):
        del container["lifecycle"]["preStop"]
    # With the service's name as its own, the task would reach itself instead of the service.
    spec.pop("hostname", None)
    spec.pop("hostnameOverride", None)
    if NAMES in annotations:
        annotations[NAMES] = ""
    spec |= {"restartPolicy": "Never", "affinity": _affinity(template, service_labels)}
    return {"metadata": {"labels": labels, "annotations": annotations}, "spec": without_empty(spec)}


def why_must_run_alone(workload: Object) -> str:
    """Return why no task may have the service's own command, or "".

    A service that runs once, or that has no replicas, has no process that lasts.
    """
    spec = workload["spec"]
    if workload["kind"] == "Job" or spec.get("replicas") == 0:
        return ""
    if singleton_of(spec["template"]):
        return "it is a singleton"
    pod = spec["template"]["spec"]
    has_data = any(volume.keys() & _DATA_SOURCES for volume in pod.get("volumes") or ())
    is_recreated = spec.get("strategy", {}).get("type") == "Recreate"
    is_alone = "podAntiAffinity" in (pod.get("affinity") or {}) or (has_data and is_recreated)
    return "it writes to a volume" if is_alone else ""


def replace_command(container: Object, words: Sequence[str], *, has_entrypoint: bool) -> None:
    """Give a container another command in the sense of Compose. The entrypoint stays."""
    container["args" if has_entrypoint else "command"] = list(words)


def _affinity(template: Object, service_labels: dict[str, str]) -> Object:
    """Return an affinity that lets the task run beside its service, where their volumes are."""
    affinity: Object = template["spec"].get("affinity") or {}
    affinity.pop("podAntiAffinity", None)
    if claims_of(template):
        # Not required, because the service may have no pod.
        own = {key: service_labels[key] for key in (APPLICATION_LABEL, SERVICE_LABEL)}
        preferred = [{"weight": 100, "podAffinityTerm": on_node_of(own)[_REQUIRED][0]}]
        affinity["podAffinity"] = {_PREFERRED: preferred}
    return affinity
