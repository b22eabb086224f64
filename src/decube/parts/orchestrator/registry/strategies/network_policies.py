"""The rules of NetworkPolicies."""

from __future__ import annotations

from ipaddress import ip_network
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.model.protocols import PROTOCOLS
from decube.parts.orchestrator.registry.strategies.base import Strategy
from decube.parts.orchestrator.validation.selectors import check_selector
from decube.parts.orchestrator.validation.values import check_cidr, check_port, check_port_name

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

_DIRECTIONS: Final = {"Ingress": ("ingress", "from"), "Egress": ("egress", "to")}


class NetworkPolicies(Strategy):
    """Which connections pods may have."""

    def set_defaults(self, item: Object) -> None:
        """Set the protocols, and the directions that a policy is about."""
        spec = item["spec"]
        for name, _ in _DIRECTIONS.values():
            for rule in spec.get(name, ()):
                for port in rule.get("ports", ()):
                    port.setdefault("protocol", "TCP")
        if not spec.get("policyTypes"):
            spec["policyTypes"] = ["Ingress", *(["Egress"] if spec.get("egress") else [])]

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the spec."""
        spec = item["spec"]
        check_selector(spec.get("podSelector"), "spec.podSelector", causes)
        for name, peers in _DIRECTIONS.values():
            for number, rule in enumerate(spec.get(name, ())):
                at = f"spec.{name}[{number}]"
                for place, port in enumerate(rule.get("ports", ())):
                    _check_port(port, f"{at}.ports[{place}]", causes)
                for place, peer in enumerate(rule.get(peers, ())):
                    _check_peer(peer, f"{at}.{peers}[{place}]", causes)
        types = spec.get("policyTypes", ())
        if len(types) > len(_DIRECTIONS):
            causes.invalid("spec.policyTypes", types, "may not specify more than two policyTypes")
            return
        for number, one in enumerate(types):
            if one not in _DIRECTIONS:
                causes.unsupported(f"spec.policyTypes[{number}]", one, frozenset(_DIRECTIONS))


def _check_port(port: Object, at: str, causes: FieldErrors) -> None:
    if port.get("protocol", "TCP") not in PROTOCOLS:
        causes.unsupported(f"{at}.protocol", port["protocol"], ("TCP", "UDP", "SCTP"))
    first, last = port.get("port"), port.get("endPort")
    if isinstance(first, int):
        check_port(first, f"{at}.port", causes)
        if last is not None:
            if last < first:
                text = "must be greater than or equal to `port`"
                causes.invalid(f"{at}.endPort", last, text)
            check_port(last, f"{at}.endPort", causes)
        return
    if last is not None:
        missing = "not specified" if first is None else "non-numeric"
        text = f"may not be specified when `port` is {missing}"
        causes.invalid(f"{at}.endPort", last, text)
    if first is not None:
        check_port_name(first, f"{at}.port", causes)


def _check_peer(peer: Object, at: str, causes: FieldErrors) -> None:
    for name in ("podSelector", "namespaceSelector"):
        check_selector(peer.get(name), f"{at}.{name}", causes)
    block = peer.get("ipBlock")
    if block is not None:
        _check_block(block, f"{at}.ipBlock", causes)
    if not peer:
        causes.required(at, "must specify a peer")
    elif block is not None and len(peer) > 1:
        causes.forbidden(at, "may not specify both ipBlock and another peer")


def _check_block(block: Object, at: str, causes: FieldErrors) -> None:
    """Check a range of addresses, and that the exceptions are smaller parts of it."""
    if not block.get("cidr"):
        causes.required(f"{at}.cidr")
        return
    faults = FieldErrors()
    check_cidr(block["cidr"], f"{at}.cidr", faults)
    causes += faults
    for number, text in enumerate(block.get("except", ())):
        field, own_faults = f"{at}.except[{number}]", FieldErrors()
        check_cidr(text, field, own_faults)
        causes += own_faults
        if faults or own_faults:
            continue
        whole, part = ip_network(block["cidr"]), ip_network(text)
        is_inside = part.version == whole.version and part.network_address in whole
        if not is_inside or part.prefixlen <= whole.prefixlen:
            causes.invalid(field, text, "must be a strict subset of `cidr`")
