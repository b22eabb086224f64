"""Generates a project, and a change of it, from a seed.

Each service gets each feature with that feature's probability. A feature that does not fit what the
service has already returns without a change, so their order matters.
"""

from __future__ import annotations

from copy import deepcopy
from random import Random  # noqa: TID251 - with a seed
from typing import Final

from tests.conformance.docker import network_features, process_features, storage_features
from tests.conformance.docker.projects import (
    OUTSIDE,
    PROBE_SOCKET,
    REGISTRY,
    File,
    Project,
    Service,
)

PROJECT_COUNT: Final = 200
# Neighbours can share a network, on which one name for two services would lead to either.
_NAMES: Final = (
    ("web", "the_db", "Worker", "cache.v2"),
    ("api", "my_queue", "2nd-app", "front-end"),
)
_FEATURES: Final = (
    *process_features.SHAPES,
    *network_features.FEATURES,
    *process_features.FEATURES,
    *storage_features.FEATURES,
)
_REJECTED: Final = {
    "sysctls": {"vm.swappiness": 10},
    "security_opt": ["seccomp:profile.json"],
    "device_cgroup_rules": ["c 1:3 r"],
    "dns": [OUTSIDE],
    "external_links": ["other"],
}


def generate(seed: int) -> Project:
    """Return the project of a seed."""
    random, project = Random(seed), Project(seed)  # noqa: S311
    for name in random.sample(_NAMES[seed % 2], random.choice((1, 2, 2, 2, 2, 3, 3))):
        _add_service(random, project, name)
    if random.random() < 0.04:
        key = random.choice(sorted(_REJECTED))
        project.services[0].model[key] = _REJECTED[key]
        project.rejected_key = f"services.{project.services[0].name}.{key}"
    for service in project.services:
        options = service.model.get("security_opt", ())
        if service.model.get("privileged") and "no-new-privileges:true" in options:
            project.rejected_key = project.rejected_key or f"services.{service.name}.security_opt"
    return project


def changed(original: Project) -> Project:
    """Return a project after the edits of its next deployment. There may be none."""
    random, project = Random(f"change {original.seed}"), deepcopy(original)  # noqa: S311
    edits = (_set_variable, _edit_env_file, _edit_files, _scale, _add, _remove, _leave_network)
    for edit in random.sample(edits, 2):
        edit(random, project)
    has_other_services = [s.name for s in project.services] != [s.name for s in original.services]
    has_other_files = any(project.files[name] != file for name, file in original.files.items())
    replicated = {service.name for service in original.services if service.replicas > 1}
    for service in project.services:
        needs = service.model.get("depends_on", {}).values()
        restarts = "links" in service.model or any(how.get("restart") for how in needs)
        is_checked = "healthcheck" in service.model or service.image == "checked"
        is_related = has_other_services and (is_checked or service.paths != ["/scratch"])
        has_new_file = has_other_files and "/settings" in service.paths
        is_newly_alone = service.name in replicated and service.replicas == 1
        service.may_be_replaced = restarts or is_related or has_new_file or is_newly_alone
    return project


def _add_service(random: Random, project: Project, name: str) -> None:
    model = {
        "environment": {"PROBE": f"{project.name}/{name}"},
        "volumes": [f"{PROBE_SOCKET}:/probe.sock"],
        "stop_grace_period": "2m",  # A probe must have time to report its signal.
    }
    service = Service(name, model, paths=["/scratch"])
    project.services.append(service)
    for probability, feature in _FEATURES:
        if random.random() < probability:
            feature(random, project, service)
    service.section("environment")["PROBE_PORT"] = str(service.port)
    if "build" not in service.model:
        service.model["image"] = f"{REGISTRY}/{service.image}:1"


def _set_variable(random: Random, project: Project) -> None:
    random.choice(project.services).section("environment")["VERSION"] = "2"


def _edit_env_file(_: Random, project: Project) -> None:
    if "GREETING" in project.variables:
        project.variables["GREETING"] = "changed"


def _edit_files(_: Random, project: Project) -> None:
    for name, file in project.files.items():
        if name.endswith(".conf"):
            project.files[name] = File("changed\n", file.mode)


def _scale(random: Random, project: Project) -> None:
    for service in project.servers:
        if service.replicas > 1:
            owner = service.model if "scale" in service.model else service.section("deploy")
            owner["scale" if owner is service.model else "replicas"] = random.choice((1, 3))
            service.has_more_replicas = service.replicas == 3


def _add(random: Random, project: Project) -> None:
    if len(project.services) < 3:
        taken = {service.name for service in project.services}
        _add_service(random, project, min(set(_NAMES[project.seed % 2]) - taken))


def _remove(_: Random, project: Project) -> None:
    """Remove the last service. Only earlier ones are dependencies, and the first is a server."""
    if len(project.services) > 1:
        project.services.pop()


def _leave_network(random: Random, project: Project) -> None:
    service = random.choice(project.services)
    networks = service.model.get("networks", {})
    if len(networks) > 1 and "front" in networks:
        del networks["front"]
        service.has_left_network = True
