"""An add-on as the commands apply it. `gateway` includes `ingress`, whose Traefik serves it."""

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.cli.kubernetes.manifests import Manifest, resolve_manifests
from decube.kit.version import product_version
from decube.model.addons.names import VERSION_ANNOTATION, AddonName
lazy from decube.kube.addons.manifests import addon_of, container_of, read_addon

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ResourceMapper
    from decube.client.kubernetes.resource import Object

DESCRIPTIONS: Final[dict[AddonName, str]] = {
    "ingress": "Traefik serves Ingresses on ports 80 and 443 of every node",
    "gateway": "the Gateway API, served by the Traefik of ingress",
    "cert-manager": "cert-manager issues and renews Certificates",
    "charts": "the servers install HelmCharts with Helm",
    "postgres": "CloudNativePG runs replicated databases; the first one enables it",
}
_GATEWAY_ARGUMENTS: Final = (
    "--providers.kubernetesgateway=true",
    "--providers.kubernetesgateway.statusaddress.service.namespace=kube-system",
    "--providers.kubernetesgateway.statusaddress.service.name=traefik",
)


class Addon(NamedTuple):
    """The objects of an add-on, in the order in which they are applied."""

    name: AddonName
    manifests: list[Manifest]

    @classmethod
    def load(cls, name: AddonName, kinds: ResourceMapper) -> Addon:
        """Read an add-on from the package. Raises `Invalid` if the server lacks a kind."""
        objects = read_addon(name) + (read_addon("ingress") if name == "gateway" else [])
        sourced = [(f"add-on {name}", obj) for obj in objects]
        addon = cls(name, resolve_manifests(kinds, sourced, "", "kube-system"))
        if name == "gateway":
            addon.serve_gateways()
        for binding in addon.of_kind("ClusterRoleBinding"):
            annotations = binding.obj["metadata"].setdefault("annotations", {})
            annotations[VERSION_ANNOTATION] = product_version()
        return addon

    @property
    def workloads(self) -> list[Manifest]:
        """The DaemonSets and Deployments. The main one, whose name is the shortest, is first."""
        found = self.of_kind("DaemonSet") + self.of_kind("Deployment")
        return sorted(found, key=lambda workload: len(workload.name))

    @property
    def own_manifests(self) -> list[Manifest]:
        """The manifests without those of an included add-on."""
        return [item for item in self.manifests if addon_of(item.obj) == self.name]

    @property
    def marker(self) -> Manifest:
        """The object whose presence means that the add-on is enabled."""
        if self.name == "ingress":
            return self.workloads[0]
        return self.of_kind("ClusterRoleBinding")[0]

    def of_kind(self, kind: str) -> list[Manifest]:
        """Return the manifests of a kind, such as `Service`."""
        return [manifest for manifest in self.manifests if manifest.kind.name == kind]

    def owns(self, obj: Object) -> bool:
        """Return whether an object in the cluster belongs to this add-on."""
        return addon_of(obj) in {addon_of(manifest.obj) for manifest in self.manifests}

    def serve_gateways(self) -> None:
        """Enable Traefik's provider for the Gateway API."""
        container_of(self.workloads[0].obj)["args"] += _GATEWAY_ARGUMENTS
