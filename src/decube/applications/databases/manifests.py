"""Derives the Cluster, the first claim and the Jobs of a database from its Deployment. Pure.

The server writes these with its own rights. So they take only a few fields from the Deployment,
and nothing that its author could not have given to a pod.
"""

from __future__ import annotations

from copy import deepcopy
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

from decube.applications.compose.containers import literal
from decube.applications.compose.databases.translation import OWN_SETTINGS, major_of
from decube.applications.names import (
    APPLICATION_LABEL,
    SERVICE_LABEL,
    content_hash,
    without_empty,
)
from decube.applications.objects import claims_of
from decube.applications.unnamed_volumes import mounts_of
from decube.client.kubernetes.resource import Resource
from decube.kube.databases import instances
from decube.kube.databases.replicated import DATABASE_LABEL
from decube.kube.docker.compose_networks import SHARED_NETWORK_PREFIX
from decube.kube.docker.pods import MAY_COMPLETE
from decube.kube.metadata import annotations_of, labels_of

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.client.kubernetes.resource import Object
    from decube.kube.databases.replicated import DatabaseSpec

CLUSTERS: Final = Resource("postgresql.cnpg.io/v1", "clusters")
FINALIZER: Final = "decube.io/keep-volumes"
"""On the Cluster, which owns the claims: they are released before it goes."""
VERSION_ANNOTATION: Final = "decube.io/postgres-version"
"""On the Cluster, and by inheritance on its pods: changes with what the Deployment asks for."""
CHECKED_ANNOTATION: Final = "decube.io/postgres-checked"
"""On the Cluster: changes with the image and the settings."""
RESTARTED_AT: Final = "kubectl.kubernetes.io/restartedAt"
_ABSENT: Final = "decube-absent"
"""The name of a Secret and of a Backup that do not exist."""
_INSTANCE_MOUNT: Final = "/instance"
INSTANCE_DIRECTORY: Final = f"{_INSTANCE_MOUNT}/pgdata"
_RETRY_S: Final = 60
_DEFAULT_SETTINGS: Final = {
    # A dead standby must not fill the primary's disk. If it returns too late, it is replaced.
    "max_slot_wal_keep_size": "2GB",
    "wal_keep_size": "128MB",
    "wal_level": "replica",
    # As in the image. The operator's defaults would reject older clients, and use more memory.
    "ssl_min_protocol_version": "TLSv1.2",
    "max_parallel_workers": "8",
}

type JobMode = Literal["check", "create", "replicate", "unreplicate", "detach"]


