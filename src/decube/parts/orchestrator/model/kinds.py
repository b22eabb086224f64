"""The kinds of objects that the API serves: those of `resources.json`, and those of users."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cache
from importlib.resources import files
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.client.kubernetes.resource import ObjectT_co, TypedResource
from decube.parts.orchestrator.model import schema

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from decube.parts.orchestrator.model import api
    from decube.parts.orchestrator.model.metadata import ObjectKey
    from decube.parts.orchestrator.registry.custom.compiled_schema import CustomType

_ROOT: Final = "/decube/kubernetes/"
# Pods are shared with the flat API. The newest version of a kind says how it is stored.
_OTHER_ROOTS: Final = {
    ("", "pods"): "/decube/pods/",
    ("events.k8s.io", "events"): f"{_ROOT}core/events/",
}


@dataclass(frozen=True, slots=True)
class Subresource:
    """A part of an object with its own URL, and the kind of its bodies."""

    name: str
    kind: str
    api_version: str
    verbs: tuple[str, ...]


@dataclass(frozen=True, slots=True, eq=False)
class ResourceKind(TypedResource[ObjectT_co]):
    """One kind in one version of its group. `resource` is its name in URLs, in the plural.

    A kind that users defined has a `custom` type, all others have theirs in the schema.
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
    root: str = ""
    singular: str = ""
    list_kind: str = ""
    custom: CustomType | None = None
    api_version: str = field(init=False, default="")
    """The `apiVersion` of the objects."""
    title: str = field(init=False, default="")
    """The resource with its group, as in messages: `deployments.apps`."""

    def __post_init__(self) -> None:
        """Derive where the objects are stored, and the usual names."""
        api_version = f"{self.group}/{self.version}" if self.group else self.version
        object.__setattr__(self, "api_version", api_version)
        title = f"{self.resource}.{self.group}" if self.group else self.resource
        object.__setattr__(self, "title", title)
        object.__setattr__(self, "singular", self.singular or self.kind.lower())
        object.__setattr__(self, "list_kind", self.list_kind or f"{self.kind}List")
        usual = f"{_ROOT}{self.group or 'core'}/{self.resource}/"
        object.__setattr__(
            self, "root", self.root or _OTHER_ROOTS.get((self.group, self.resource), usual)
        )

    def key(self, namespace: str, name: str) -> bytes:
        """Return the key of an object in the store."""
        scope = f"{namespace}/" if self.is_namespaced else ""
        return f"{self.root}{scope}{name}".encode()

    def identity(self, key: bytes) -> ObjectKey:
        """Return the namespace and name in a key."""
        path = key[len(self.root) :].decode(errors="replace")
        if not self.is_namespaced:
            return "", path
        namespace, _, name = path.partition("/")
        return namespace, name


class Catalogue:
    """The kinds that are served now: the built-in ones, and those that users defined.

    `defined` returns the latter. It returns the same sequence until one of them changes.
    """

    def __init__(self, others: Sequence[ResourceKind] = ()) -> None:
        """`others` are built-in kinds without stored objects."""
        self._others = others
        self.defined: Callable[[], Sequence[ResourceKind]] = tuple
        self._known: Sequence[ResourceKind] | None = None
        self._kinds: dict[tuple[str, str, str], ResourceKind] = {}
        self._by_root: dict[str, ResourceKind] = {}
        self._by_name: dict[tuple[str, str], ResourceKind] = {}

    def __iter__(self) -> Iterator[ResourceKind]:
        self._refresh()
        return iter(self._kinds.values())

    def find(self, group: str, version: str, resource: str) -> ResourceKind | None:
        """Return a kind by its names in a URL."""
        self._refresh()
        return self._kinds.get((group, version, resource))

    def at(self, root: str) -> ResourceKind | None:
        """Return the kind whose objects have keys with this start, in its first version."""
        self._refresh()
        return self._by_root.get(root)

    def named(self, group: str, kind: str) -> ResourceKind | None:
        """Return a kind by its names in objects, in its first version."""
        self._refresh()
        return self._by_name.get((group, kind))

    def versions(self) -> dict[str, list[str]]:
        """Return the groups with their versions, the preferred one first."""
        found: dict[str, list[str]] = {}
        for kind in self:
            versions = found.setdefault(kind.group, [])
            if kind.version not in versions:
                versions.append(kind.version)
        return found

    def _refresh(self) -> None:
        defined = self.defined()
        if defined is self._known:
            return
        kinds = (*built_in_kinds(), *self._others, *defined)
        self._known = defined
        self._kinds = {(kind.group, kind.version, kind.resource): kind for kind in kinds}
        first = tuple(reversed(kinds))
        self._by_root = {kind.root: kind for kind in first}
        self._by_name = {(kind.group, kind.kind): kind for kind in first}


