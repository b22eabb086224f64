"""The changes to which a user must agree before a deployment makes them. Pure.

A new kind of consent needs a code in `ConsentCode`, and a rule in `_RULES`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, NamedTuple

import msgspec

from decube.applications.names import SERVICE_LABEL, WORKLOAD_KINDS
from decube.applications.origin import is_same_project
from decube.applications.task_pods import is_task_label
from decube.kit.errors import Conflict
from decube.model.addons.sites import password_secret_of, redirect_target_of

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

    from decube.applications.origin import ProjectIdentity
    from decube.client.kubernetes.resource import Object

ConsentCode = Literal[
    "replace-project",
    "remove-service",
    "publish-port",
    "drop-https",
    "drop-password",
    "isolate",
    "join-network",
]


class Consent(msgspec.Struct, frozen=True):
    """One change. `action` continues the words "this will"."""

    code: ConsentCode
    action: str

    @property
    def flag(self) -> str:
        """The option with which a script agrees."""
        return f"--allow {self.code}"


class Transition(NamedTuple):
    """A deployment: the objects of the revision that runs, if any, and those of the new one.

    A project is None if it is unknown, as that of a revision of 0.7.0.
    """

    running: Sequence[Object]
    objects: Sequence[Object]
    earlier_project: ProjectIdentity | None = None
    project: ProjectIdentity | None = None
    has_neighbours: bool = False
    """Whether the cluster has pods that isolation would keep from the application."""
    has_own_policies: bool = False
    """Whether the namespace has NetworkPolicies that no application has generated."""
    closed_networks: Mapping[str, str] = {}
    """The networks that it newly joins, each with the project that has not shared it."""


def find_consents(transition: Transition) -> list[Consent]:
    """Return what a deployment needs the consent of its user for."""
    return [consent for rule in _RULES for consent in rule(transition)]


def require_consents(needed: Iterable[Consent], allowed: Collection[str]) -> None:
    """Raise `Conflict` with the flags of the consents whose codes are not `allowed`."""
    if missing := [consent for consent in needed if consent.code not in allowed]:
        flags = " ".join(dict.fromkeys(consent.flag for consent in missing))
        raise Conflict(
            f"this deployment would {describe(missing)}",
            hint=f"nothing was changed; if you intend this, add {flags}",
        )


def describe(consents: Iterable[Consent]) -> str:
    """Return the actions as one phrase."""
    return ", and ".join(consent.action for consent in consents)


def published_ports(objects: Iterable[Object]) -> dict[tuple[int, str], Object]:
    """Return the Services that all nodes serve, by port and protocol."""
    return {
        (port["port"], port.get("protocol", "TCP")): obj
        for obj in objects
        if obj["kind"] == "Service" and obj["spec"].get("type") == "LoadBalancer"
        for port in obj["spec"].get("ports") or ()
    }


def hosts_of(objects: Iterable[Object]) -> dict[str, bool]:
    """Return the hosts of the Ingresses, each with whether it has HTTPS."""
    specs = [obj["spec"] for obj in objects if obj["kind"] == "Ingress"]
    secure = {
        host for spec in specs for tls in spec.get("tls") or () for host in tls.get("hosts") or ()
    }
    hosts = (rule.get("host") for spec in specs for rule in spec.get("rules") or ())
    return {host: host in secure for host in hosts if host}


def _replaced_project(transition: Transition) -> Iterator[Consent]:
    earlier, project = transition.earlier_project, transition.project
    if earlier and project:
        is_replaced = not is_same_project(earlier, project)
    else:
        running = _services(transition.running)
        is_replaced = bool(running) and not running & _services(transition.objects)
    if is_replaced:
        action = (
            "replace a different project of the same name, and take over its volumes and variables "
            "(--name chooses another name)"
        )
        yield Consent("replace-project", action)


def _removed_services(transition: Transition) -> Iterator[Consent]:
    for service in sorted(_services(transition.running) - _services(transition.objects)):
        noun = "task" if is_task_label(service) else "service"
        yield Consent("remove-service", f"remove the {noun} {service}")


def _opened_ports(transition: Transition) -> Iterator[Consent]:
    if not transition.running:
        return
    before = _published_services(transition.running)
    for service, port, protocol in sorted(_published_services(transition.objects) - before):
        action = f"publish port {port}/{protocol.lower()} of {service} on every node"
        yield Consent("publish-port", action)


def _dropped_https(transition: Transition) -> Iterator[Consent]:
    hosts = hosts_of(transition.objects)
    for host, has_https in sorted(hosts_of(transition.running).items()):
        if has_https and hosts.get(host) is False:
            yield Consent("drop-https", f"serve {host} without HTTPS")
        elif has_https and not any(hosts.values()):  # A move to another domain drops nothing.
            yield Consent("drop-https", f"stop serving https://{host}")


def _dropped_passwords(transition: Transition) -> Iterator[Consent]:
    def services(objects: Sequence[Object], *, has_password: bool) -> set[str]:
        served = (o for o in objects if o["kind"] == "Ingress" and not redirect_target_of(o))
        return {_service_of(obj) for obj in served if bool(password_secret_of(obj)) is has_password}

    protected = services(transition.running, has_password=True)
    for service in sorted(protected & services(transition.objects, has_password=False)):
        yield Consent("drop-password", f"serve the domains of {service} without a password")


def _new_isolation(transition: Transition) -> Iterator[Consent]:
    policies = _policy_specs(transition.objects)
    if not transition.running or _policy_specs(transition.running) or not policies:
        return
    workloads = (obj for obj in transition.objects if obj["kind"] in WORKLOAD_KINDS)
    rules = (rule for spec in policies for rule in spec.get("ingress") or ())
    # The first peer is the application's own pods, less those of other networks.
    peers = (rule["from"][0] for rule in rules if rule.get("from"))
    effects = {
        "block connections from other applications, except to published ports and domains": (
            transition.has_neighbours
        ),
        "block connections between services without a common network": (
            any("matchExpressions" in peer.get("podSelector", {}) for peer in peers)
            or any(obj["spec"]["template"]["spec"].get("hostNetwork") for obj in workloads)
        ),
        "block the outgoing connections of services on internal networks": (
            any("egress" in spec for spec in policies)
        ),
        "admit connections that the namespace's own NetworkPolicies may block": (
            transition.has_own_policies
        ),
    }
    yield from (Consent("isolate", action) for action, applies in effects.items() if applies)


def _closed_networks(transition: Transition) -> Iterator[Consent]:
    for network, owner in transition.closed_networks.items():
        key = network.removeprefix(f"{owner}-")
        definition = f"{{name: {owner}_{key}, external: true}}"
        action = (
            f"join the network {owner}_{key} without a connection to {owner} (to share it, write "
            f"`networks: {{{key}: {definition}}}` in the file of {owner}, and deploy that; no "
            "network leaves or enters the namespace of a team)"
        )
        yield Consent("join-network", action)


def _policy_specs(objects: Iterable[Object]) -> list[Object]:
    return [obj["spec"] for obj in objects if obj["kind"] == "NetworkPolicy"]


def _services(objects: Iterable[Object]) -> set[str]:
    workloads = (obj for obj in objects if obj["kind"] in (*WORKLOAD_KINDS, "CronJob"))
    return {_service_of(obj) for obj in workloads}


def _published_services(objects: Iterable[Object]) -> set[tuple[str, int, str]]:
    return {(_service_of(obj), *port) for port, obj in published_ports(objects).items()}


def _service_of(obj: Object) -> str:
    metadata = obj["metadata"]
    return str((metadata.get("labels") or {}).get(SERVICE_LABEL, metadata["name"]))


_RULES: Final[Sequence[Callable[[Transition], Iterable[Consent]]]] = (
    _replaced_project,
    _removed_services,
    _opened_ports,
    _dropped_https,
    _dropped_passwords,
    _new_isolation,
    _closed_networks,
)
