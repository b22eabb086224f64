"""The list of controllers, like kube-controller-manager's `NewControllerDescriptors`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.orchestrator.controllers.admission_policy_status import (
    AdmissionPolicyStatusController,
)
from decube.parts.orchestrator.controllers.autoscaler.controller import (
    HorizontalPodAutoscalerController,
)
from decube.parts.orchestrator.controllers.autoscaler.metrics_client import MetricsClient
from decube.parts.orchestrator.controllers.certificate_cleaner import CertificateCleanerController
from decube.parts.orchestrator.controllers.certificate_signing import CertificateSigningController
from decube.parts.orchestrator.controllers.cluster_role_aggregation import (
    ClusterRoleAggregationController,
)
from decube.parts.orchestrator.controllers.cron_job import CronJobController
from decube.parts.orchestrator.controllers.daemon_set.controller import DaemonSetController
from decube.parts.orchestrator.controllers.deployment.controller import DeploymentController
from decube.parts.orchestrator.controllers.disruption import (
    DisruptionController,
    StalePodDisruptionController,
)
from decube.parts.orchestrator.controllers.endpoints.controller import EndpointSliceController
from decube.parts.orchestrator.controllers.endpoints.mirroring import (
    EndpointSliceMirroringController,
)
from decube.parts.orchestrator.controllers.garbage_collector.controller import (
    GarbageCollectorController,
)
from decube.parts.orchestrator.controllers.job.controller import (
    JobController,
    JobPodFinalizerController,
)
from decube.parts.orchestrator.controllers.load_balancer import NodeIpLoadBalancerController
from decube.parts.orchestrator.controllers.namespace.controller import NamespaceController
from decube.parts.orchestrator.controllers.node_ipam import NodeIpamController
from decube.parts.orchestrator.controllers.node_lifecycle.controller import NodeLifecycleController
from decube.parts.orchestrator.controllers.node_lifecycle.monitor import NodeMonitorController
from decube.parts.orchestrator.controllers.pod_certificate_request_cleaner import (
    PodCertificateRequestCleanerController,
)
from decube.parts.orchestrator.controllers.pod_garbage_collector import (
    PodGarbageCollectorController,
)
from decube.parts.orchestrator.controllers.replica_set import (
    ReplicaSetController,
    ReplicationControllerController,
)
from decube.parts.orchestrator.controllers.resource_quota import ResourceQuotaController
from decube.parts.orchestrator.controllers.runtime.controller import BaseController
from decube.parts.orchestrator.controllers.service_account import (
    DefaultServiceAccountController,
    RootCaPublisherController,
    ServiceAccountTokenController,
    TokenSecretReferenceCleanupController,
)
from decube.parts.orchestrator.controllers.service_cidr import ServiceCIDRController
from decube.parts.orchestrator.controllers.stateful_set.controller import StatefulSetController
from decube.parts.orchestrator.controllers.storage_version_migration import (
    StorageVersionMigrationController,
)
from decube.parts.orchestrator.controllers.volumes.attach_detach import AttachDetachController
from decube.parts.orchestrator.controllers.volumes.binding import (
    ClaimBindingController,
    VolumeStatusController,
)
from decube.parts.orchestrator.controllers.volumes.ephemeral import EphemeralVolumeController
from decube.parts.orchestrator.controllers.volumes.local import (
    LocalProvisionerController,
    LocalStorageClassBootstrapController,
    LocalVolumeCleanupController,
)
from decube.parts.orchestrator.controllers.volumes.protection import (
    ClaimProtectionController,
    VolumeProtectionController,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.controllers.config import ControllerConfig
    from decube.parts.orchestrator.controllers.runtime.controller import AnyController
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCacheManager


def new_controllers(caches: WatchCacheManager, config: ControllerConfig) -> list[AnyController]:
    """Return a new instance of each controller, except those that kube-apiserver runs itself."""
    return [
        AdmissionPolicyStatusController(),
        AttachDetachController(),
        CertificateCleanerController(),
        CertificateSigningController(config.user_certificates),
        ClaimBindingController(),
        ClaimProtectionController(),
        ClusterRoleAggregationController(),
        CronJobController(),
        DaemonSetController(),
        DeploymentController(),
        DisruptionController(caches.catalogue),
        EndpointSliceController(),
        EndpointSliceMirroringController(),
        EphemeralVolumeController(),
        GarbageCollectorController(caches.owner_graph, config.aggregator),
        HorizontalPodAutoscalerController(
            MetricsClient(config.usage, config.aggregator, caches.catalogue)
        ),
        JobController(),
        JobPodFinalizerController(),
        NodeIpLoadBalancerController(config.reserved),
        LocalProvisionerController(),
        LocalStorageClassBootstrapController(),
        LocalVolumeCleanupController(),
        NamespaceController(caches.owner_graph, config.aggregator),
        NodeIpamController(config.networks),
        NodeLifecycleController(),
        NodeMonitorController(config.node_grace_s),
        PodCertificateRequestCleanerController(),
        PodGarbageCollectorController(config.terminal_pods_max),
        ReplicaSetController(),
        ReplicationControllerController(),
        ResourceQuotaController(caches),
        RootCaPublisherController(config.service_account_ca_bundle),
        DefaultServiceAccountController(),
        ServiceAccountTokenController(config.token_key, config.ca_certificate),
        TokenSecretReferenceCleanupController(),
        ServiceCIDRController(),
        StalePodDisruptionController(),
        StatefulSetController(),
        StorageVersionMigrationController(),
        VolumeProtectionController(),
        VolumeStatusController(),
    ]


def controller_names() -> list[str]:
    """Return the names of the controllers of `new_controllers`, without creating them."""
    classes = (value for value in globals().values() if isinstance(value, type))
    return sorted(
        cls.name for cls in classes if issubclass(cls, BaseController) and cls is not BaseController
    )