@cache
def built_in_kinds() -> tuple[ResourceKind, ...]:
    """Return the kinds of the published API."""
    content = msgspec.json.decode(files(schema).joinpath("resources.json").read_bytes())
    return tuple(
        _kind(group["group"], version, line)
        for group in content["groups"]
        for version, lines in group["versions"].items()
        for line in lines
    )


def _kind(group: str, version: str, line: dict[str, Any]) -> ResourceKind:
    own = f"{group}/{version}" if group else version
    return ResourceKind(
        group=group,
        version=version,
        resource=line["resource"],
        kind=line["kind"],
        is_namespaced=line["namespaced"],
        verbs=tuple(line["verbs"]),
        short_names=tuple(line.get("shortNames", ())),
        categories=tuple(line.get("categories", ())),
        subresources={
            name: Subresource(
                name,
                found["kind"],
                f"{found['group']}/{found['version']}" if found.get("group") else own,
                tuple(found["verbs"]),
            )
            for name, found in line.get("subresources", {}).items()
        },
    )


@cache
def kind_of(api_version: str, kind: str) -> ResourceKind:
    """Return a built-in kind by the names in its objects. Raises `KeyError`."""
    for found in built_in_kinds():
        if (found.api_version, found.kind) == (api_version, kind):
            return found
    raise KeyError(f"{api_version} {kind}")


