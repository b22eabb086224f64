"""Maps each kind to its strategy."""

from __future__ import annotations
from decube.parts.orchestrator.registry.strategies.custom_resource_definitions import CustomResourceDefinitionStrategy

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.strategies.addresses import (
    IPAddressStrategy,
    ServiceCIDRStrategy,
)
from decube.parts.orchestrator.registry.strategies.admission.mutating_policies import (
    MutatingAdmissionPolicyBindingStrategy,
    MutatingAdmissionPolicyStrategy,
)
from decube.parts.orchestrator.registry.strategies.admission.policies import (
    ValidatingAdmissionPolicyBindingStrategy,
    ValidatingAdmissionPolicyStrategy,
)
from decube.parts.orchestrator.registry.strategies.admission.webhooks import (
    WebhookConfigurationStrategy,
)
from decube.parts.orchestrator.registry.strategies.api_services import APIServiceStrategy
from decube.parts.orchestrator.registry.strategies.base import (
    StatuslessStrategy,
    Strategy,
)
from decube.parts.orchestrator.registry.strategies.certificates import (
    CertificateSigningRequestStrategy,
)
from decube.parts.orchestrator.registry.strategies.core.accounts import ServiceAccountStrategy
from decube.parts.orchestrator.registry.strategies.core.claims import PersistentVolumeClaimStrategy
from decube.parts.orchestrator.registry.strategies.core.configuration import (
    ConfigMapStrategy,
    SecretStrategy,
)
from decube.parts.orchestrator.registry.strategies.core.endpoint_slices import EndpointSliceStrategy
from decube.parts.orchestrator.registry.strategies.core.endpoints import EndpointsStrategy
from decube.parts.orchestrator.registry.strategies.core.events import (
    CoreEventStrategy,
    EventsV1Strategy,
)
from decube.parts.orchestrator.registry.strategies.core.limits import LimitRangeStrategy
from decube.parts.orchestrator.registry.strategies.core.namespaces import NamespaceStrategy
from decube.parts.orchestrator.registry.strategies.core.nodes import NodeStrategy
from decube.parts.orchestrator.registry.strategies.core.pods import PodStrategy
from decube.parts.orchestrator.registry.strategies.core.priority_classes import (
    PriorityClassStrategy,
)
from decube.parts.orchestrator.registry.strategies.core.quotas import ResourceQuotaStrategy
from decube.parts.orchestrator.registry.strategies.core.replication_controllers import (
    PodTemplateStrategy,
    ReplicationControllerStrategy,
)
from decube.parts.orchestrator.registry.strategies.core.services import ServiceStrategy
from decube.parts.orchestrator.registry.strategies.core.storage import PersistentVolumeStrategy
from decube.parts.orchestrator.registry.strategies.ingresses import (
    IngressClassStrategy,
    IngressStrategy,
)
from decube.parts.orchestrator.registry.strategies.network_policies import NetworkPolicyStrategy
from decube.parts.orchestrator.registry.strategies.node import RuntimeClassStrategy
from decube.parts.orchestrator.registry.strategies.roles import RoleBindingStrategy, RoleStrategy
from decube.parts.orchestrator.registry.strategies.small_kinds import LeaseStrategy
from decube.parts.orchestrator.registry.strategies.storage_classes import (
    CSIDriverStrategy,
    StorageClassStrategy,
)
from decube.parts.orchestrator.registry.strategies.trust_bundles import ClusterTrustBundleStrategy
from decube.parts.orchestrator.registry.strategies.workloads.autoscalers import (
    HorizontalPodAutoscalerStrategy,
)
from decube.parts.orchestrator.registry.strategies.workloads.cron_jobs import CronJobStrategy
from decube.parts.orchestrator.registry.strategies.workloads.daemon_sets import (
    ControllerRevisionStrategy,
    DaemonSetStrategy,
)
from decube.parts.orchestrator.registry.strategies.workloads.deployments import (
    DeploymentStrategy,
    ReplicaSetStrategy,
)
from decube.parts.orchestrator.registry.strategies.workloads.disruption_budgets import (
    PodDisruptionBudgetStrategy,
)
from decube.parts.orchestrator.registry.strategies.workloads.jobs import JobStrategy
from decube.parts.orchestrator.registry.strategies.workloads.stateful_sets import (
    StatefulSetStrategy,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.model.kinds import ResourceKind


class _FlowControlStrategy(Strategy):
    """The strategy of FlowSchemas and PriorityLevelConfigurations, which are only stored."""

    status_updates_metadata = True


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
    },
    "coordination.k8s.io": {"leases": LeaseStrategy()},
    "discovery.k8s.io": {"endpointslices": EndpointSliceStrategy()},
    "events.k8s.io": {"events": EventsV1Strategy()},
    "flowcontrol.apiserver.k8s.io": {
        "flowschemas": _FlowControlStrategy(),
        "prioritylevelconfigurations": _FlowControlStrategy(),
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
    "scheduling.k8s.io": {"priorityclasses": PriorityClassStrategy()},
    "storage.k8s.io": {
        "csidrivers": CSIDriverStrategy(),
        "csistoragecapacities": StatuslessStrategy(),
        "storageclasses": StorageClassStrategy(),
        "volumeattributesclasses": StatuslessStrategy(),
    },
}


def strategy_of(kind: ResourceKind) -> Strategy:
    """Return the strategy of a built-in or custom kind."""
    if kind.custom is not None:
        return 
    return _BY_GROUP.get(kind.group, {}).get(kind.resource, _DEFAULT)
