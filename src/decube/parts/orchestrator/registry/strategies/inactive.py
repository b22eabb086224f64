"""The groups that are stored, but have no effect: flow control and dynamic resource allocation.

Their objects get Kubernetes' defaults, so that tools see no drift from what they applied.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.parts.orchestrator.model.api import FlowSchema, PriorityLevelConfiguration
from decube.parts.orchestrator.model.metadata import Object
from decube.parts.orchestrator.registry.strategies.base import StatuslessStrategy, Strategy

if TYPE_CHECKING:
    from collections.abc import Mapping

_QUEUING_DEFAULTS: Final = {"queues": 64, "handSize": 8, "queueLengthLimit": 50}


class FlowSchemaStrategy(Strategy[FlowSchema]):
    """The strategy of FlowSchemas."""

    def set_defaults(self, schema: FlowSchema) -> None:
        """Default `matchingPrecedence`."""
        _replace_zero_values(schema["spec"], {"matchingPrecedence": 1000})


class PriorityLevelConfigurationStrategy(Strategy[PriorityLevelConfiguration]):
    """The strategy of PriorityLevelConfigurations."""

    def set_defaults(self, level: PriorityLevelConfiguration) -> None:
        """Default the shares, and the sizes of the queues."""
        spec = level["spec"]
        for limits, shares in ((spec.get("exempt"), 0), (spec.get("limited"), 30)):
            if limits is not None:
                if limits.get("nominalConcurrencyShares") is None:
                    limits["nominalConcurrencyShares"] = shares
                limits.setdefault("lendablePercent", 0)
        if queuing := spec.get("limited", {}).get("limitResponse", {}).get("queuing"):
            _replace_zero_values(queuing, _QUEUING_DEFAULTS)


def _replace_zero_values(struct: Mapping[str, object], defaults: Mapping[str, int]) -> None:
    cast("Object", struct).update(
        {name: value for name, value in defaults.items() if not struct.get(name)}
    )


class ResourceClaimStrategy(Strategy[Object]):
    """The strategy of ResourceClaims."""

    has_generation = False

    def set_defaults(self, claim: Object) -> None:
        """Default each request to one device."""
        _set_device_request_defaults(claim["spec"])


class ResourceClaimTemplateStrategy(StatuslessStrategy[Object]):
    """The strategy of ResourceClaimTemplates."""

    def set_defaults(self, template: Object) -> None:
        """Default each request to one device."""
        _set_device_request_defaults(template["spec"]["spec"])


def _set_device_request_defaults(spec: Object) -> None:
    for request in spec["devices"].get("requests") or ():
        exact = [request["exactly"]] if "exactly" in request else []
        for alternative in (*exact, *request.get("firstAvailable", ())):
            if alternative.setdefault("allocationMode", "ExactCount") == "ExactCount":
                alternative.setdefault("count", 1)
