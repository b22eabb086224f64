"""Translates a resolved project into Kubernetes objects, without I/O.

The same input gives the same objects, so that a second deployment changes only what differs.
"""

from __future__ import annotations

from graphlib import TopologicalSorter
from typing import TYPE_CHECKING

from decube.applications.identity import translate_identity
from decube.applications.keys import check_keys
from decube.applications.names import RESOURCES, TEMPLATE_ANNOTATION, reference_of
from decube.applications.network import resolve_domains, translate_network
from decube.applications.storage import Storage
from decube.applications.workloads import Workload, translate_workload

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.applications.inputs import Inputs
    from decube.applications.project import Findings, Model, Service
    from decube.client.kubernetes.resource import Object


def translate(inputs: Inputs, findings: Findings) -> list[Object]:
    """Return the objects of a project, without a namespace. Raises `Invalid`."""
    project, options = inputs.project, inputs.options
    check_keys(project, findings)
    if not project.services:
        findings.error("services", "there is none; --profile enables those of a profile")
    domains = resolve_domains(project, options, findings)
    objects = translate_network(project, domains, options, findings)
    services = {service.key: service for service in project.services}
    storages = {key: Storage(inputs, service, findings) for key, service in services.items()}
    claims = {claim for storage in storages.values() for claim in storage.claims}
    for name in sorted(options.volumes.keys() - claims - set(project.model.get("volumes") or ())):
        findings.warn(f"x-decube.volumes.{name}", "no service uses this volume")
    for name in options.volumes:
        if project.definition("volumes", name).get("external"):
            findings.warn(f"volumes.{name}", "x-decube has no effect on an external volume")
    groups, hashes = _volume_groups(storages), dict[str, str]()
    needs = {key: _dependencies(service, services, findings) for key, service in services.items()}
    # The loader has rejected cycles.
    for key in TopologicalSorter(needs).static_order():
        service = services[key]
        workload = Workload(
            application=project.name,
            service=service,
            image=inputs.image_of(service),
            identity=translate_identity(service, inputs.accounts.get(key), findings),
            storage=storages[key],
            http_port=next((domain.port for domain in domains if domain.service == key), 0),
            runs_once=_runs_once(service, needs),
            volume_group=groups.get(key, ""),
            dependencies=[services[name].name for name in needs[key]],
            restarts_with=[hashes[name] for name, how in needs[key].items() if how.get("restart")],
            salt=inputs.salt,
        )
        objects += [*storages[key].objects, *translate_workload(workload, findings)]
        hashes[key] = objects[-1]["metadata"]["annotations"][TEMPLATE_ANNOTATION]
    _check_claim_names(storages, findings)
    unique = _without_duplicates(objects, findings)
    findings.require_no_errors()
    return sorted(unique, key=lambda obj: list(RESOURCES).index(obj["kind"]))


def _dependencies(
    service: Service, services: Mapping[str, Service], findings: Findings
) -> dict[str, Model]:
    stated = service.model.get("depends_on") or {}
    active = {name: how for name, how in sorted(stated.items()) if name in services}
    for name, how in active.items():
        if how.get("condition") == "service_healthy" and "healthcheck" not in services[name].model:
            findings.warn(
                service.path(f"depends_on.{name}"),
                f"an image's HEALTHCHECK has no effect: give {name} a `healthcheck`",
            )
    return active


def _runs_once(service: Service, needs: Mapping[str, Mapping[str, Model]]) -> bool:
    conditions = (need.get(service.key, {}).get("condition") for need in needs.values())
    is_awaited = "service_completed_successfully" in conditions
    return is_awaited or service.deploy.get("mode") == "replicated-job"


def _volume_groups(storages: Mapping[str, Storage]) -> dict[str, str]:
    """Return a common name for services that must share a node because they share volumes."""
    groups: list[tuple[set[str], set[str]]] = []
    for key, storage in storages.items():
        members, claims = {key}, set(storage.claims)
        for group in [group for group in groups if group[1] & claims]:
            groups.remove(group)
            members, claims = members | group[0], claims | group[1]
        groups.append((members, claims))
    return {key: min(claims) for members, claims in groups if len(members) > 1 for key in members}


def _check_claim_names(storages: Mapping[str, Storage], findings: Findings) -> None:
    seen: dict[str, str] = {}
    for claim, origin in sorted(
        {pair for storage in storages.values() for pair in storage.origins}
    ):
        if (other := seen.setdefault(claim, origin)) != origin:
            findings.error(
                "volumes", f"{other} and {origin} would share the claim {claim}: rename one"
            )


def _without_duplicates(objects: list[Object], findings: Findings) -> list[Object]:
    unique: dict[str, Object] = {}
    for obj in objects:
        if unique.setdefault(reference_of(obj), obj) != obj:
            findings.error("services", f"two of them need the name {reference_of(obj)}: rename one")
    return list(unique.values())
