"""The add-ons that come with DeCube.

An add-on is a list of manifests with pinned images: a file in this package, a generated one in
`upstream/` (`tools/addons/upstream.py`), or both. A label marks its objects, and the commands
change no object without it. `gateway` includes `ingress`, whose Traefik serves it.
"""

import json
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from decube.cli.orchestrator.manifests import Manifest, read_objects, resolve_manifests
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ResourceMapper
    from decube.client.kubernetes.resource import Object

AddonName = Literal["ingress", "gateway", "cert-manager", "charts"]
DESCRIPTIONS: Final[dict[AddonName, str]] = {
    "ingress": "Traefik serves Ingresses on ports 80 and 443 of every node",
    "gateway": "the Gateway API, served by the Traefik of ingress",
    "cert-manager": "cert-manager issues and renews Certificates",
    "charts": "the servers install HelmCharts with Helm",
}
ADDON_LABEL: Final = "decube.io/addon"
_IMAGE_ANNOTATION: Final = "decube.io/addon-image"
"""On the DaemonSet: the image that replaces the pinned one."""
_HERE: Final = Path(__file__).parent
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
    def load(cls, name: AddonName, kinds: "ResourceMapper") -> "Addon":
        """Read an add-on from the package. Raises `Invalid` if the server lacks a kind."""
        objects = _read_addon(name) + (_read_addon("ingress") if name == "gateway" else [])
        sourced = [(f"add-on {name}", obj) for obj in objects]
        addon = cls(name, resolve_manifests(kinds, sourced, "", "kube-system"))
        if name == "gateway":
            addon.serve_gateways()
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

    def owns(self, obj: "Object") -> bool:
        """Return whether an object in the cluster belongs to this add-on."""
        return addon_of(obj) in {addon_of(manifest.obj) for manifest in self.manifests}

    def serve_gateways(self) -> None:
        """Enable Traefik's provider for the Gateway API."""
        _container_of(self.workloads[0].obj)["args"] += _GATEWAY_ARGUMENTS

    def choose_image(self, image: str, installed: "Object | None") -> None:
        """Replace the pinned image by `image`, or else by an earlier choice for `installed`.

        Raises `Invalid` unless the add-on has exactly one image.
        """
        annotations = (installed["metadata"].get("annotations") if installed else None) or {}
        if not (image := image or annotations.get(_IMAGE_ANNOTATION, "")):
            return
        if len(self.workloads) != 1:
            raise Invalid(
                f"--image does not apply to {self.name}, which has {len(self.workloads)} images",
                field="image",
                hint="for a mirror, see `decube manual nodes#registries`",
            )
        if image != image_of(workload := self.workloads[0].obj):
            workload["metadata"]["annotations"] = {_IMAGE_ANNOTATION: image}
            _container_of(workload)["image"] = image


def addon_of(obj: "Object") -> str:
    """Return the add-on to which an object belongs, or ""."""
    return str((obj["metadata"].get("labels") or {}).get(ADDON_LABEL, ""))


def image_of(workload: "Object") -> str:
    """Return the image of a DaemonSet or Deployment."""
    return str(_container_of(workload)["image"])


def _container_of(workload: "Object") -> "Object":
    container: Object = workload["spec"]["template"]["spec"]["containers"][0]
    return container


def _read_addon(name: AddonName) -> "list[Object]":
    import gzip

    from decube.kube.charts.specs import DEFINITIONS_FILE

    objects: list[Object] = []
    if (upstream := _HERE / "upstream" / f"{name}.json.gz").exists():
        objects += json.loads(gzip.decompress(upstream.read_bytes()))
    if (own := DEFINITIONS_FILE if name == "charts" else _HERE / f"{name}.yaml").exists():
        objects += [obj for _, obj in read_objects([own], recursive=False)]
    for obj in objects:
        obj["metadata"].setdefault("labels", {})[ADDON_LABEL] = name
    return objects
