"""Finds the networks of other projects that a deployment would join without a connection. Pure.

Compose names a project's own networks `PROJECT_KEY`. Such a network leads to its project's services
only if their file shares it too (design note 0113).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.applications.names import WORKLOAD_KINDS
from decube.kube.docker.compose_networks import (
    APPLICATION_LABEL,
    SHARED_NETWORK_PREFIX,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from decube.client.kubernetes.resource import Object

_DEFAULT: Final = "-default"


def new_networks(running: Iterable[Object], objects: Iterable[Object]) -> set[str]:
    """Return the shared networks that only the new revision has."""
    return _networks_of(objects) - _networks_of(running)


def networks_by_application(
    workloads: Iterable[Object], namespace: str, namespaces_of_teams: Collection[str]
) -> dict[str, set[str]]:
    """Return each application with the networks on which the pods of a namespace can reach it.

    It includes those that the user may not see: an error repeats only what their own file says.
    """
    found: dict[str, set[str]] = {}
    for workload in workloads:
        metadata = workload["metadata"]
        networks = found.setdefault(metadata["labels"][APPLICATION_LABEL], set())
        ends = {namespace, metadata["namespace"]}
        if len(ends) == 1 or ends.isdisjoint(namespaces_of_teams):
            networks |= _networks_of([workload])
    return found


def find_closed_networks(
    application: str, networks: Collection[str], shared: Mapping[str, Collection[str]]
) -> dict[str, str]:
    """Return those of the networks that another project has not shared, each with that project."""
    closed = {}
    for network in sorted(networks):
        if network.endswith(_DEFAULT):  # Its project need not be deployed yet.
            owner = network.removesuffix(_DEFAULT)
        else:
            owners = (name for name in (application, *shared) if network.startswith(f"{name}-"))
            owner = max(owners, key=len, default=application)
        if owner != application and network not in shared.get(owner, ()):
            closed[network] = owner
    return closed


def _networks_of(objects: Iterable[Object]) -> set[str]:
    specs = (obj.get("spec") or {} for obj in objects if obj["kind"] in WORKLOAD_KINDS)
    pods = ((spec.get("template") or {}).get("metadata") or {} for spec in specs)
    return {
        label.removeprefix(SHARED_NETWORK_PREFIX)
        for metadata in pods
        for label in metadata.get("labels") or ()
        if label.startswith(SHARED_NETWORK_PREFIX)
    }
