"""Finds the domains and ports that a deployment would take from others. Pure.

What an application already has is never a conflict, so that a later claimant cannot block it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from decube.applications.consents import hosts_of, published_ports
from decube.applications.names import (
    APPLICATION_LABEL,
    KEY_ANNOTATION,
    labels_of,
    new_object,
    reference_of,
)
from decube.kit.errors import Conflict
from decube.model.addons.sites import redirect_target_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from decube.client.kubernetes.resource import Object


class Holder(NamedTuple):
    """An Ingress or a Service that exists, or that a deployment is about to apply."""

    namespace: str
    obj: Object

    @property
    def application(self) -> str:
        """The name of its application, or ""."""
        return str((self.obj["metadata"].get("labels") or {}).get(APPLICATION_LABEL, ""))


class Claimant(NamedTuple):
    """The application that is deployed, and the namespaces whose names its user may know."""

    namespace: str
    name: str
    may_see: Callable[[str], bool]

    def owns(self, holder: Holder) -> bool:
        """Return whether an object is the application's own."""
        return (holder.namespace, holder.application) == (self.namespace, self.name)

    def describe(self, holder: Holder) -> str:
        """Name an object of others, as far as the user may know it."""
        if not self.may_see(holder.namespace):
            return "an application in another namespace"
        name = f"the application {holder.application}" if holder.application else ""
        return f"{name or reference_of(holder.obj)} in the namespace {holder.namespace}"


def planned_holders(
    namespace: str, application: str, domains: Sequence[str], ports: Sequence[tuple[int, str]]
) -> list[Holder]:
    """Return objects that stand for the domains and ports of an unfinished deployment."""
    rules = [{"host": host, "http": {"paths": [{"path": "/"}]}} for host in domains]
    published = [{"port": port, "protocol": protocol} for port, protocol in ports]
    specs = {"Ingress": {"rules": rules}, "Service": {"type": "LoadBalancer", "ports": published}}
    labels = labels_of(application)
    return [Holder(namespace, new_object(kind, "", labels, spec=specs[kind])) for kind in specs]


def require_free_domains(
    claimant: Claimant, objects: Sequence[Object], holders: Sequence[Holder]
) -> None:
    """Raise `Conflict` if others serve a domain that is new to the application."""
    own = hosts_of(holder.obj for holder in holders if claimant.owns(holder))
    new = hosts_of(objects).keys() - own.keys()
    for holder in holders if new else ():
        for host in sorted(new & hosts_of([holder.obj]).keys()):
            if holder.namespace != claimant.namespace or _serves_root(holder.obj, host):
                raise Conflict(
                    f"{claimant.describe(holder)} already serves the domain {host}",
                    hint="give this one another --domain, or first take the domain from that one",
                )


def new_ports(
    claimant: Claimant, objects: Sequence[Object], holders: Sequence[Holder]
) -> dict[tuple[int, str], Object]:
    """Return the ports, with their protocols and Services, that are new to the application."""
    own = published_ports(holder.obj for holder in holders if claimant.owns(holder))
    return {port: obj for port, obj in published_ports(objects).items() if port not in own}


def require_free_ports(
    claimant: Claimant, ports: Mapping[tuple[int, str], Object], holders: Sequence[Holder]
) -> None:
    """Raise `Conflict` if another Service has one of the ports on the nodes."""
    for holder in holders if ports else ():
        if holder.obj["kind"] == "Service" and not holder.obj["spec"].get("loadBalancerClass"):
            for port in sorted(published_ports([holder.obj]).keys() & ports.keys()):
                raise port_error(claimant.describe(holder), port, ports[port])


def port_error(holder: str, port: tuple[int, str], service: Object) -> Conflict:
    """Return the error for a Service's port that others have. It names the key of the file."""
    key = (service["metadata"].get("annotations") or {}).get(KEY_ANNOTATION)
    return Conflict(
        f"{key or reference_of(service)}: {holder} already serves port {port[0]}/{port[1].lower()}",
        hint="change the number in `ports`, serve the application with --domain, or first stop "
        "what has the port",
    )


def _serves_root(ingress: Object, host: str) -> bool:
    """Return whether it does more than add paths to the domain, as a team may."""
    if redirect_target_of(ingress) not in (None, host):
        return True
    rules = (rule for rule in ingress["spec"]["rules"] if rule.get("host") == host)
    paths = (path for rule in rules for path in (rule.get("http") or {}).get("paths") or ())
    return any(path.get("path", "/") in ("", "/") for path in paths)
