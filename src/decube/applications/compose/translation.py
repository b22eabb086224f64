"""Translates a resolved project into Kubernetes objects, without I/O.

The same input gives the same objects, so that a second deployment changes only what differs.
"""

from __future__ import annotations

from graphlib import TopologicalSorter
from typing import TYPE_CHECKING

from decube.applications.compose.databases.translation import translate_databases
from decube.applications.compose.fixed_addresses import check_fixed_addresses
from decube.applications.compose.identity import translate_identity
from decube.applications.compose.images import translate_image, with_image_settings
from decube.applications.compose.isolation import shared_network_labels
from decube.applications.compose.keys import check_keys
from decube.applications.compose.network import resolve_domains, translate_network
from decube.applications.compose.storage import Storage
from decube.applications.compose.tasks import translate_tasks
from decube.applications.compose.values import translate_variables
from decube.applications.compose.workloads import Workload, translate_workload
from decube.applications.names import RESOURCES, TEMPLATE_ANNOTATION, reference_of

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.applications.compose.inputs import Inputs
    from decube.applications.compose.project import Findings, Model, Service
    from decube.client.kubernetes.resource import Object


def translate(inputs: Inputs, findings: Findings) -> list[Object]:
    """Return the objects of a project, without a namespace. Raises `Invalid`."""
    project, options = inputs.project, inputs.options
    check_keys(project, findings)
    check_fixed_addresses(inputs, findings)
    if not project.services:
        findings.error("services", "there is none; --profile enables those of a profile")
    domains = resolve_domains(project, options, findings)
    objects = translate_network(inputs, domains, findings)
    services = {service.key: service for service in project.services}
    storages = {key: Storage(inputs, service, findings) for key, service in services.items()}
    claims = {claim for storage in storages.values() for claim in storage.claims}
    for name in sorted(options.volumes.keys() - claims - set(project.model.get("volumes") or ())):
        findings.warn(f"x-decube.volumes.{name}", "no service uses this volume")
    for name in options.volumes:
        if project.definition("volumes", name).get("external"):
            findings.warn(f"volumes.{name}", "x-decube has no effect on an external volume")
    groups, hashes = _volume_groups(storages), dict[str, str]()
    needs = {key: _dependencies(service, services) for key, service in services.items()}
    # The loader has rejected cycles.
    for key in TopologicalSorter(needs).static_order():
        is_checked = _is_awaited(services[key], needs, "service_healthy")
        service = with_image_settings(inputs, services[key], findings, must_be_healthy=is_checked)
        workload = Workload(
            application=project.name,
            service=service,
            image=translate_image(inputs, services[key], must_be_healthy=is_checked),
            identity=translate_identity(service, inputs.accounts.get(key), findings),
            storage=storages[key],
            http_port=next((domain.port for domain in domains if domain.service == key), 0),
            runs_once=_runs_once(service, needs),
            volume_group=groups.get(key, ""),
            dependencies={
                services[name].name: how.get("condition", "") for name, how in needs[key].items()
            },
            restarts_with=[hashes[name] for name, how in needs[key].items() if how.get("restart")],
            salt=inputs.salt,
            must_be_healthy=is_checked,
            run=inputs.runs.get(service.name, ""),
            network_labels=shared_network_labels(project, service),
        )
        objects += [*storages[key].objects, *translate_workload(workload, findings)]
        hashes[key] = objects[-1]["metadata"]["annotations"][TEMPLATE_ANNOTATION]
        objects += translate_tasks(service, objects[-1], inputs.salt, findings)
    objects += translate_variables(inputs)
    _check_claim_names(storages, findings)
    unique = _without_duplicates(objects, findings)
    translate_databases(inputs, unique, findings)
    findings.require_no_errors()
    return sorted(unique, key=lambda obj: list(RESOURCES).index(obj["kind"]))


def _dependencies(service: Service, services: Mapping[str, Service]) -> dict[str, Model]:
    stated = service.model.get("depends_on") or {}
    return {name: how for name, how in sorted(stated.items()) if name in services}


def _runs_once(service: Service, needs: Mapping[str, Mapping[str, Model]]) -> bool:
    is_awaited = _is_awaited(service, needs, "service_completed_successfully")
    return is_awaited or service.deploy.get("mode") == "replicated-job"


def _is_awaited(service: Service, needs: Mapping[str, Mapping[str, Model]], condition: str) -> bool:
    return any(need.get(service.key, {}).get("condition") == condition for need in needs.values())


def _volume_groups(storages: Mapping[str, Storage]) -> dict[str, str]:
    """Return a common name for services whose pods must share a node, as they share volumes."""
    groups: list[tuple[set[str], set[str]]] = []
    for key, storage in storages.items():
        members, claims = {key}, set(storage.claims)
        for group in [group for group in groups if group[1] & claims]:
            groups.remove(group)
            members, claims = members | group[0], claims | group[1]
        groups.append((members, claims))
    return {
        key: min(claims)
        for members, claims in groups
        for key in members
        if claims and (len(members) > 1 or not storages[key].runs_alone)
    }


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
