"""Strategies for dynamic resource allocation (DRA), whose objects DeCube stores but ignores.

The objects get Kubernetes' defaults, so that tools see no drift from what they applied.
"""

from __future__ import annotations

from decube.kube.metadata import Object
from decube.registry.strategies.base import StatuslessStrategy, Strategy


class ResourceClaimStrategy(Strategy[Object]):
    """The strategy of ResourceClaims."""

    has_generation = False

    def set_defaults(self, claim: Object) -> None:
        """Default each device request to `allocationMode: ExactCount` and `count: 1`."""
        _set_device_request_defaults(claim["spec"])


class ResourceClaimTemplateStrategy(StatuslessStrategy[Object]):
    """The strategy of ResourceClaimTemplates."""

    def set_defaults(self, template: Object) -> None:
        """Default each device request to `allocationMode: ExactCount` and `count: 1`."""
        _set_device_request_defaults(template["spec"]["spec"])


def _set_device_request_defaults(spec: Object) -> None:
    for request in spec["devices"].get("requests") or ():
        exact = [request["exactly"]] if "exactly" in request else []
        for alternative in (*exact, *request.get("firstAvailable", ())):
            if alternative.setdefault("allocationMode", "ExactCount") == "ExactCount":
                alternative.setdefault("count", 1)
