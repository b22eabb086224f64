"""The generator's features for a service's networks, names and ports."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from tests.conformance.docker.projects import OUTSIDE, Published

if TYPE_CHECKING:
    from random import Random  # noqa: TID251 - with a seed

    from tests.conformance.docker.projects import Model, Project, Service


def _machine_port(project: Project) -> int:
    """Return the first of four ports of the machine that only the newest service may use."""
    return 20_000 + project.seed % 100 * 20 + len(project.services) * 4


def _host_network(random: Random, project: Project, service: Service) -> None:
    if service.replicas == 1:
        service.model |= {"network_mode": "host"} | random.choice(({}, {"uts": "host"}))
        service.port = _machine_port(project)


def _low_port(_: Random, __: Project, service: Service) -> None:
    if not service.is_on_host:
        service.port = 80


def _networks(random: Random, project: Project, service: Service) -> None:
    if service.is_on_host:
        return
    definitions: Model = {
        "default": {},
        "front": {"driver": "bridge", "attachable": True, "enable_ipv4": True},
        "back": {"internal": True},
        "bus": {"name": f"bus-{project.seed // 2}", "external": True},
    }
    for name in random.sample(sorted(definitions), random.choice((1, 2, 2))):
        project.define("networks", name, **definitions[name])
        service.section("networks", name)


def _names(random: Random, project: Project, service: Service) -> None:
    if service.is_on_host:
        return
    stem = f"{project.name}{random.choice('-_.')}{len(project.services)}"
    key = random.choice(("aliases", "aliases", "hostname", "container_name"))
    if key == "aliases":
        network = random.choice(sorted(service.section("networks")) or ["default"])
        service.section("networks", network)["aliases"] = [f"{stem}alias"]
        service.names.append(f"{stem}alias")
    elif service.replicas == 1:
        service.model[key] = f"{stem}name"
        service.names.append(f"{stem}name")


def _link(_: Random, project: Project, service: Service) -> None:
    first = project.services[0]
    if service is not first and not service.is_on_host and not first.is_on_host:
        alias = f"{project.name}-link-{len(project.services)}"
        service.add("links", f"{first.name}:{alias}")
        first.names.append(alias)


def _ports(random: Random, project: Project, service: Service) -> None:
    if service.is_on_host or service.is_task or service.replicas > 1:
        return
    port, target = _machine_port(project) + 2, service.port + 1
    details = {"name": "web", "app_protocol": "http", "mode": "host", "host_ip": "0.0.0.0"}  # noqa: S104
    entries = (
        f"{port}:{target}",
        f"{port}:{target}/udp",
        f"127.0.0.1:{port}:{target}",
        {"target": target, "published": str(port), "protocol": "tcp", **details},
    )
    service.add("ports", random.choice(entries))
    project.published += [Published(port, "tcp"), Published(port, "udp")]


def _expose(_: Random, __: Project, service: Service) -> None:
    if not service.is_on_host:
        service.add("expose", service.port + 1)


def _resolution(random: Random, _: Project, service: Service) -> None:
    key = random.choice(("extra_hosts", "gateway", "dns", "dns_search", "dns_opt"))
    if key == "extra_hosts":
        service.add(key, f"extra.example={OUTSIDE}")
        service.hosts.append("extra.example")
    elif key == "gateway":
        service.add("extra_hosts", "host.docker.internal:host-gateway")
    elif key == "dns":
        service.add(key, "127.0.0.1")
    elif key == "dns_search":
        service.add(key, "test")
        service.hosts.append("outside")
    else:
        service.add(key, "attempts:3")


def _all_addresses(_: Random, __: Project, service: Service) -> None:
    service.section("deploy")["endpoint_mode"] = "dnsrr"


FEATURES: Final = (
    (0.05, _host_network),
    (0.2, _low_port),
    (0.5, _networks),
    (0.4, _names),
    (0.1, _link),
    (0.3, _ports),
    (0.1, _expose),
    (0.25, _resolution),
    (0.05, _all_addresses),
)
