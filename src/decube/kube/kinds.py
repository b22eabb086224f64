"""The kinds of the Kubernetes API: the built-in ones from `resources.json`, each as a constant."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.client.kubernetes.resource import TypedResource
from decube.kube import schema

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube import api
    from decube.kube.custom_types import CustomResourceVersion
    from decube.kube.metadata import ObjectKey

_KEY_PREFIX: Final = "/decube/kubernetes/"
# Pods share their keys with the flat API, and `events.k8s.io` shares those of the core group.
_SHARED_KEY_PREFIXES: Final = {
    ("", "pods"): "/decube/pods/",
    ("events.k8s.io", "events"): f"{_KEY_PREFIX}core/events/",
}


@dataclass(frozen=True, slots=True)
class Subresource:
    """A subresource such as `status` or `scale`, with the kind of its request bodies."""

    name: str
    kind: str
    api_version: str
    verbs: tuple[str, ...]


@dataclass(frozen=True, slots=True, eq=False)
class ResourceKind[ObjectT_co = Any](TypedResource[ObjectT_co]):
    """A kind in one API version, like an `APIResource` with its `GroupVersionKind`.

    `resource` is the plural name in URLs, and `custom` the CRD version of a custom resource. The
    type parameter is the type of the objects, such as `Pod`; a bare `ResourceKind` is any kind.
    """

    group: str
    version: str
    resource: str
    kind: str
    is_namespaced: bool
    verbs: tuple[str, ...]
    short_names: tuple[str, ...] = ()
    categories: tuple[str, ...] = ()
    subresources: Mapping[str, Subresource] = field(default_factory=dict)
    key_prefix: str = ""
    """The common prefix of the objects' keys in the store."""
    singular: str = ""
    list_kind: str = ""
    custom: CustomResourceVersion | None = None
    api_version: str = field(init=False, default="")
    """The `apiVersion` of the objects."""
    group_resource: str = field(init=False, default="")
    """The resource with its group, like `GroupResource.String`: `deployments.apps`."""

    def __post_init__(self) -> None:
        """Derive the fields that follow from group, version and resource."""
        api_version = f"{self.group}/{self.version}" if self.group else self.version
        object.__setattr__(self, "api_version", api_version)
        group_resource = f"{self.resource}.{self.group}" if self.group else self.resource
        object.__setattr__(self, "group_resource", group_resource)
        object.__setattr__(self, "singular", self.singular or self.kind.lower())
        object.__setattr__(self, "list_kind", self.list_kind or f"{self.kind}List")
        default_prefix = f"{_KEY_PREFIX}{self.group or 'core'}/{self.resource}/"
        object.__setattr__(
            self,
            "key_prefix",
            self.key_prefix
            or _SHARED_KEY_PREFIXES.get((self.group, self.resource), default_prefix),
        )

    @property
    def has_conversion_webhook(self) -> bool:
        """Whether the kind's CRD has a conversion webhook, which can change any label or field."""
        return self.custom is not None and self.custom.conversion is not None

    def key(self, namespace: str, name: str) -> bytes:
        """Return the storage key of an object."""
        scope = f"{namespace}/" if self.is_namespaced else ""
        return f"{self.key_prefix}{scope}{name}".encode()

    def parse_key(self, key: bytes) -> ObjectKey:
        """Return the namespace and name in a storage key."""
        path = key[len(self.key_prefix) :].decode(errors="replace")
        if not self.is_namespaced:
            return "", path
        namespace, _, name = path.partition("/")
        return namespace, name


@cache
def built_in_kinds() -> tuple[ResourceKind, ...]:
    """Return all built-in kinds, the preferred version of each group first."""
    content = msgspec.json.decode(schema.DIRECTORY.joinpath("resources.json").read_bytes())
    return tuple(
        _parse_resource_kind(group["group"], version, entry)
        for group in content["groups"]
        for version, entries in group["versions"].items()
        for entry in entries
    )


def _parse_resource_kind(group: str, version: str, entry: dict[str, Any]) -> ResourceKind:
    api_version = f"{group}/{version}" if group else version
    return ResourceKind(
        group=group,
        version=version,
        resource=entry["resource"],
        kind=entry["kind"],
        is_namespaced=entry["namespaced"],
        verbs=tuple(entry["verbs"]),
        short_names=tuple(entry.get("shortNames", ())),
        categories=tuple(entry.get("categories", ())),
        subresources={
            name: Subresource(
                name,
                subresource["kind"],
                f"{subresource['group']}/{subresource['version']}"
                if subresource.get("group")
                else api_version,
                tuple(subresource["verbs"]),
            )
            for name, subresource in entry.get("subresources", {}).items()
        },
    )


@cache
def built_in_kind(api_version: str, kind: str) -> ResourceKind:
    """Return a built-in kind by its `apiVersion` and `kind`. Raises `KeyError`."""
    for candidate in built_in_kinds():
        if (candidate.api_version, candidate.kind) == (api_version, kind):
            return candidate
    raise KeyError(f"{api_version} {kind}")


