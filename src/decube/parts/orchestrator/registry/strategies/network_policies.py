"""The rules of NetworkPolicies."""

from __future__ import annotations

from ipaddress import ip_network
from typing import TYPE_CHECKING, Final, cast

from decube.parts.orchestrator.model.api import (
    NetworkPolicy,
)
from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.model.metadata import Object
from decube.parts.orchestrator.model.protocols import PROTOCOLS
from decube.parts.orchestrator.registry.strategies.base import Strategy
from decube.parts.orchestrator.validation.metadata import validate_label_selector
from decube.parts.orchestrator.validation.values import (
    validate_cidr,
    validate_port,
    validate_port_name,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import (
        IPBlock,
        NetworkPolicyPeer,
        NetworkPolicyPort,
    )

_POLICY_TYPES: Final = frozenset({"Ingress", "Egress"})
_PEER_FIELDS: Final = {"ingress": "from", "egress": "to"}


class NetworkPolicyStrategy(Strategy[NetworkPolicy]):
    """The strategy of NetworkPolicies."""

    def set_defaults(self, policy: NetworkPolicy) -> None:
        """Default the ports' `protocol` to TCP, and `policyTypes` from the rules."""
        spec = policy["spec"]
        for direction in _PEER_FIELDS:
            for rule in cast(Object, spec).get(direction, ()):
                for port in rule.get("ports", ()):
                    port.setdefault("protocol", "TCP")
        if not spec.get("policyTypes"):
            spec["policyTypes"] = ["Ingress", *(["Egress"] if spec.get("egress") else [])]

    def validate(self, policy: NetworkPolicy, errors: FieldErrors) -> None:
        """Validate the pod selector, the ingress and egress rules, and `policyTypes`."""
        spec = policy["spec"]
        validate_label_selector(spec.get("podSelector"), "spec.podSelector", errors)
        for direction, peers in _PEER_FIELDS.items():
            for index, rule in enumerate(cast(Object, spec).get(direction, ())):
                rule_path = f"spec.{direction}[{index}]"
                for position, port in enumerate(rule.get("ports", ())):
                    _validate_policy_port(port, f"{rule_path}.ports[{position}]", errors)
                for position, peer in enumerate(rule.get(peers, ())):
                    _validate_peer(peer, f"{rule_path}.{peers}[{position}]", errors)
        types = spec.get("policyTypes", ())
        if len(types) > len(_POLICY_TYPES):
            errors.invalid("spec.policyTypes", types, "may not specify more than two policyTypes")
            return
        for index, policy_type in enumerate(types):
            if policy_type not in _POLICY_TYPES:
                errors.unsupported(f"spec.policyTypes[{index}]", policy_type, _POLICY_TYPES)


def _validate_policy_port(port: NetworkPolicyPort, path: str, errors: FieldErrors) -> None:
    if port.get("protocol", "TCP") not in PROTOCOLS:
        errors.unsupported(f"{path}.protocol", port["protocol"], ("TCP", "UDP", "SCTP"))
    first, last = port.get("port"), port.get("endPort")
    if isinstance(first, int):
        validate_port(first, f"{path}.port", errors)
        if last is not None:
            if last < first:
                detail = "must be greater than or equal to `port`"
                errors.invalid(f"{path}.endPort", last, detail)
            validate_port(last, f"{path}.endPort", errors)
        return
    if last is not None:
        state = "not specified" if first is None else "non-numeric"
        detail = f"may not be specified when `port` is {state}"
        errors.invalid(f"{path}.endPort", last, detail)
    if first is not None:
        validate_port_name(first, f"{path}.port", errors)


def _validate_peer(peer: NetworkPolicyPeer, path: str, errors: FieldErrors) -> None:
    for name in ("podSelector", "namespaceSelector"):
        validate_label_selector(peer.get(name), f"{path}.{name}", errors)
    block = peer.get("ipBlock")
    if block is not None:
        _validate_ip_block(block, f"{path}.ipBlock", errors)
    if not peer:
        errors.required(path, "must specify a peer")
    elif block is not None and len(peer) > 1:
        errors.forbidden(path, "may not specify both ipBlock and another peer")


def _validate_ip_block(block: IPBlock, path: str, errors: FieldErrors) -> None:
    """Validate an `ipBlock`: its `cidr`, and that each `except` is a strict subset of it."""
    if not block.get("cidr"):
        errors.required(f"{path}.cidr")
        return
    cidr_errors = FieldErrors()
    validate_cidr(block["cidr"], f"{path}.cidr", cidr_errors)
    errors += cidr_errors
    for index, excepted in enumerate(block.get("except", ())):
        field_path, except_errors = f"{path}.except[{index}]", FieldErrors()
        validate_cidr(excepted, field_path, except_errors)
        errors += except_errors
        if cidr_errors or except_errors:
            continue
        network, subnet = ip_network(block["cidr"]), ip_network(excepted)
        is_inside = subnet.version == network.version and subnet.network_address in network
        if not is_inside or subnet.prefixlen <= network.prefixlen:
            errors.invalid(field_path, excepted, "must be a strict subset of `cidr`")
