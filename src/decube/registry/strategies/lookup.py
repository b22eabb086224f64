"""Maps each kind to its strategy."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final

from decube.registry.strategies.admissionregistration.policies import (
    MutatingAdmissionPolicyBindingStrategy,
    MutatingAdmissionPolicyStrategy,
    ValidatingAdmissionPolicyBindingStrategy,
    ValidatingAdmissionPolicyStrategy,
)
from decube.registry.strategies.admissionregistration.webhooks import WebhookConfigurationStrategy
from decube.registry.strategies.apiregistration import APIServiceStrategy
from decube.registry.strategies.apps import (
    ControllerRevisionStrategy,
    DaemonSetStrategy,
    DeploymentStrategy,
    ReplicaSetStrategy,
    StatefulSetStrategy,
)
from decube.registry.strategies.autoscaling import HorizontalPodAutoscalerStrategy
from decube.registry.strategies.base import Strategy
from decube.registry.strategies.batch.cron_jobs import CronJobStrategy
from decube.registry.strategies.batch.jobs import JobStrategy
from decube.registry.strategies.certificates import (
    CertificateSigningRequestStrategy,
    ClusterTrustBundleStrategy,
)
from decube.registry.strategies.coordination import LeaseStrategy
from decube.registry.strategies.core.configuration import (
    ConfigMapStrategy,
    SecretStrategy,
    ServiceAccountStrategy,
)
from decube.registry.strategies.core.endpoints import EndpointsStrategy
from decube.registry.strategies.core.events import CoreEventStrategy, EventsV1Strategy
from decube.registry.strategies.core.namespaces import NamespaceStrategy
from decube.registry.strategies.core.nodes import NodeStrategy
from decube.registry.strategies.core.pods import PodStrategy
from decube.registry.strategies.core.quotas import LimitRangeStrategy, ResourceQuotaStrategy
from decube.registry.strategies.core.replication_controllers import (
    PodTemplateStrategy,
    ReplicationControllerStrategy,
)
from decube.registry.strategies.core.services import ServiceStrategy
from decube.registry.strategies.core.volumes import (
    PersistentVolumeClaimStrategy,
    PersistentVolumeStrategy,
)
from decube.registry.strategies.custom_resource_definitions import CustomResourceDefinitionStrategy
from decube.registry.strategies.custom_resources import CustomResourceStrategy
from decube.registry.strategies.discovery import EndpointSliceStrategy
from decube.registry.strategies.flow_control import (
    FlowSchemaStrategy,
    PriorityLevelConfigurationStrategy,
)
from decube.registry.strategies.networking import (
    IngressClassStrategy,
    IngressStrategy,
    IPAddressStrategy,
    NetworkPolicyStrategy,
    ServiceCIDRStrategy,
)
from decube.registry.strategies.node import RuntimeClassStrategy
from decube.registry.strategies.pod_certificate_requests import PodCertificateRequestStrategy
from decube.registry.strategies.policy import PodDisruptionBudgetStrategy
from decube.registry.strategies.rbac import RoleBindingStrategy, RoleStrategy
from decube.registry.strategies.resource.claims import (
    DeviceClassStrategy,
    ResourceClaimStrategy,
    ResourceClaimTemplateStrategy,
)
from decube.registry.strategies.resource.slices import (
    DeviceTaintRuleStrategy,
    ResourceSliceStrategy,
)
from decube.registry.strategies.scheduling import PriorityClassStrategy
from decube.registry.strategies.storage import (
    CSIDriverStrategy,
    CSINodeStrategy,
    CSIStorageCapacityStrategy,
    StorageClassStrategy,
    VolumeAttachmentStrategy,
    VolumeAttributesClassStrategy,
)
from decube.registry.strategies.storage_migration import StorageVersionMigrationStrategy

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.kinds import ResourceKind


_KINDS_MAX: Final = 1024
_DEFAULT: Final = Strategy()
_BY_GROUP: Final[Mapping[str, Mapping[str, Strategy]]] = {
    "": {
        "configmaps": ConfigMapStrategy(),
        "endpoints": EndpointsStrategy(),
        "events": CoreEventStrategy(),
        "limitranges": LimitRangeStrategy(),
        "namespaces": NamespaceStrategy(),
        "nodes": NodeStrategy(),
        "persistentvolumeclaims": PersistentVolumeClaimStrategy(),
        "persistentvolumes": PersistentVolumeStrategy(),
        "pods": PodStrategy(),
        "podtemplates": PodTemplateStrategy(),
        "replicationcontrollers": ReplicationControllerStrategy(),
        "resourcequotas": ResourceQuotaStrategy(),
        "secrets": SecretStrategy(),
        "serviceaccounts": ServiceAccountStrategy(),
        "services": ServiceStrategy(),
    },
    "admissionregistration.k8s.io": {
        "mutatingadmissionpolicies": MutatingAdmissionPolicyStrategy(),
        "mutatingadmissionpolicybindings": MutatingAdmissionPolicyBindingStrategy(),
        "mutatingwebhookconfigurations": WebhookConfigurationStrategy(is_mutating=True),
        "validatingadmissionpolicies": ValidatingAdmissionPolicyStrategy(),
        "validatingadmissionpolicybindings": ValidatingAdmissionPolicyBindingStrategy(),
        "validatingwebhookconfigurations": WebhookConfigurationStrategy(is_mutating=False),
    },
    "apiextensions.k8s.io": {"customresourcedefinitions": CustomResourceDefinitionStrategy()},
    "apiregistration.k8s.io": {"apiservices": APIServiceStrategy()},
    "apps": {
        "controllerrevisions": ControllerRevisionStrategy(),
        "daemonsets": DaemonSetStrategy(),
        "deployments": DeploymentStrategy(),
        "replicasets": ReplicaSetStrategy(),
        "statefulsets": StatefulSetStrategy(),
    },
    "autoscaling": {"horizontalpodautoscalers": HorizontalPodAutoscalerStrategy()},
    "batch": {"cronjobs": CronJobStrategy(), "jobs": JobStrategy()},
    "certificates.k8s.io": {
        "certificatesigningrequests": CertificateSigningRequestStrategy(),
        "clustertrustbundles": ClusterTrustBundleStrategy(),
        "podcertificaterequests": PodCertificateRequestStrategy(),
    },
    "coordination.k8s.io": {"leases": LeaseStrategy()},
    "discovery.k8s.io": {"endpointslices": EndpointSliceStrategy()},
    "events.k8s.io": {"events": EventsV1Strategy()},
    "flowcontrol.apiserver.k8s.io": {
        "flowschemas": FlowSchemaStrategy(),
        "prioritylevelconfigurations": PriorityLevelConfigurationStrategy(),
    },
    "networking.k8s.io": {
        "ingressclasses": IngressClassStrategy(),
        "ingresses": IngressStrategy(),
        "ipaddresses": IPAddressStrategy(),
        "networkpolicies": NetworkPolicyStrategy(),
        "servicecidrs": ServiceCIDRStrategy(),
    },
    "node.k8s.io": {"runtimeclasses": RuntimeClassStrategy()},
    "policy": {"poddisruptionbudgets": PodDisruptionBudgetStrategy()},
    "rbac.authorization.k8s.io": {
        "clusterrolebindings": RoleBindingStrategy(),
        "clusterroles": RoleStrategy(),
        "rolebindings": RoleBindingStrategy(),
        "roles": RoleStrategy(),
    },
    "resource.k8s.io": {
        "deviceclasses": DeviceClassStrategy(),
        "devicetaintrules": DeviceTaintRuleStrategy(),
        "resourceclaims": ResourceClaimStrategy(),
        "resourceclaimtemplates": ResourceClaimTemplateStrategy(),
        "resourceslices": ResourceSliceStrategy(),
    },
    "scheduling.k8s.io": {"priorityclasses": PriorityClassStrategy()},
    "storage.k8s.io": {
        "csidrivers": CSIDriverStrategy(),
        "csinodes": CSINodeStrategy(),
        "csistoragecapacities": CSIStorageCapacityStrategy(),
        "storageclasses": StorageClassStrategy(),
        "volumeattachments": VolumeAttachmentStrategy(),
        "volumeattributesclasses": VolumeAttributesClassStrategy(),
    },
    "storagemigration.k8s.io": {"storageversionmigrations": StorageVersionMigrationStrategy()},
}


@lru_cache(_KINDS_MAX)
def strategy_for_kind(kind: ResourceKind) -> Strategy:
    """Return the strategy of a built-in or custom kind."""
    if kind.custom is not None:
        return CustomResourceStrategy(kind.custom)
    return _BY_GROUP.get(kind.group, {}).get(kind.resource, _DEFAULT)
