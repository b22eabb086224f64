"""The labels, annotations and names of an application's objects."""

from __future__ import annotations

import hashlib
import json
import re
from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.resource import Resource

if TYPE_CHECKING:
    from decube.client.kubernetes.resource import Object

APPLICATION_LABEL: Final = "decube.io/application"
SERVICE_LABEL: Final = "decube.io/service"
TASK_OF_LABEL: Final = "decube.io/task-of"
"""On the pods and Jobs of scheduled tasks and one-off runs: their service."""
NO_ENTRYPOINT_ANNOTATION: Final = "decube.io/no-entrypoint"
"""On workloads: the file removes the entrypoint, so the container's `command` is its command."""
TEMPLATE_ANNOTATION: Final = "decube.io/template-hash"
"""On pods: tells those of this version from those that it replaces."""
DEPENDS_ON_ANNOTATION: Final = "decube.io/depends-on"
"""On workloads: the services to wait for, with commas between them."""
DEPENDS_ON_START_ANNOTATION: Final = "decube.io/depends-on-start"
"""Likewise, those of them with the condition `service_started`."""
RESTARTS_ANNOTATION: Final = "decube.io/restarts-max"
"""On workloads: how often a container may restart before its rollout counts as failed."""
REBALANCE_ANNOTATION: Final = "decube.io/rebalance"
"""On Deployments: "true" lets the leader move replicas. So an upgrade alone moves none."""
IMAGE_VOLUMES_ANNOTATION: Final = "decube.io/image-volumes"
"""On workloads: the `VOLUME`s of the image, as a JSON array."""
IMAGE_REPORT_ANNOTATION: Final = "decube.io/image-report"
"""On the workloads that depend on an `ImageReport`: the last one."""
SALT_ANNOTATION: Final = "decube.io/salt"
"""On Secrets, and nowhere else: the key of the hash in their names."""
EXTERNAL_ANNOTATION: Final = "decube.io/external"
"""On claims that the application has created, and that its file has since marked `external`."""
KEY_ANNOTATION: Final = "decube.io/compose-key"
"""The key of the file that an error about this object names."""
LOGIN_KEY: Final = ".dockerconfigjson"
HOST_LABEL: Final = "kubernetes.io/hostname"
MAIN_CONTAINER: Final = "main"
FILL_CONTAINER: Final = "fill-volumes"
NAME_LENGTH_MAX: Final = 50
"""Leaves room for a suffix within the 63 characters of a label."""

RESOURCES: Final = {
    "Secret": Resource("v1", "secrets"),
    "PersistentVolumeClaim": Resource("v1", "persistentvolumeclaims"),
    "Service": Resource("v1", "services"),
    "NetworkPolicy": Resource("networking.k8s.io/v1", "networkpolicies"),
    "Job": Resource("batch/v1", "jobs"),
    "Deployment": Resource("apps/v1", "deployments"),
    "DaemonSet": Resource("apps/v1", "daemonsets"),
    "CronJob": Resource("batch/v1", "cronjobs"),
    "Ingress": Resource("networking.k8s.io/v1", "ingresses"),
}
"""The kinds of which an application consists, in the order in which they are created."""
WORKLOAD_KINDS: Final = ("Job", "Deployment", "DaemonSet")


def object_name(name: str) -> str:
    """Return a name of Compose as a DNS label: `my_db` becomes `my-db`."""
    label = re.sub(r"[^a-z0-9]+", "-", name.lower()).strip("-")
    if not label or len(label) > NAME_LENGTH_MAX:
        return f"{label[: NAME_LENGTH_MAX - 11] or 'x'}-{content_hash(name)}"
    return label


def service_name(name: str) -> str:
    """Like `object_name`, for Services, whose names begin with a letter."""
    return object_name(f"x-{name}" if object_name(name)[0].isdigit() else name)


def content_hash(value: object) -> str:
    """Return ten characters that change with a value that JSON can hold."""
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:10]


def labels_of(application: str, service: str = "") -> dict[str, str]:
    """Return the labels of an application's objects, or of those of one of its services."""
    return {APPLICATION_LABEL: application} | ({SERVICE_LABEL: service} if service else {})


def selector_of(application: str, service: str = "") -> str:
    """Return `labels_of` as a label selector."""
    return ",".join(f"{key}={value}" for key, value in labels_of(application, service).items())


def on_node_of(labels: dict[str, str]) -> Object:
    """Return a pod's affinity, or anti-affinity, to the nodes of the pods with these labels."""
    term = {"labelSelector": {"matchLabels": labels}, "topologyKey": HOST_LABEL}
    return {"requiredDuringSchedulingIgnoredDuringExecution": [term]}


def new_object(kind: str, name: str, labels: dict[str, str], **fields: object) -> Object:
    """Return an object of one of `RESOURCES`."""
    metadata = {"name": name, "labels": labels}
    return {"apiVersion": RESOURCES[kind].api_version, "kind": kind, "metadata": metadata, **fields}


def login_secret(application: str, name: str, content: str) -> Object:
    """Return a Secret with logins to a registry. Its `content` is in base64."""
    fields = {"type": "kubernetes.io/dockerconfigjson", "data": {LOGIN_KEY: content}}
    return new_object("Secret", name, labels_of(application), **fields)


def reference_of(obj: Object) -> str:
    """Return `deployment/web`."""
    return f"{obj['kind'].lower()}/{obj['metadata']['name']}"


def without_empty(fields: Object) -> Object:
    """Return the fields that have a value. False and 0 are values."""
    return {key: value for key, value in fields.items() if value not in (None, "", [], {})}