def new_cluster(
    deployment: Object, spec: DatabaseSpec, namespace_uid: str = "", *, is_initialized: bool
) -> Object:
    """Return the Cluster. It adopts the claim of a primary, and can never create a database."""
    template = deployment["spec"]["template"]
    pod, container = template["spec"], template["spec"]["containers"][0]
    settings = _DEFAULT_SETTINGS | spec.settings
    libraries = settings.pop("shared_preload_libraries", "").replace(",", " ").split()
    node_affinity = (pod.get("affinity") or {}).get("nodeAffinity")
    own = {
        "instances": instances.INSTANCES,
        "imageName": container["image"],
        "imagePullPolicy": container.get("imagePullPolicy"),
        "imagePullSecrets": pod.get("imagePullSecrets"),
        "postgresUID": spec.uid,
        "postgresGID": spec.uid,
        "envFrom": container.get("envFrom"),
        "resources": container.get("resources"),
        "storage": {"size": spec.size},
        "affinity": without_empty(
            {"podAntiAffinityType": "required", "nodeAffinity": node_affinity}
        ),
        "postgresql": without_empty(
            {
                "parameters": settings,
                "shared_preload_libraries": libraries,
                "synchronous": {"method": "any", "number": 1, "failoverQuorum": True},
                # `md5` also accepts SCRAM, so all stored passwords keep working.
                "pg_hba": [f"host all all all {'trust' if spec.trusts_clients else 'md5'}"],
                "pg_ident": ["local postgres all"],
            }
        ),
        # Without their Secrets, the operator leaves all passwords as they are.
        "enableSuperuserAccess": True,
        "superuserSecret": {"name": _ABSENT},
        # Pools never disconnect, and an isolated primary would wait three minutes for them.
        "smartShutdownTimeout": 1,
        "stopDelay": 120,
        "primaryLease": {
            "leaseDurationSeconds": 6,
            "renewDeadlineSeconds": 4,
            "retryPeriodSeconds": 1,
        },
        "probes": {"startup": {"periodSeconds": 2}, "readiness": {"periodSeconds": 3}},
        "primaryUpdateMethod": "switchover",
        "monitoring": {"disableDefaultQueries": True},
    }
    restarted_at = annotations_of(template).get(RESTARTED_AT)
    inherited = _inherited_metadata(deployment, spec)
    version = content_hash([own, inherited, restarted_at])
    inherited["annotations"][VERSION_ANNOTATION] = version
    annotations = {
        VERSION_ANNOTATION: version,
        CHECKED_ANNOTATION: content_hash([container["image"], spec.settings]),
        RESTARTED_AT: restarted_at,
        "cnpg.io/skipWalArchiving": "enabled",
    }
    own |= {"inheritedMetadata": inherited, "bootstrap": _bootstrap(is_initialized=is_initialized)}
    metadata = _owned_metadata(deployment, labels_of(deployment)[DATABASE_LABEL])
    metadata |= {"annotations": without_empty(annotations), "finalizers": [FINALIZER]}
    if namespace_uid:
        # With a second owner, only the leader deletes it. The garbage collector would pass on a
        # deletion in the foreground from the Deployment to the claims, despite the finalizer.
        owner = {"apiVersion": "v1", "kind": "Namespace", "name": metadata["namespace"]}
        metadata["ownerReferences"].append(owner | {"uid": namespace_uid})
    kind = {"apiVersion": CLUSTERS.api_version, "kind": "Cluster"}
    return kind | {"metadata": metadata, "spec": without_empty(own)}


def _bootstrap(*, is_initialized: bool) -> Object:
    """Wait for a missing Backup until the claim is adopted. Later that would only cause events."""
    accounts = {"database": "postgres", "owner": "postgres", "secret": {"name": _ABSENT}}
    if is_initialized:
        return {"initdb": accounts}
    return {"recovery": accounts | {"backup": {"name": _ABSENT}}}


def _inherited_metadata(deployment: Object, spec: DatabaseSpec) -> Object:
    labels = {
        key: value
        for key, value in labels_of(deployment["spec"]["template"]).items()
        if key in (APPLICATION_LABEL, SERVICE_LABEL) or key.startswith(SHARED_NETWORK_PREFIX)
    }
    annotations = {
        key: value
        for key, value in spec.claim_annotations.items()
        if key.startswith(("volumes.decube.io/", "backups.decube.io/"))
    }
    return {
        "labels": labels | {DATABASE_LABEL: labels_of(deployment)[DATABASE_LABEL]},
        "annotations": annotations
        | {instances.VOLUME_ANNOTATION: spec.volume, instances.FORMAT_ANNOTATION: spec.format},
    }


def _owned_metadata(deployment: Object, name: str) -> Object:
    metadata = deployment["metadata"]
    labels = {DATABASE_LABEL: metadata["labels"][DATABASE_LABEL]}
    owned: Object = {"name": name, "namespace": metadata["namespace"], "labels": labels}
    if uid := metadata.get("uid"):
        owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": metadata["name"]}
        owned["ownerReferences"] = [owner | {"uid": uid, "controller": True}]
    return owned


