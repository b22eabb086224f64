"""Asks the probes of a project on one side what they see, and returns that as named facts."""

from __future__ import annotations

import socket
from collections import defaultdict
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from tests.conformance.docker import outside
from tests.conformance.docker.projects import OUTSIDE

if TYPE_CHECKING:
    from tests.conformance.docker.probes import Probes, Report
    from tests.conformance.docker.projects import Model, Project, Service
    from tests.conformance.docker.sides import Side

type Observation = dict[tuple[str, str], str]
"""By service and name of the fact. The service is "" for what is seen from outside."""

_DOCKER_RESOLVER: Final = "127.0.0.11"
_CONNECTION_S_MAX: Final = 1.0


def count_containers(probes: Probes, project: Project) -> Observation:
    """Return how many containers of each server run, also of those that the file has lost."""
    tasks = {service.name for service in project.services if service.is_task}
    names = (name.partition("/") for name in list(probes.started))
    counts = {
        (service, "containers"): str(len(running))
        for owner, _, service in names
        if owner == project.name and service not in tasks
        if (running := probes.running(f"{owner}/{service}"))
    }
    return dict(counts)


def observe(side: Side, project: Project, neighbour: Project | None) -> Observation:
    """Return what the containers of a project see, and what they did in the current step."""
    seen = count_containers(side.probes, project)
    for service in project.services:
        name = f"{project.name}/{service.name}"
        reports = [_event_facts(side.probes, project, service)]
        if service.is_task:
            reports += [probe.facts for probe in side.probes.started[name][-1:]]
        else:
            targets = _targets(side.probes, project, service, neighbour)
            paths = service.paths + service.secrets
            reports += [
                probe.facts | probe.request("observe", paths=paths, targets=targets)
                for probe in side.probes.running(name)
            ]
        values = defaultdict(set)
        for fact, value in (item for report in reports for item in report.items()):
            values[service.name, fact].add(value)
        values.pop((service.name, "addresses"), None)
        seen |= {key: " | ".join(sorted(of_replicas)) for key, of_replicas in values.items()}
    for port, protocol in project.published:
        with side.lab.switch.entered():
            seen["", f"{protocol} {port} from outside"] = _call(
                side.machine.address, port, protocol
            )
        with side.machine.network.entered():
            seen["", f"{protocol} {port} on loopback"] = _call("127.0.0.1", port, protocol)
    return seen


def _event_facts(probes: Probes, project: Project, service: Service) -> Report:
    """Return how often each event has happened, and whether the service has waited for others."""
    name, events = f"{project.name}/{service.name}", probes.events[:]
    facts = {f"event {event}": str(count) for event, count in probes.count_events(name).items()}
    for needed, how in service.model.get("depends_on", {}).items():
        is_task = how["condition"] == "service_completed_successfully"
        awaited = (f"{project.name}/{needed}", "completion" if is_task else "start")
        # A container that has only started may be slower to report than the next one.
        if how["condition"] != "service_started" and {awaited, (name, "start")} <= set(events):
            is_early = events.index((name, "start")) < events.index(awaited)
            facts |= {f"started before {needed}": "yes"} if is_early else {}
    return facts


def _targets(
    probes: Probes, project: Project, service: Service, neighbour: Project | None
) -> dict[str, Model]:
    """Return the ports that a service should try, by the name of the fact."""

    def target(port: int, *hosts: str, protocol: str = "tcp", resolver: str = "") -> Model:
        return {"hosts": hosts, "port": port, "protocol": protocol, "resolver": resolver}

    hosts = (OUTSIDE, "outside.test", *service.hosts)
    targets = {f"reaches {host}": target(outside.PORT, host) for host in hosts}
    for owner in filter(None, (project, neighbour)):
        for other in owner.servers:
            name, port = other.name, other.port
            addresses = _addresses(probes, owner, other)
            if other.is_on_host:
                targets[f"reaches {name} at the gateway"] = target(port, "host.docker.internal")
                # Under Docker, an internal network has a route only to the machine's bridge.
                own = _addresses(probes, project, service)
                addresses = ["172.30.0.1", *(f"{at.rpartition('.')[0]}.1" for at in own)]
            targets[f"reaches the address of {name}"] = target(port, *addresses)
            targets[f"reaches {name} by UDP"] = target(port, name, protocol="udp")
            by_docker = target(port, f"{name}.", resolver=_DOCKER_RESOLVER)
            targets[f"reaches {name} by {_DOCKER_RESOLVER}"] = by_docker
            for host in (name, f"{owner.name}-{name}-1", *other.names):
                targets[f"reaches {host}"] = target(port, host)
    return targets


def _addresses(probes: Probes, project: Project, service: Service) -> list[str]:
    running = probes.running(f"{project.name}/{service.name}")
    return [word for probe in running for word in probe.facts["addresses"].split()]


def _call(address: str, port: int, protocol: str) -> str:
    """Return who responds at a port."""
    kind = socket.SOCK_DGRAM if protocol == "udp" else socket.SOCK_STREAM
    with socket.socket(type=kind) as client, suppress(OSError):
        client.settimeout(_CONNECTION_S_MAX)
        client.connect((address, port))
        if protocol == "udp":
            client.send(b"?")
        return client.recv(100).decode() or "no connection"
    return "no connection"
