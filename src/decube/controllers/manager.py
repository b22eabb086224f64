"""The list of controllers, like kube-controller-manager's `NewControllerDescriptors`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.controllers.addons import AddonUpgradeController
from decube.controllers.admission_policy_status import AdmissionPolicyStatusController
from decube.controllers.autoscaler.controller import HorizontalPodAutoscalerController
from decube.controllers.autoscaler.metrics_client import MetricsClient
from decube.controllers.certificate_cleaner import CertificateCleanerController
from decube.controllers.certificate_signing import CertificateSigningController
from decube.controllers.cluster_role_aggregation import ClusterRoleAggregationController
from decube.controllers.cron_job import CronJobController
from decube.controllers.daemon_set.controller import DaemonSetController
from decube.controllers.deployment.controller import DeploymentController
from decube.controllers.devices.claims import (
    ResourceClaimController,
    ResourceClaimReleaseController,
)
from decube.controllers.devices.taint_eviction import DeviceTaintEvictionController
from decube.controllers.disruption import DisruptionController, StalePodDisruptionController
from decube.controllers.endpoints.controller import EndpointSliceController
from decube.controllers.endpoints.mirroring import EndpointSliceMirroringController
from decube.controllers.fences import FenceController
from decube.controllers.garbage_collector.controller import GarbageCollectorController
from decube.controllers.https.certificates import IngressCertificateController
from decube.controllers.https.passwords import IngressPasswordController
from decube.controllers.https.routes import IngressRouteController
from decube.controllers.job.controller import JobController, JobPodFinalizerController
from decube.controllers.load_balancer import NodeIpLoadBalancerController
from decube.controllers.namespace.controller import NamespaceController
from decube.controllers.node_ipam import NodeIpamController
from decube.controllers.node_lifecycle.controller import NodeLifecycleController
from decube.controllers.node_lifecycle.loss import NodeLossController
from decube.controllers.node_lifecycle.monitor import NodeMonitorController
from decube.controllers.node_lifecycle.quick_eviction import QuickEvictionController
from decube.controllers.pod_certificate_request_cleaner import (
    PodCertificateRequestCleanerController,
)
from decube.controllers.pod_garbage_collector import PodGarbageCollectorController
from decube.controllers.replica_set import ReplicaSetController, ReplicationControllerController
from decube.controllers.resource_quota import ResourceQuotaController
from decube.controllers.runtime.controller import BaseController
from decube.controllers.service_account import (
    DefaultServiceAccountController,
    RootCaPublisherController,
    ServiceAccountTokenController,
    TokenSecretReferenceCleanupController,
)
from decube.controllers.service_cidr import ServiceCIDRController
from decube.controllers.stateful_set.controller import StatefulSetController
from decube.controllers.storage_version_migration import StorageVersionMigrationController
from decube.controllers.team_network import TeamNetworkController
from decube.controllers.volumes.attach_detach import AttachDetachController
from decube.controllers.volumes.binding import ClaimBindingController, VolumeStatusController
from decube.controllers.volumes.ephemeral import EphemeralVolumeController
from decube.controllers.volumes.local import (
    LocalProvisionerController,
    LocalStorageClassBootstrapController,
    LocalVolumeCleanupController,
)
from decube.controllers.volumes.local_sizes import LocalVolumeSizeController
from decube.controllers.volumes.protection import (
    ClaimProtectionController,
    VolumeProtectionController,
)

if TYPE_CHECKING:
    from decube.controllers.config import ControllerConfig
    from decube.controllers.runtime.controller import AnyController
    from decube.registry.cache.watch_caches import WatchCacheManager


def new_controllers(caches: WatchCacheManager, config: ControllerConfig) -> list[AnyController]:
    """Return a new instance of each controller, except those that kube-apiserver runs itself."""
    return [
        AddonUpgradeController(),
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
        DeviceTaintEvictionController(),
        DisruptionController(caches.catalogue),
        EndpointSliceController(),
        EndpointSliceMirroringController(),
        EphemeralVolumeController(),
        *([FenceController(config.fence_store)] if config.fence_store is not None else []),
        GarbageCollectorController(caches.owner_graph, config.aggregator),
        HorizontalPodAutoscalerController(
            MetricsClient(config.usage, config.aggregator, caches.catalogue)
        ),
        IngressCertificateController(config.ingress_identity, config.web_urls),
        IngressPasswordController(),
        IngressRouteController(config.ca_certificate, config.web_urls),
        JobController(),
        JobPodFinalizerController(),
        NodeIpLoadBalancerController(config.reserved, config.load_balancer_pool),
        *_new_pool_controllers(config),
        LocalProvisionerController(),
        LocalStorageClassBootstrapController(),
        LocalVolumeCleanupController(),
        LocalVolumeSizeController(),
        NamespaceController(caches.owner_graph, config.aggregator, config.namespace_content),
        NodeIpamController(config.networks),
        NodeLifecycleController(),
        NodeLossController(config.is_agent_responding, config.host_name),
        NodeMonitorController(config.node_grace_s),
        PodCertificateRequestCleanerController(),
        PodGarbageCollectorController(config.terminal_pods_max),
        QuickEvictionController(config.simulate_scheduler),
        ReplicaSetController(),
        ReplicationControllerController(),
        ResourceClaimController(),
        ResourceClaimReleaseController(),
        ResourceQuotaController(caches, config.namespace_content),
        RootCaPublisherController(config.service_account_ca_bundle),
        DefaultServiceAccountController(),
        ServiceAccountTokenController(config.token_key, config.ca_certificate),
        TokenSecretReferenceCleanupController(),
        ServiceCIDRController(),
        StalePodDisruptionController(),
        StatefulSetController(),
        StorageVersionMigrationController(),
        TeamNetworkController(),
        VolumeProtectionController(),
        VolumeStatusController(),
    ]


def _new_pool_controllers(config: ControllerConfig) -> list[AnyController]:
    if not config.load_balancer_pool:
        return []
    from decube.controllers.load_balancer_pool import LoadBalancerPoolController  # noqa: PLC0415 - optional

    return [LoadBalancerPoolController(config.load_balancer_pool, config.reserved)]


def controller_names() -> list[str]:
    """Return the names of the controllers of `new_controllers`, without creating them."""
    classes = (value for value in globals().values() if isinstance(value, type))
    return sorted(
        cls.name for cls in classes if issubclass(cls, BaseController) and cls is not BaseController
    )