def new_first_claim(deployment: Object, spec: DatabaseSpec) -> Object:
    """Return the claim of the first primary, which a Job is to fill."""
    cluster, metadata = labels_of(deployment)[DATABASE_LABEL], _inherited_metadata(deployment, spec)
    metadata |= {"name": f"{cluster}-1", "namespace": deployment["metadata"]["namespace"]}
    metadata["labels"] |= {
        instances.CLUSTER_LABEL: cluster,
        instances.INSTANCE_LABEL: metadata["name"],
        instances.ROLE_LABEL: instances.PRIMARY,
        "cnpg.io/pvcRole": "PG_DATA",
    }
    metadata["annotations"] |= {
        "cnpg.io/nodeSerial": "1",
        instances.STAGE_ANNOTATION: instances.INCOMPLETE,
    }
    request = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": spec.size}}}
    kind = {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
    return kind | {"metadata": metadata, "spec": request}


def new_job(
    deployment: Object, spec: DatabaseSpec, mode: JobMode, claims: tuple[Object | None, ...] = ()
) -> Object:
    """Return a Job of `database.sh`. A copy has the `claims` of the instance and of the service.

    Without the latter, the database is created in a directory of the pod.
    """
    instance, volume = claims or (None, None)
    template = script_template(deployment, spec, mode)
    pod = template["spec"]
    replace_claims_by_directories(pod, claims_of(template) - {spec.volume if volume else ""})
    if instance:
        mount_instance(pod, instance["metadata"]["name"])
    pod["restartPolicy"] = "Never"
    # No Service may select it.
    template["metadata"]["labels"] = {DATABASE_LABEL: labels_of(deployment)[DATABASE_LABEL]}
    uids = [claim["metadata"]["uid"] for claim in claims if claim]
    name = f"{labels_of(deployment)[DATABASE_LABEL]}-{content_hash([template, uids])}"
    job = {"backoffLimit": 0, "ttlSecondsAfterFinished": _RETRY_S, "template": template}
    metadata = _owned_metadata(deployment, name)
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": job}


def script_template(deployment: Object, spec: DatabaseSpec, mode: JobMode) -> Object:
    """Return the service's template with `database.sh` as its command."""
    template: Object = deepcopy(deployment["spec"]["template"])
    pod, container = template["spec"], template["spec"]["containers"][0]
    annotations_of(template).pop(MAY_COMPLETE, None)
    pod.pop("schedulingGates", None)
    pod.get("affinity", {}).pop("podAntiAffinity", None)
    for field in ("readinessProbe", "lifecycle", "ports"):
        container.pop(field, None)
    paths = (path for path, mounted in mounts_of(template).items() if mounted.claim == spec.volume)
    variables = {
        "VOLUME": next(paths, ""),
        "INSTANCE": INSTANCE_DIRECTORY,
        "POSTGRES_MAJOR": str(major_of(spec.format)),
        "POSTGRES_UID": str(spec.uid),
        "OWN_SETTINGS": OWN_SETTINGS.pattern,
    }
    settings = [f"--{name}={value}" for name, value in spec.settings.items()]
    container["command"] = ["sh", "-c", literal(_script()), "database.sh"]
    container["args"] = [mode, *map(literal, settings)]
    container.setdefault("env", []).extend({"name": k, "value": v} for k, v in variables.items())
    container["terminationMessagePolicy"] = "FallbackToLogsOnError"
    return template


def mount_instance(pod: Object, claim: str) -> None:
    """Give the spec of a `script_template` the claim of an instance."""
    pod["volumes"].append({"name": "instance", "persistentVolumeClaim": {"claimName": claim}})
    pod["containers"][0]["volumeMounts"].append({"name": "instance", "mountPath": _INSTANCE_MOUNT})


def replace_claims_by_directories(pod: Object, claims: Collection[str]) -> None:
    """Give a pod's spec empty directories in place of claims, which would bind it to a node."""
    for volume in pod["volumes"]:
        if volume.get("persistentVolumeClaim", {}).get("claimName") in claims:
            del volume["persistentVolumeClaim"]
            volume["emptyDir"] = {}


@cache
def _script() -> str:
    return Path(__file__).with_name("database.sh").read_text()
