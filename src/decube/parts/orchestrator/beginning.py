"""The objects that exist from the start."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.backoff import Backoff
from decube.kit.errors import Exhausted, Unavailable
from decube.kit.ids import RandomIds
from decube.model.server_secrets import KUBERNETES_SECRET_KEY
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import (
    API_SERVICES,
    PRIORITY_CLASSES,
    SERVICE_CIDRS,
    built_in_kinds,
    kind_of,
)
from decube.parts.orchestrator.model.networks import DNS_ADDRESS, SERVICE_NETWORK
from decube.parts.orchestrator.registry.admission.plugins.priority import SYSTEM_PRIORITY_CLASSES
from decube.parts.orchestrator.registry.options import WriteOptions
from decube.parts.orchestrator.registry.storage.records import namespaces_of_pods
from decube.parts.orchestrator.registry.storage.transactions import revision_equals
from decube.parts.orchestrator.registry.strategies.apiregistration import local_api_service
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.service import Registry
    from decube.store.protocol import Store

_RANGE_NAME: Final = "kubernetes"
NAMESPACES: Final = ("default", "kube-system", "kube-public", "kube-node-lease")
_DNS: Final = {
    "metadata": {
        "namespace": "kube-system",
        "name": "kube-dns",
        "labels": {"k8s-app": "kube-dns", "kubernetes.io/cluster-service": "true"},
    },
    "spec": {
        "clusterIP": DNS_ADDRESS,
        "ports": [
            {"name": "dns", "port": 53, "protocol": "UDP"},
            {"name": "dns-tcp", "port": 53, "protocol": "TCP"},
        ],
    },
}
"""Each node answers at this address itself."""
_ROLES: Final = "rbac.authorization.k8s.io/v1"
_DELEGATOR: Final = {
    "metadata": {"name": "system:auth-delegator"},
    "rules": [
        {"verbs": ["create"], "apiGroups": [group], "resources": [resource]}
        for group, resource in (
            ("authentication.k8s.io", "tokenreviews"),
            ("authorization.k8s.io", "subjectaccessreviews"),
        )
    ],
}
_AUTHENTICATION_READER: Final = {
    "metadata": {"namespace": "kube-system", "name": "extension-apiserver-authentication-reader"},
    "rules": [
        {
            "verbs": ["get", "list", "watch"],
            "apiGroups": [""],
            "resources": ["configmaps"],
            "resourceNames": ["extension-apiserver-authentication"],
        }
    ],
}
"""Charts bind both roles to programs that let the API identify their own clients."""
_log = structlog.get_logger("decube.kubernetes")


async def create_first_objects(resources: Registry, store: Store) -> None:
    """Create the objects that are missing. Pods of the flat API can be in any namespace."""
    secret = Put(KUBERNETES_SECRET_KEY, RandomIds().token().encode())
    await store.txn(Txn(compares=(revision_equals(secret.key, 0),), success=(secret,)))
    for item in SYSTEM_PRIORITY_CLASSES:
        await _ensure(resources, PRIORITY_CLASSES, item)
    for name in dict.fromkeys((*NAMESPACES, *await namespaces_of_pods(store))):
        await _ensure(resources, kind_of("v1", "Namespace"), {"metadata": {"name": name}})
    await _ensure_range(resources)
    await _ensure(resources, kind_of("v1", "Service"), _DNS)


async def ensure_objects(resources: Registry, store: Store, clock: Clock) -> None:
    """Create all missing objects, as soon as the store is available and has space."""
    backoff = Backoff(clock=clock)
    while True:
        try:
            await create_first_objects(resources, store)
            await _create_expected_objects(resources)
        except (Exhausted, Unavailable):
            await backoff.pause()
        else:
            return


async def _create_expected_objects(resources: Registry) -> None:
    """Create what charts and tools look for. The start does not wait for it."""
    await _ensure(resources, kind_of(_ROLES, "ClusterRole"), _DELEGATOR)
    await _ensure(resources, kind_of(_ROLES, "Role"), _AUTHENTICATION_READER)
    missing = []
    for group, version in dict.fromkeys((kind.group, kind.version) for kind in built_in_kinds()):
        try:
            await resources.get(API_SERVICES, "", f"{version}.{group}")
        except StatusError as error:
            if error.reason == "NotFound":
                missing.append(local_api_service(group, version, resources.timestamp))
    await resources.create_many(API_SERVICES, missing)


async def _ensure_range(resources: Registry) -> None:
    """Create the object that shows from which addresses Services get theirs."""
    spec, status = {"cidrs": [str(SERVICE_NETWORK)]}, WriteOptions(subresource="status")
    await _ensure(resources, SERVICE_CIDRS, {"metadata": {"name": _RANGE_NAME}, "spec": spec})
    now = resources.timestamp
    with suppress(StatusError):  # by a webhook, which also reviews updates that change nothing
        await resources.update(
            SERVICE_CIDRS, ("", _RANGE_NAME), lambda item: _ready(item, now), status
        )


def _ready(item: Object, now: str) -> Object:
    """Return the range of the Services' addresses as one that is in use."""
    if item.get("status", {}).get("conditions"):
        return item
    condition = {
        "type": "Ready",
        "status": "True",
        "reason": "",
        "message": "Kubernetes default Service CIDR is ready",
        "lastTransitionTime": now,
    }
    return {**item, "status": {"conditions": [condition]}}


async def _ensure(resources: Registry, kind: ResourceKind, item: Object) -> None:
    """Create a missing object. A webhook that refuses it must not stop the controllers."""
    metadata = item["metadata"]
    with suppress(StatusError):
        await resources.get(kind, metadata.get("namespace", ""), metadata["name"])
        return
    try:
        await resources.create(kind, item, WriteOptions())
    except StatusError as error:
        if error.reason != "AlreadyExists":
            name = metadata["name"]
            _log.warning("cannot create", kind=kind.group_resource, name=name, reason=error.message)
