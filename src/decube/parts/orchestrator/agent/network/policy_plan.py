"""Which connections the pods of a node may have, as a function of their policies."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import Invalid
from decube.model.label_selector import read_selector
from decube.parts.orchestrator.agent.network.policy_rules import Wanted, chain_of
from decube.parts.orchestrator.policies.allowed import Allowed, allowed_by

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from decube.model.selector import Selector
    from decube.parts.orchestrator.model.metadata import Object

_MAPS: Final = {"Egress": "leaving", "Ingress": "arriving"}


class LocalPod(NamedTuple):
    """What matters of a pod of this node."""

    namespace: str
    labels: Mapping[str, str]
    address: str


class Policy(NamedTuple):
    """A NetworkPolicy. A direction that is missing in `allowed` is not restricted."""

    namespace: str
    selector: Selector
    allowed: dict[str, tuple[Allowed, ...]]
    error: str = ""
    """Why its rules cannot be read. It then allows nothing."""


def read_policy(item: Object) -> Policy | None:
    """Return what a policy says, None if its selector is not valid."""
    spec = item.get("spec", {})
    try:
        selector = read_selector(spec.get("podSelector") or {})
    except Invalid:
        return None
    types = spec.get("policyTypes") or ["Ingress", *(["Egress"] if spec.get("egress") else [])]
    namespace, directions = item["metadata"]["namespace"], _MAPS.keys() & types
    try:
        allowed = {direction: tuple(allowed_by(item, direction)) for direction in directions}
    except (LookupError, TypeError, AttributeError, ValueError) as error:
        return Policy(namespace, selector, dict.fromkeys(directions, ()), f"malformed: {error!r}")
    return Policy(namespace, selector, allowed)


def plan_chains(pods: Iterable[LocalPod], policies: Collection[Policy]) -> Wanted:
    """Return the chains of all pods that a policy selects. What one of them allows is allowed."""
    wanted: Wanted = {name: {} for name in _MAPS.values()}
    for pod in pods:
        own = [
            policy.allowed
            for policy in policies
            if policy.namespace == pod.namespace and policy.selector.matches(pod.labels)
        ]
        for direction, name in _MAPS.items():
            if found := [one[direction] for one in own if direction in one]:
                allowed = (one for several in found for one in several)
                wanted[name][pod.address] = chain_of(allowed)
    return wanted
