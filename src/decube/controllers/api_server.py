"""Lists the controllers that run inside kube-apiserver upstream, not in the controller manager."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.controllers.api_services import (
    APIServiceAvailabilityController,
    ClusterAuthenticationTrustController,
    CrdAPIServiceRegistrationController,
)
from decube.controllers.custom_resource_definition import CustomResourceDefinitionController
from decube.controllers.endpoints.kubernetes_service import KubernetesServiceController
from decube.controllers.flow_control import (
    FlowControlDefaultsController,
    FlowSchemaStatusController,
)

if TYPE_CHECKING:
    from decube.controllers.config import ControllerConfig
    from decube.controllers.runtime.controller import AnyController
    from decube.registry.cache.watch_caches import WatchCacheManager


def new_api_server_controllers(
    caches: WatchCacheManager, config: ControllerConfig
) -> list[AnyController]:
    """Return a new instance of each controller that kube-apiserver runs itself."""
    return [
        APIServiceAvailabilityController(config.aggregator),
        CrdAPIServiceRegistrationController(),
        ClusterAuthenticationTrustController(
            config.client_ca_certificate or config.ca_certificate, config.aggregator
        ),
        CustomResourceDefinitionController(caches.owner_graph, caches.definitions.built_in),
        FlowControlDefaultsController(),
        FlowSchemaStatusController(),
        KubernetesServiceController(config.api_servers, config.networks, config.server_hosts),
    ]
