"""Translates the names by which services find each other (design note 0113).

Each name that is a DNS label is an ordinary Service, which every agent serves. One more Service has
the address that lasts and forwards all ports, and lists all names for the agents that know it.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.applications.compose.isolation import is_internal, shared_networks
from decube.applications.names import labels_of, new_object, service_name
from decube.kube.docker import compose_networks

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.applications.compose.project import Findings, Project, Service
    from decube.client.kubernetes.resource import Object

_DNS_NAME: Final = re.compile(r"(?=.{1,180}$)[-\w]{1,63}(\.[-\w]{1,63})*", re.ASCII)
"""Leaves room for the domain of a namespace."""
_EXTRA_HOST: Final = re.compile(r"(.*)[=:]host-gateway")
_NUMBERED_NAMES_MAX: Final = 20
_PLACEHOLDER_PORT: Final = {"name": "all", "port": 9, "protocol": "TCP"}
"""A cluster IP needs a port. This is that of the protocol "discard"."""


def ordinary_names(project: Project, service: Service, findings: Findings) -> list[str]:
    """Return those names of a service that can be the names of Services."""
    names = _stated_names(project, service)
    for name, key in names.items():
        if not _DNS_NAME.fullmatch(name):
            findings.error(key, f"{name} is not a name that DNS can resolve")
    labels = (name for name in names if service_name(name) == name)
    return list(dict.fromkeys((service.name, *labels)))


def address_service(project: Project, service: Service, *, is_isolated: bool) -> Object:
    """Return the Service with a service's lasting address and all its names."""
    labels = labels_of(project.name, service.name)
    spec: Object = {"selector": labels, "ports": [_PLACEHOLDER_PORT]}
    if service.deploy.get("endpoint_mode") == "dnsrr":
        spec = {"selector": labels, "clusterIP": "None", "publishNotReadyAddresses": True}
    obj = new_object("Service", f"{service.name}-address", labels, spec=spec)
    numbered = _numbered_names(project, service)
    names = (service.name, *_stated_names(project, service), *numbered)
    annotations = {compose_networks.NAMES: _join(names)}
    if is_isolated and is_internal(service):
        annotations[compose_networks.INTERNAL] = "true"
    if shared := shared_networks(project, service):
        annotations[compose_networks.SHARED_NAMES] = _join(
            f"{name}.{network}"
            for key, network in shared.items()
            for name in (*_names_in_networks(service, [key]), *numbered)
        )
    obj["metadata"]["annotations"] = annotations
    return obj


def pod_name_annotations(service: Service) -> dict[str, str]:
    """Return the annotations from which an agent completes a pod's `/etc/hosts`."""
    annotations = {}
    if service.model.get("network_mode") != "host":
        # Without the numbered names, which change with `replicas` and would replace the pods.
        names = _names_in_networks(service, service.model.get("networks") or ())
        # A replica that looks for its peers must not find only itself.
        has_peers = service.deploy.get("endpoint_mode") == "dnsrr"
        annotations[compose_networks.NAMES] = "" if has_peers else _join(names)
    matches = map(_EXTRA_HOST.fullmatch, sorted(service.model.get("extra_hosts") or ()))
    if gateways := _join(match[1].lower() for match in matches if match):
        annotations[compose_networks.HOST_GATEWAY] = gateways
    return annotations


def _stated_names(project: Project, service: Service) -> dict[str, str]:
    """Return the names that the file gives a service, each with its key."""
    names = _names_in_networks(service, service.model.get("networks") or ())
    for other in project.services:
        for target, _, alias in (link.partition(":") for link in other.model.get("links") or ()):
            if target == service.key and alias:
                names.setdefault(alias.lower(), other.path("links"))
    return names


def _names_in_networks(service: Service, networks: Iterable[str]) -> dict[str, str]:
    model = service.model
    names = {service.key.lower(): f"services.{service.key}"}
    for key in ("container_name", "hostname"):
        name = (model.get(key) or service.key).lower().removesuffix(".")
        names.setdefault(name, service.path(key))
    for network in networks:
        for alias in (model["networks"][network] or {}).get("aliases") or ():
            key = service.path(f"networks.{network}.aliases")
            names.setdefault(alias.lower().removesuffix("."), key)
    return names


def _numbered_names(project: Project, service: Service) -> list[str]:
    """Return the names that Compose gives the containers, such as `shop-web-1`."""
    links = (link for other in project.services for link in other.model.get("links") or ())
    is_linked = any(link.partition(":")[0] == service.key for link in links)
    if service.model.get("container_name") and not is_linked:
        return []
    count = min(service.replicas, _NUMBERED_NAMES_MAX)
    prefix = f"{project.model['name']}-{service.key}".lower()
    return [f"{prefix}-{number}" for number in range(1, count + 1)]


def _join(names: Iterable[str]) -> str:
    return ",".join(dict.fromkeys(names))
