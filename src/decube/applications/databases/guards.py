"""Rejects a deployment after which a database would lack its data, or could not start. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from decube.applications.compose.databases.translation import format_of
from decube.applications.databases.observed import has_files, usable_nodes
from decube.applications.names import WORKLOAD_KINDS, reference_of
from decube.applications.objects import claims_of
from decube.kit.errors import Conflict, Invalid
from decube.kube.databases.instances import (
    FORMAT_ANNOTATION,
    INSTANCES,
    VOLUME_ANNOTATION,
    database_of,
    is_primary,
    stage_of,
)
from decube.kube.databases.replicated import CLUSTER_SUFFIX, is_replicated_database, spec_of
from decube.kube.metadata import annotations_of, name_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from decube.client.kubernetes.resource import Object


def replicated_data(claims: Iterable[Object]) -> dict[str, Object]:
    """Return a claim of each service whose current data are in its instances."""
    instances = sorted((claim for claim in claims if database_of(claim)), key=is_primary)
    by_service = {database_of(claim).removesuffix(CLUSTER_SUFFIX): claim for claim in instances}
    return {service: claim for service, claim in by_service.items() if not stage_of(claim)}


def require_usable_data(
    objects: Sequence[Object], stored: Mapping[str, Object], claims: Sequence[Object]
) -> None:
    """Raise `Conflict` unless each database keeps its service, its volume and its format.

    `stored` are the application's Deployments by reference, and `claims` those of its namespace.
    """
    data = replicated_data(claims)
    for workload in (obj for obj in objects if obj["kind"] in WORKLOAD_KINDS):
        name, mounted = name_of(workload), claims_of(workload["spec"]["template"])
        for service, claim in data.items():
            _require_same_service(workload, service, claim, mounted)
        spec = spec_of(workload)
        if is_replicated_database(workload) and (spec is None or spec.volume not in mounted):
            raise Invalid(f"{reference_of(workload)} is a malformed database", field="objects")
        if name in data:
            _require_format(workload, annotations_of(data[name]).get(FORMAT_ANNOTATION, ""))
            if is_replicated_database(stored.get(reference_of(workload), {})) != bool(spec):
                _require_free_volume(data[name], claims)
        elif spec:
            for old in (obj for obj in stored.values() if not is_replicated_database(obj)):
                _require_only_conversion(old, workload, spec.volume)


def explain_two_databases(volume: str, instance: Object) -> tuple[str, str]:
    """Return the detail and the next step if both forms have files, and neither is outdated."""
    option = f"-n {instance['metadata']['namespace']}"
    step = (
        f"delete the one that you do not want: `decube delete pvc {volume} {option}`, or "
        f"`decube delete pvc -l decube.io/postgres={database_of(instance)} {option}`"
    )
    return f"both the volume {volume} and the instances have a database", step


def require_machines(objects: Sequence[Object], claims: Sequence[Object], nodes: Any) -> None:  # noqa: ANN401 - typed or not
    """Raise `Conflict` if a new database cannot have each instance on a machine of its own."""
    existing = replicated_data(claims)
    for database in filter(is_replicated_database, objects):
        usable = sorted(usable_nodes(database, nodes))
        if name_of(database) not in existing and len(usable) < INSTANCES:
            raise Conflict(
                f"the replicated database {name_of(database)} needs {INSTANCES} machines, and can "
                f"use {len(usable)}: {INSTANCES - len(usable)} more must be ready and schedulable",
                hint="add machines with `decube join`, or remove `replicated` from the service",
            )


def _require_same_service(workload: Object, service: str, claim: Object, mounted: set[str]) -> None:
    name, volume = name_of(workload), annotations_of(claim).get(VOLUME_ANNOTATION, "")
    is_same = (workload["kind"], name) == ("Deployment", service)
    if is_same == (volume in mounted):
        return
    effect = f"would not have the volume {volume}" if is_same else f"would find {volume} empty"
    raise Conflict(
        f"{name} {effect}, whose data are in the replicated database {service}",
        hint=f"first deploy {service} with that volume and without `replicated`; to discard the "
        f"data, remove the service, and run `decube delete pvc -l decube.io/postgres="
        f"{database_of(claim)} -n {claim['metadata']['namespace']}`",
    )


def _require_free_volume(instance: Object, claims: Sequence[Object]) -> None:
    """Reject a conversion that would fail only after it has stopped the database."""
    volume = annotations_of(instance).get(VOLUME_ANNOTATION, "")
    if any(name_of(c) == volume and has_files(c) and not stage_of(c) for c in claims):
        detail, step = explain_two_databases(volume, instance)
        raise Conflict(detail, hint=step)


def _require_only_conversion(old: Object, new: Object, volume: str) -> None:
    """Allow no further change, so that a failure can return to the service as it runs now."""
    earlier, is_same = claims_of(old["spec"]["template"]), name_of(old) == name_of(new)
    if is_same and format_of(_image_of(old)) != format_of(_image_of(new)):
        change = f"change its image from {_image_of(old)} to {_image_of(new)}"
    elif is_same and earlier and volume not in earlier:
        change = f"start empty in the volume {volume}"
    elif not is_same and volume in earlier:
        change = f"take over the volume {volume} of {name_of(old)}"
    else:
        return
    raise Conflict(
        f"{name_of(new)} would be replicated and {change} at once",
        hint="if you intend both, first deploy it without `replicated`",
    )


def _require_format(workload: Object, data_format: str) -> None:
    if format_of(image := _image_of(workload)) != data_format:
        raise Conflict(
            f"the data of {name_of(workload)} are those of postgres:{data_format}, and {image} may "
            "not read them: each major version has its own files, and Alpine sorts text otherwise",
            hint="keep that version and variant of the image; to change it, dump the database and "
            "load it into a new service",
        )


def _image_of(workload: Object) -> str:
    return str(workload["spec"]["template"]["spec"]["containers"][0]["image"])
