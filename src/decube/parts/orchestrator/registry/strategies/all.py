"""Finds the rules of a kind."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.strategies.addresses import IPAddresses, ServiceCIDRs
from decube.parts.orchestrator.registry.strategies.admission.mutating_policies import (
    MutatingBindings,
    MutatingPolicies,
)
from decube.parts.orchestrator.registry.strategies.admission.policies import (
    Bindings,
    ValidatingPolicies,
)
from decube.parts.orchestrator.registry.strategies.admission.webhooks import WebhookConfigurations
from decube.parts.orchestrator.registry.strategies.api_services import ApiServices
from decube.parts.orchestrator.registry.strategies.base import DESCRIBED, PLAIN, Data, Strategy
from decube.parts.orchestrator.registry.strategies.certificates import CertificateSigningRequests
from decube.parts.orchestrator.registry.strategies.core.endpoint_slices import EndpointSlices
from decube.parts.orchestrator.registry.strategies.core.table import CORE_RULES
from decube.parts.orchestrator.registry.strategies.custom_resource_definitions import (
    CustomResourceDefinitionStrategy,
)
from decube.parts.orchestrator.registry.strategies.custom_resources import CustomResourceStrategy
from decube.parts.orchestrator.registry.strategies.ingresses import IngressClasses, Ingresses
from decube.parts.orchestrator.registry.strategies.network_policies import NetworkPolicies
from decube.parts.orchestrator.registry.strategies.roles import RoleBindings, Roles
from decube.parts.orchestrator.registry.strategies.small_kinds import Leases, RuntimeClasses
from decube.parts.orchestrator.registry.strategies.storage_classes import CsiDrivers, StorageClasses
from decube.parts.orchestrator.registry.strategies.trust_bundles import ClusterTrustBundles
from decube.parts.orchestrator.registry.strategies.workloads.all import WORKLOADS

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.model.kinds import ResourceKind

_ROLES: Final = "rbac.authorization.k8s.io"
_WITHOUT_STATUS: Final = (
    "csistoragecapacities.storage.k8s.io",
    "volumeattributesclasses.storage.k8s.io",
)
_RULES: Final[Mapping[str, Strategy]] = {
    **CORE_RULES,
    "customresourcedefinitions.apiextensions.k8s.io": CustomResourceDefinitionStrategy(),
    **WORKLOADS,
    "mutatingadmissionpolicies.admissionregistration.k8s.io": MutatingPolicies(),
    "mutatingadmissionpolicybindings.admissionregistration.k8s.io": MutatingBindings(),
    "mutatingwebhookconfigurations.admissionregistration.k8s.io": WebhookConfigurations(
        is_mutating=True
    ),
    "validatingadmissionpolicies.admissionregistration.k8s.io": ValidatingPolicies(),
    "validatingadmissionpolicybindings.admissionregistration.k8s.io": Bindings(),
    "validatingwebhookconfigurations.admissionregistration.k8s.io": WebhookConfigurations(
        is_mutating=False
    ),
    "apiservices.apiregistration.k8s.io": ApiServices(),
    "certificatesigningrequests.certificates.k8s.io": CertificateSigningRequests(),
    "clustertrustbundles.certificates.k8s.io": ClusterTrustBundles(),
    "flowschemas.flowcontrol.apiserver.k8s.io": DESCRIBED,
    "ingressclasses.networking.k8s.io": IngressClasses(),
    "ingresses.networking.k8s.io": Ingresses(),
    "networkpolicies.networking.k8s.io": NetworkPolicies(),
    "prioritylevelconfigurations.flowcontrol.apiserver.k8s.io": DESCRIBED,
    **dict.fromkeys(_WITHOUT_STATUS, Data()),
    **dict.fromkeys((f"roles.{_ROLES}", f"clusterroles.{_ROLES}"), Roles()),
    **dict.fromkeys((f"rolebindings.{_ROLES}", f"clusterrolebindings.{_ROLES}"), RoleBindings()),
    "leases.coordination.k8s.io": Leases(),
    "runtimeclasses.node.k8s.io": RuntimeClasses(),
    "ipaddresses.networking.k8s.io": IPAddresses(),
    "servicecidrs.networking.k8s.io": ServiceCIDRs(),
    "csidrivers.storage.k8s.io": CsiDrivers(),
    "storageclasses.storage.k8s.io": StorageClasses(),
    "endpointslices.discovery.k8s.io": EndpointSlices(),
}


def strategy_of(kind: ResourceKind) -> Strategy:
    """Return the rules of a kind."""
    if kind.custom is not None:
        return CustomResourceStrategy(kind.custom)
    return _RULES.get(kind.group_resource, PLAIN)
