"""The pods and claims of a replicated database's instances, as CloudNativePG marks them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.databases.replicated import DATABASE_LABEL
from decube.kube.metadata import annotations_of, controller_of, labels_of, name_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.metadata import AnyObject

CLUSTER_LABEL: Final = "cnpg.io/cluster"
INSTANCE_LABEL: Final = "cnpg.io/instanceName"
ROLE_LABEL: Final = "cnpg.io/instanceRole"
PRIMARY: Final = "primary"
INSTANCES: Final = 3

VOLUME_ANNOTATION: Final = "decube.io/postgres-volume"
FORMAT_ANNOTATION: Final = "decube.io/postgres-format"
"""These two keep fields of the `DatabaseSpec` with the claims, which outlive their Deployment."""
STAGE_ANNOTATION: Final = "decube.io/postgres-stage"
"""On the two claims of a conversion."""
INCOMPLETE: Final = "incomplete"
"""The stage of the target, until the source is outdated."""
OUTDATED: Final = "outdated"
"""The stage of the source, from the checked copy until its deletion."""


def database_of(obj: AnyObject) -> str:
    """Return the Cluster of an object that the operator manages for an application, or ""."""
    labels = labels_of(obj)
    return labels.get(DATABASE_LABEL, "") if CLUSTER_LABEL in labels else ""


def is_instance(obj: AnyObject) -> bool:
    """Return whether a pod or a claim is one of a replicated database."""
    return bool(database_of(obj))


def is_server(pod: AnyObject) -> bool:
    """Return whether a pod runs the PostgreSQL of an instance, and is not that of a Job."""
    return is_instance(pod) and labels_of(pod).get(INSTANCE_LABEL) == name_of(pod)


def is_of_operator(obj: AnyObject) -> bool:
    """Return whether the Cluster of a replicated database owns an object."""
    owner = controller_of(obj)
    return owner is not None and owner["kind"] == "Cluster" and DATABASE_LABEL in labels_of(obj)


def is_primary(obj: AnyObject) -> bool:
    """Return whether a pod or a claim is labelled as that of the primary."""
    return labels_of(obj).get(ROLE_LABEL) == PRIMARY


def primary_claim[ClaimT: AnyObject](claims: Iterable[ClaimT], database: str) -> ClaimT | None:
    """Return the claim with all commits of a database. During a failover, there may be none."""
    primaries = [claim for claim in claims if database_of(claim) == database and is_primary(claim)]
    return primaries[0] if len(primaries) == 1 else None


def stage_of(claim: AnyObject | None) -> str:
    """Return `INCOMPLETE`, `OUTDATED` or ""."""
    return annotations_of(claim).get(STAGE_ANNOTATION, "") if claim else ""
