"""Lets `verify --restore` start a replicated database as one server. Pure.

A scratch copy reaches no API, so no operator could run it there.
"""

from __future__ import annotations

from copy import deepcopy
from typing import TYPE_CHECKING

from decube.applications.databases.manifests import (
    INSTANCE_DIRECTORY,
    mount_instance,
    replace_claims_by_directories,
    script_template,
)
from decube.applications.objects import claims_of
from decube.kube.databases.instances import PRIMARY, ROLE_LABEL, primary_claim
from decube.kube.databases.replicated import DATABASE_LABEL, spec_of
from decube.kube.metadata import name_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.client.kubernetes.resource import Object


def as_single_server(database: Object, claims: Iterable[Object]) -> Object | None:
    """Return an ordinary Deployment on the primary's claim, if the backup has that."""
    deployment = deepcopy(database)
    primary = primary_claim(claims, deployment["metadata"]["labels"].pop(DATABASE_LABEL))
    if primary is None or (spec := spec_of(database)) is None:
        return None
    template = deployment["spec"]["template"]
    pod, container = template["spec"], template["spec"]["containers"][0]
    pod.pop("schedulingGates", None)
    replace_claims_by_directories(pod, claims_of(template))
    mount_instance(pod, name_of(primary))
    container.setdefault("env", []).append({"name": "PGDATA", "value": INSTANCE_DIRECTORY})
    container.setdefault("readinessProbe", {"exec": {"command": ["pg_isready", "-h", "127.0.0.1"]}})
    (script,) = script_template(deployment, spec, "detach")["spec"]["containers"]
    pod["initContainers"] = [script | {"name": "detach"}]
    template["metadata"]["labels"][ROLE_LABEL] = PRIMARY
    deployment["spec"]["replicas"] = 1
    return deployment
