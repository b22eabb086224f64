"""Which Services can be reached and from where, and which workloads can connect to the outside.

Objects do not tell who uses a Service. So every workload that could connect counts as its client.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.apiserver.diagnosis.abilities import network
from decube.apiserver.diagnosis.abilities.backends import (
    Backend,
    compare_backends,
    find_backend,
    ports_of,
)
from decube.apiserver.diagnosis.abilities.clients import Clients, WorkloadSets
from decube.apiserver.diagnosis.abilities.dependencies import Dependencies
from decube.apiserver.diagnosis.abilities.ingress_controllers import list_controller_workloads
from decube.apiserver.diagnosis.abilities.losses import Loss
from decube.apiserver.diagnosis.abilities.network import ALL_ADDRESSES, AddressBlock
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.kit.text import count_of
from decube.kube import kinds, pods
from decube.kube.docker.compose_networks import forwarded_names

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.apiserver.diagnosis.abilities.workloads import Workloads
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api

_AFFECTED_MAX: Final = 20
_ALL_NAMESPACES: Final = b"all"


class _ServicePort(NamedTuple):
    service: DiagnosedObjectRef
    number: int
    protocol: str

    def __str__(self) -> str:
        return f"the port {self.number}/{self.protocol}" if self.number else "its ports"


class _Reach(NamedTuple):
    """From where one port of a Service can be reached."""

    backend: Backend
    admitted: int
    let_out: int
    entrances: frozenset[str]
    """The ways from outside the cluster, such as "its load balancer"."""
    outside: list[list[AddressBlock]]
    """A client outside must be in one block of each list."""
    other_namespaces: frozenset[bytes]
    """The peers in other namespaces, for a user who may not see their pods."""


class _Exit(NamedTuple):
    """Addresses outside the cluster to which a pod may connect. Without ports, on all."""

    block: AddressBlock
    ports: frozenset[bytes]

    def covers(self, other: _Exit) -> bool:
        has_ports = not self.ports or (bool(other.ports) and other.ports <= self.ports)
        return has_ports and self.block.covers(other.block)


class Connections:
    """The connections that are possible. `sets` has the workloads whose losses count."""

    def __init__(
        self,
        view: UserScopedLister,
        namespaces: list[str],
        workloads: Workloads,
        sets: WorkloadSets,
    ) -> None:
        self.dependencies = Dependencies(view, workloads)
        self._view, self._workloads, self._sets = view, workloads, sets
        self._clients = Clients(view, workloads, sets)
        # Their Ingresses say what they connect to, so `hosts` has their losses.
        self._controllers = sets.of(list_controller_workloads(view))
        self._exits = {subject: _exits_of(view, item.pod) for subject, item in workloads.items()}
        self._reaches: dict[_ServicePort, _Reach] = {}
        for namespace in namespaces:
            for service in view.list_if_allowed(kinds.SERVICES, namespace):
                self._add_service(service)

    def lost_in(self, after: Connections) -> Iterator[Loss]:
        """Yield what can no longer be reached, and by whom."""
        yield from self.dependencies.lost_in(after.dependencies)
        for port, old in self._reaches.items():
            yield from self._losses_of_port(after, port, old)
        yield from self._losses_of_clients(after)
        for subject, exits in self._exits.items():
            kept = after._exits.get(subject, exits)
            lost = (old for old in exits if not any(new.covers(old) for new in kept))
            if self._workloads[subject].is_running and (first := next(lost, None)):
                yield Loss(after._explain_exit(subject, first))
            yield from self._lost_host_ports(after, subject)

    def _add_service(self, service: api.Service) -> None:
        subject = DiagnosedObjectRef.from_object(kinds.SERVICES, service)
        for port in ports_of(service):
            key = _ServicePort(subject, port["port"], port.get("protocol", "TCP"))
            if isinstance(backend := find_backend(self._view, *key), Backend):
                self._reaches[key] = self._reach_of(service, port, backend)

    def _reach_of(self, service: api.Service, port: api.ServicePort, backend: Backend) -> _Reach:
        admitted = let_out = self._clients.all
        ranges = service["spec"].get("loadBalancerSourceRanges") or ()
        outside = [list(map(AddressBlock.parse, ranges)) or [ALL_ADDRESSES]]
        peers = set[bytes]()
        for target in backend.targets.values():
            admitted &= self._clients.admitted_to(target)
            let_out &= self._clients.let_out_to(target)
            all_rules = network.rules_for_pod(self._view, target.pod, "Ingress")
            rules = [rule for rule in all_rules if target.is_among(rule.ports)]
            outside.append([block for rule in rules for block in network.address_blocks_of(rule)])
            peers.update(_peers_in_other_namespaces(rules))
        entrances = frozenset(_entrances_of(service, port))
        others = frozenset(peers if backend.targets else [_ALL_NAMESPACES])
        return _Reach(backend, admitted, let_out, entrances, outside, others)

    def _losses_of_port(
        self, after: Connections, port: _ServicePort, old: _Reach
    ) -> Iterator[Loss]:
        subject, view = port.service, after._view
        named = [
            client
            for client in self.dependencies.clients.get(subject, ())
            if client in after._workloads and client not in old.backend.targets
        ]
        if (new := after._reaches.get(port)) is None:
            cause = find_backend(view, *port)
            if isinstance(cause, Finding) and not after._is_forwarded(port, old, cause):
                yield Loss(_describe_lost_port(port, cause), self._likely_users(after, port, named))
            return
        if finding := compare_backends(old.backend, new.backend):
            yield Loss(finding, self._likely_users(after, port, named))
        if lost := self._users(after, old) & ~new.admitted:
            yield after._explain_cut(port, new, lost, named)
        elif not view.may_read(kinds.PODS, "", "") and not _has_peers_of(new, old):
            message = f"may close {port} to workloads in namespaces that you may not read"
            step = "ask an administrator to plan this change"
            yield Loss(Finding(subject, "OtherNamespaces", message, step, is_suspicion=True))
        if old.entrances and all(old.outside) and (closed := _describe_closed(port, old, new)):
            step = "check its type, its ports, its source ranges, and the policies of its pods"
            yield Loss(Finding(subject, "UnreachableFromOutside", closed, step))

    def _is_forwarded(self, port: _ServicePort, old: _Reach, cause: Finding) -> bool:
        """Return whether a Service lacks a port to which its name still leads, as in Compose."""
        if cause.reason != "NoSuchPort" or old.entrances:
            return False
        return any(
            port.service.name in forwarded_names(service)
            for service in self._view.list_if_allowed(kinds.SERVICES, port.service.namespace)
        )

    def _likely_users(
        self, after: Connections, port: _ServicePort, named: list[DiagnosedObjectRef]
    ) -> list[DiagnosedObjectRef]:
        """Add the neighbours of a Service that could connect, and may name it in a Secret."""
        hidden = self.dependencies.with_hidden_settings.get(port.service.namespace, ())
        possible = self._users(after, self._reaches[port]) & self._sets.of(hidden)
        return [*named, *self._some_of(possible & ~self._sets.of(named))]

    def _users(self, after: Connections, old: _Reach) -> int:
        """Return the workloads that could connect, and still exist."""
        alone = [subject for subject in old.backend.targets if not self._has_peers(subject)]
        ignored = self._controllers | self._sets.of(alone)
        return old.admitted & old.let_out & after._clients.all & ~ignored

    def _has_peers(self, subject: DiagnosedObjectRef) -> bool:
        """Return whether the pods of a workload are likely to connect to each other."""
        workload = self._workloads.get(subject)
        return subject.kind is kinds.STATEFUL_SETS and bool(workload and workload.pod_count > 1)

    def _explain_cut(
        self, port: _ServicePort, reach: _Reach, lost: int, named: list[DiagnosedObjectRef]
    ) -> Loss:
        certain = lost & self._sets.of(named)
        members = (*self._some_of(certain), *self._some_of(lost & ~certain))
        client = self._workloads[members[0]].pod
        causes = (
            network.find_blocking_policy(self._view, "Ingress", client, target, "these clients")
            for target in reach.backend.targets.values()
        )
        message = f"closes {port} to {count_of(lost.bit_count(), 'workload')}"
        cause = next(filter(None, causes), None)
        return Loss(Finding(port.service, "ClientsCutOff", message, cause=cause), members)

    def _some_of(self, bits: int) -> Iterable[DiagnosedObjectRef]:
        return islice(self._sets.members(bits), _AFFECTED_MAX)

    def _losses_of_clients(self, after: Connections) -> Iterator[Loss]:
        """Yield one loss for each workload whose own policies cut it off from Services."""
        reported = 0
        for port, old in sorted(self._reaches.items(), key=lambda item: self._is_unnamed(item[0])):
            if (new := after._reaches.get(port)) is None:
                continue
            lost = self._users(after, old) & ~new.let_out & ~reported
            reported |= lost
            for subject in self._sets.members(lost):
                client = after._workloads[subject].pod
                causes = (
                    network.find_blocking_policy(after._view, "Egress", client, target)
                    for target in new.backend.targets.values()
                )
                message = f"can no longer reach Services such as {port.service.name}"
                cause = next(filter(None, causes), None)
                yield Loss(Finding(subject, "ServicesCutOff", message, cause=cause))

    def _is_unnamed(self, port: _ServicePort) -> bool:
        return port.service not in self.dependencies.clients

    def _explain_exit(self, subject: DiagnosedObjectRef, lost: _Exit) -> Finding:
        policies = network.isolating_policies(self._view, self._workloads[subject].pod, "Egress")
        message = f"does not allow all earlier egress to {lost.block.network}"
        cause = network.blame(policies, "EgressNotAllowed", message, "add a rule with an `ipBlock`")
        message = "can no longer connect to some addresses outside the cluster"
        return Finding(subject, cause.reason, message, cause=cause)

    def _lost_host_ports(self, after: Connections, subject: DiagnosedObjectRef) -> Iterator[Loss]:
        old, new = self._workloads[subject], after._workloads.get(subject)
        kept = _host_ports_of(new.pod) if new else set()
        if old.is_running and (lost := _host_ports_of(old.pod) - kept):
            message = f"no longer serves the port {min(lost)} of its nodes"
            yield Loss(Finding(subject, "HostPortLost", message))


def _describe_lost_port(port: _ServicePort, cause: Finding) -> Finding:
    if cause.reason == "ServiceNotFound":
        return Finding(port.service, "ServiceLost", "can no longer be reached, and had ready pods")
    if cause.reason == "NoSuchPort":
        return Finding(port.service, "PortLost", f"no longer serves {port}", "keep that port")
    return cause


def _describe_closed(port: _ServicePort, old: _Reach, new: _Reach) -> str:
    """Say how a port is no longer reached from outside the cluster, or return ""."""
    if lost := old.entrances - new.entrances:
        return f"no longer serves {port} outside the cluster, through {min(lost)}"
    for blocks in new.outside:
        is_as_wide = (
            all(any(block.covers(known) for block in blocks) for known in earlier)
            for earlier in old.outside
        )
        if not any(is_as_wide):
            return f"closes {port} to clients outside the cluster"
    return ""


def _has_peers_of(new: _Reach, old: _Reach) -> bool:
    return _ALL_NAMESPACES in new.other_namespaces or old.other_namespaces <= new.other_namespaces


def _peers_in_other_namespaces(rules: list[network.Rule]) -> Iterator[bytes]:
    for rule in rules:
        if not rule.peers:
            yield _ALL_NAMESPACES
        for peer in rule.peers or ():
            if peer.get("namespaceSelector") == {} and not peer.get("podSelector"):
                yield _ALL_NAMESPACES
            elif peer.get("namespaceSelector") is not None:
                yield msgspec.json.encode(peer, order="sorted")


def _entrances_of(service: api.Service, port: api.ServicePort) -> Iterator[str]:
    spec = service["spec"]
    yield from (f"the address {address}" for address in spec.get("externalIPs") or ())
    if spec.get("type") == "LoadBalancer":
        yield "a load balancer"
    if port.get("nodePort") and spec.get("type") in ("NodePort", "LoadBalancer"):
        yield f"the node port {port['nodePort']}"


def _exits_of(view: UserScopedLister, pod: api.Pod) -> list[_Exit]:
    return [
        _Exit(block, frozenset(msgspec.json.encode(p, order="sorted") for p in rule.ports or ()))
        for rule in network.rules_for_pod(view, pod, "Egress")
        for block in network.address_blocks_of(rule)
    ]


def _host_ports_of(pod: api.Pod) -> set[str]:
    ports = pods.host_ports_of(pod["spec"])
    return {f"{port['hostPort']}/{port.get('protocol', 'TCP')}" for port in ports}