API_SERVICES: Final[ResourceKind[api.APIService]] = kind_of(
    "apiregistration.k8s.io/v1", "APIService"
)
CERTIFICATE_SIGNING_REQUESTS: Final[ResourceKind[api.CertificateSigningRequest]] = kind_of(
    "certificates.k8s.io/v1", "CertificateSigningRequest"
)
CLUSTER_ROLES: Final[ResourceKind[api.ClusterRole]] = kind_of(
    "rbac.authorization.k8s.io/v1", "ClusterRole"
)
CLUSTER_ROLE_BINDINGS: Final[ResourceKind[api.ClusterRoleBinding]] = kind_of(
    "rbac.authorization.k8s.io/v1", "ClusterRoleBinding"
)
CONFIG_MAPS: Final[ResourceKind[api.ConfigMap]] = kind_of("v1", "ConfigMap")
CONTROLLER_REVISIONS: Final[ResourceKind[api.ControllerRevision]] = kind_of(
    "apps/v1", "ControllerRevision"
)
CRON_JOBS: Final[ResourceKind[api.CronJob]] = kind_of("batch/v1", "CronJob")
CSI_DRIVERS: Final[ResourceKind[api.CSIDriver]] = kind_of("storage.k8s.io/v1", "CSIDriver")
CSI_NODES: Final[ResourceKind[api.CSINode]] = kind_of("storage.k8s.io/v1", "CSINode")
CSI_STORAGE_CAPACITIES: Final[ResourceKind[api.CSIStorageCapacity]] = kind_of(
    "storage.k8s.io/v1", "CSIStorageCapacity"
)
CUSTOM_RESOURCE_DEFINITIONS: Final[ResourceKind[api.CustomResourceDefinition]] = kind_of(
    "apiextensions.k8s.io/v1", "CustomResourceDefinition"
)
DAEMON_SETS: Final[ResourceKind[api.DaemonSet]] = kind_of("apps/v1", "DaemonSet")
DEPLOYMENTS: Final[ResourceKind[api.Deployment]] = kind_of("apps/v1", "Deployment")
ENDPOINTS: Final[ResourceKind[api.Endpoints]] = kind_of("v1", "Endpoints")
ENDPOINT_SLICES: Final[ResourceKind[api.EndpointSlice]] = kind_of(
    "discovery.k8s.io/v1", "EndpointSlice"
)
EVENTS: Final[ResourceKind[api.Event]] = kind_of("v1", "Event")
HORIZONTAL_POD_AUTOSCALERS: Final[ResourceKind[api.HorizontalPodAutoscaler]] = kind_of(
    "autoscaling/v2", "HorizontalPodAutoscaler"
)
INGRESSES: Final[ResourceKind[api.Ingress]] = kind_of("networking.k8s.io/v1", "Ingress")
INGRESS_CLASSES: Final[ResourceKind[api.IngressClass]] = kind_of(
    "networking.k8s.io/v1", "IngressClass"
)
IP_ADDRESSES: Final[ResourceKind[api.IPAddress]] = kind_of("networking.k8s.io/v1", "IPAddress")
JOBS: Final[ResourceKind[api.Job]] = kind_of("batch/v1", "Job")
LEASES: Final[ResourceKind[api.Lease]] = kind_of("coordination.k8s.io/v1", "Lease")
LIMIT_RANGES: Final[ResourceKind[api.LimitRange]] = kind_of("v1", "LimitRange")
MUTATING_ADMISSION_POLICIES: Final[ResourceKind[api.MutatingAdmissionPolicy]] = kind_of(
    "admissionregistration.k8s.io/v1", "MutatingAdmissionPolicy"
)
MUTATING_ADMISSION_POLICY_BINDINGS: Final[ResourceKind[api.MutatingAdmissionPolicyBinding]] = (
    kind_of("admissionregistration.k8s.io/v1", "MutatingAdmissionPolicyBinding")
)
MUTATING_WEBHOOK_CONFIGURATIONS: Final[ResourceKind[api.MutatingWebhookConfiguration]] = kind_of(
    "admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration"
)
NAMESPACES: Final[ResourceKind[api.Namespace]] = kind_of("v1", "Namespace")
NETWORK_POLICIES: Final[ResourceKind[api.NetworkPolicy]] = kind_of(
    "networking.k8s.io/v1", "NetworkPolicy"
)
NODES: Final[ResourceKind[api.Node]] = kind_of("v1", "Node")
PERSISTENT_VOLUMES: Final[ResourceKind[api.PersistentVolume]] = kind_of("v1", "PersistentVolume")
PERSISTENT_VOLUME_CLAIMS: Final[ResourceKind[api.PersistentVolumeClaim]] = kind_of(
    "v1", "PersistentVolumeClaim"
)
PODS: Final[ResourceKind[api.Pod]] = kind_of("v1", "Pod")
POD_DISRUPTION_BUDGETS: Final[ResourceKind[api.PodDisruptionBudget]] = kind_of(
    "policy/v1", "PodDisruptionBudget"
)
PRIORITY_CLASSES: Final[ResourceKind[api.PriorityClass]] = kind_of(
    "scheduling.k8s.io/v1", "PriorityClass"
)
REPLICATION_CONTROLLERS: Final[ResourceKind[api.ReplicationController]] = kind_of(
    "v1", "ReplicationController"
)
REPLICA_SETS: Final[ResourceKind[api.ReplicaSet]] = kind_of("apps/v1", "ReplicaSet")
RESOURCE_QUOTAS: Final[ResourceKind[api.ResourceQuota]] = kind_of("v1", "ResourceQuota")
ROLES: Final[ResourceKind[api.Role]] = kind_of("rbac.authorization.k8s.io/v1", "Role")
ROLE_BINDINGS: Final[ResourceKind[api.RoleBinding]] = kind_of(
    "rbac.authorization.k8s.io/v1", "RoleBinding"
)
RUNTIME_CLASSES: Final[ResourceKind[api.RuntimeClass]] = kind_of("node.k8s.io/v1", "RuntimeClass")
SECRETS: Final[ResourceKind[api.Secret]] = kind_of("v1", "Secret")
SERVICES: Final[ResourceKind[api.Service]] = kind_of("v1", "Service")
SERVICE_ACCOUNTS: Final[ResourceKind[api.ServiceAccount]] = kind_of("v1", "ServiceAccount")
SERVICE_CIDRS: Final[ResourceKind[api.ServiceCIDR]] = kind_of("networking.k8s.io/v1", "ServiceCIDR")
STATEFUL_SETS: Final[ResourceKind[api.StatefulSet]] = kind_of("apps/v1", "StatefulSet")
STORAGE_CLASSES: Final[ResourceKind[api.StorageClass]] = kind_of(
    "storage.k8s.io/v1", "StorageClass"
)
VALIDATING_ADMISSION_POLICIES: Final[ResourceKind[api.ValidatingAdmissionPolicy]] = kind_of(
    "admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy"
)
VALIDATING_ADMISSION_POLICY_BINDINGS: Final[ResourceKind[api.ValidatingAdmissionPolicyBinding]] = (
    kind_of("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicyBinding")
)
VALIDATING_WEBHOOK_CONFIGURATIONS: Final[ResourceKind[api.ValidatingWebhookConfiguration]] = (
    kind_of("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration")
)
VOLUME_ATTACHMENTS: Final[ResourceKind[api.VolumeAttachment]] = kind_of(
    "storage.k8s.io/v1", "VolumeAttachment"
)
VOLUME_ATTRIBUTES_CLASSES: Final[ResourceKind[api.VolumeAttributesClass]] = kind_of(
    "storage.k8s.io/v1", "VolumeAttributesClass"
)