ADMISSION_GROUP: Final = "admissionregistration.k8s.io"
WEBHOOK_REVIEW_VERSIONS: Final = ("v1", "v1beta1")
"""The supported versions of AdmissionReview and ConversionReview."""
REVIEW_GROUPS: Final = ("authentication.k8s.io", "authorization.k8s.io")
"""The groups of TokenReviews and access reviews, which are never stored."""

API_SERVICES: Final[ResourceKind[api.APIService]] = built_in_kind(
    "apiregistration.k8s.io/v1", "APIService"
)
CERTIFICATE_SIGNING_REQUESTS: Final[ResourceKind[api.CertificateSigningRequest]] = built_in_kind(
    "certificates.k8s.io/v1", "CertificateSigningRequest"
)
CLUSTER_ROLES: Final[ResourceKind[api.ClusterRole]] = built_in_kind(
    "rbac.authorization.k8s.io/v1", "ClusterRole"
)
CLUSTER_ROLE_BINDINGS: Final[ResourceKind[api.ClusterRoleBinding]] = built_in_kind(
    "rbac.authorization.k8s.io/v1", "ClusterRoleBinding"
)
CLUSTER_TRUST_BUNDLES: Final[ResourceKind[api.ClusterTrustBundle]] = built_in_kind(
    "certificates.k8s.io/v1", "ClusterTrustBundle"
)
CONFIG_MAPS: Final[ResourceKind[api.ConfigMap]] = built_in_kind("v1", "ConfigMap")
CONTROLLER_REVISIONS: Final[ResourceKind[api.ControllerRevision]] = built_in_kind(
    "apps/v1", "ControllerRevision"
)
CRON_JOBS: Final[ResourceKind[api.CronJob]] = built_in_kind("batch/v1", "CronJob")
CSI_DRIVERS: Final[ResourceKind[api.CSIDriver]] = built_in_kind("storage.k8s.io/v1", "CSIDriver")
CSI_NODES: Final[ResourceKind[api.CSINode]] = built_in_kind("storage.k8s.io/v1", "CSINode")
CSI_STORAGE_CAPACITIES: Final[ResourceKind[api.CSIStorageCapacity]] = built_in_kind(
    "storage.k8s.io/v1", "CSIStorageCapacity"
)
CUSTOM_RESOURCE_DEFINITIONS: Final[ResourceKind[api.CustomResourceDefinition]] = built_in_kind(
    "apiextensions.k8s.io/v1", "CustomResourceDefinition"
)
DAEMON_SETS: Final[ResourceKind[api.DaemonSet]] = built_in_kind("apps/v1", "DaemonSet")
DEPLOYMENTS: Final[ResourceKind[api.Deployment]] = built_in_kind("apps/v1", "Deployment")
DEVICE_CLASSES: Final[ResourceKind] = built_in_kind("resource.k8s.io/v1", "DeviceClass")
DEVICE_TAINT_RULES: Final[ResourceKind] = built_in_kind("resource.k8s.io/v1", "DeviceTaintRule")
ENDPOINTS: Final[ResourceKind[api.Endpoints]] = built_in_kind("v1", "Endpoints")
ENDPOINT_SLICES: Final[ResourceKind[api.EndpointSlice]] = built_in_kind(
    "discovery.k8s.io/v1", "EndpointSlice"
)
EVENTS: Final[ResourceKind[api.Event]] = built_in_kind("v1", "Event")
FLOW_SCHEMAS: Final[ResourceKind[api.FlowSchema]] = built_in_kind(
    "flowcontrol.apiserver.k8s.io/v1", "FlowSchema"
)
HORIZONTAL_POD_AUTOSCALERS: Final[ResourceKind[api.HorizontalPodAutoscaler]] = built_in_kind(
    "autoscaling/v2", "HorizontalPodAutoscaler"
)
INGRESSES: Final[ResourceKind[api.Ingress]] = built_in_kind("networking.k8s.io/v1", "Ingress")
INGRESS_CLASSES: Final[ResourceKind[api.IngressClass]] = built_in_kind(
    "networking.k8s.io/v1", "IngressClass"
)
IP_ADDRESSES: Final[ResourceKind[api.IPAddress]] = built_in_kind(
    "networking.k8s.io/v1", "IPAddress"
)
JOBS: Final[ResourceKind[api.Job]] = built_in_kind("batch/v1", "Job")
LEASES: Final[ResourceKind[api.Lease]] = built_in_kind("coordination.k8s.io/v1", "Lease")
LIMIT_RANGES: Final[ResourceKind[api.LimitRange]] = built_in_kind("v1", "LimitRange")
MUTATING_ADMISSION_POLICIES: Final[ResourceKind[api.MutatingAdmissionPolicy]] = built_in_kind(
    "admissionregistration.k8s.io/v1", "MutatingAdmissionPolicy"
)
MUTATING_ADMISSION_POLICY_BINDINGS: Final[ResourceKind[api.MutatingAdmissionPolicyBinding]] = (
    built_in_kind("admissionregistration.k8s.io/v1", "MutatingAdmissionPolicyBinding")
)
MUTATING_WEBHOOK_CONFIGURATIONS: Final[ResourceKind[api.MutatingWebhookConfiguration]] = (
    built_in_kind("admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration")
)
NAMESPACES: Final[ResourceKind[api.Namespace]] = built_in_kind("v1", "Namespace")
NETWORK_POLICIES: Final[ResourceKind[api.NetworkPolicy]] = built_in_kind(
    "networking.k8s.io/v1", "NetworkPolicy"
)
NODES: Final[ResourceKind[api.Node]] = built_in_kind("v1", "Node")
PERSISTENT_VOLUMES: Final[ResourceKind[api.PersistentVolume]] = built_in_kind(
    "v1", "PersistentVolume"
)
PERSISTENT_VOLUME_CLAIMS: Final[ResourceKind[api.PersistentVolumeClaim]] = built_in_kind(
    "v1", "PersistentVolumeClaim"
)
PODS: Final[ResourceKind[api.Pod]] = built_in_kind("v1", "Pod")
POD_CERTIFICATE_REQUESTS: Final[ResourceKind[api.PodCertificateRequest]] = built_in_kind(
    "certificates.k8s.io/v1", "PodCertificateRequest"
)
POD_DISRUPTION_BUDGETS: Final[ResourceKind[api.PodDisruptionBudget]] = built_in_kind(
    "policy/v1", "PodDisruptionBudget"
)
PRIORITY_CLASSES: Final[ResourceKind[api.PriorityClass]] = built_in_kind(
    "scheduling.k8s.io/v1", "PriorityClass"
)
PRIORITY_LEVEL_CONFIGURATIONS: Final[ResourceKind[api.PriorityLevelConfiguration]] = built_in_kind(
    "flowcontrol.apiserver.k8s.io/v1", "PriorityLevelConfiguration"
)
REPLICATION_CONTROLLERS: Final[ResourceKind[api.ReplicationController]] = built_in_kind(
    "v1", "ReplicationController"
)
REPLICA_SETS: Final[ResourceKind[api.ReplicaSet]] = built_in_kind("apps/v1", "ReplicaSet")
RESOURCE_CLAIMS: Final[ResourceKind] = built_in_kind("resource.k8s.io/v1", "ResourceClaim")
RESOURCE_CLAIM_TEMPLATES: Final[ResourceKind] = built_in_kind(
    "resource.k8s.io/v1", "ResourceClaimTemplate"
)
RESOURCE_SLICES: Final[ResourceKind] = built_in_kind("resource.k8s.io/v1", "ResourceSlice")
RESOURCE_QUOTAS: Final[ResourceKind[api.ResourceQuota]] = built_in_kind("v1", "ResourceQuota")
ROLES: Final[ResourceKind[api.Role]] = built_in_kind("rbac.authorization.k8s.io/v1", "Role")
ROLE_BINDINGS: Final[ResourceKind[api.RoleBinding]] = built_in_kind(
    "rbac.authorization.k8s.io/v1", "RoleBinding"
)
RUNTIME_CLASSES: Final[ResourceKind[api.RuntimeClass]] = built_in_kind(
    "node.k8s.io/v1", "RuntimeClass"
)
SECRETS: Final[ResourceKind[api.Secret]] = built_in_kind("v1", "Secret")
SERVICES: Final[ResourceKind[api.Service]] = built_in_kind("v1", "Service")
SERVICE_ACCOUNTS: Final[ResourceKind[api.ServiceAccount]] = built_in_kind("v1", "ServiceAccount")
SERVICE_CIDRS: Final[ResourceKind[api.ServiceCIDR]] = built_in_kind(
    "networking.k8s.io/v1", "ServiceCIDR"
)
STATEFUL_SETS: Final[ResourceKind[api.StatefulSet]] = built_in_kind("apps/v1", "StatefulSet")
STORAGE_CLASSES: Final[ResourceKind[api.StorageClass]] = built_in_kind(
    "storage.k8s.io/v1", "StorageClass"
)
STORAGE_VERSION_MIGRATIONS: Final[ResourceKind[api.StorageVersionMigration]] = built_in_kind(
    "storagemigration.k8s.io/v1", "StorageVersionMigration"
)
VALIDATING_ADMISSION_POLICIES: Final[ResourceKind[api.ValidatingAdmissionPolicy]] = built_in_kind(
    "admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy"
)
VALIDATING_ADMISSION_POLICY_BINDINGS: Final[ResourceKind[api.ValidatingAdmissionPolicyBinding]] = (
    built_in_kind("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicyBinding")
)
VALIDATING_WEBHOOK_CONFIGURATIONS: Final[ResourceKind[api.ValidatingWebhookConfiguration]] = (
    built_in_kind("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration")
)
VOLUME_ATTACHMENTS: Final[ResourceKind[api.VolumeAttachment]] = built_in_kind(
    "storage.k8s.io/v1", "VolumeAttachment"
)
