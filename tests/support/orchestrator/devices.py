"""Objects of dynamic resource allocation."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from decube.kube.metadata import Object

DRIVER = "gpu.example.com"


def new_object(kind: str, name: str, spec: Object, namespace: str = "") -> Object:
    """Return an object of `resource.k8s.io`."""
    metadata = {"name": name} | ({"namespace": namespace} if namespace else {})
    return {"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": metadata, "spec": spec}


def new_slice(node: str, *devices: Object | str, name: str = "", **spec: object) -> Object:
    """Return the only slice of a pool that is named after its node. "" stands for no node."""
    fields = {
        "driver": DRIVER,
        "pool": {"name": node or name, "generation": 1, "resourceSliceCount": 1},
        "devices": [{"name": item} if isinstance(item, str) else item for item in devices],
    }
    return new_object(
        "ResourceSlice", name or node, fields | ({"nodeName": node} if node else {}) | spec
    )


def new_request(name: str = "gpu", *selectors: str, **fields: object) -> Object:
    """Return an exact request for devices of the class `gpu`."""
    cel = [{"cel": {"expression": expression}} for expression in selectors]
    return {"name": name, "exactly": {"deviceClassName": "gpu", "selectors": cel, **fields}}


def new_claim(name: str, *requests: Object, **fields: object) -> Object:
    """Return a claim in the namespace `default`, by default for one device."""
    devices = {"requests": list(requests) or [new_request()], **fields}
    return new_object("ResourceClaim", name, {"devices": devices}, "default")


def new_pod(name: str, *claims: str, **spec: object) -> Object:
    """Return a pod that asks for one CPU. A claim `template/NAME` comes from a template."""
    container = {"name": "main", "image": "any", "resources": {"requests": {"cpu": "1"}}}
    entries = [
        {"name": f"claim-{index}", "resourceClaimTemplateName": claim.removeprefix("template/")}
        if claim.startswith("template/")
        else {"name": f"claim-{index}", "resourceClaimName": claim}
        for index, claim in enumerate(claims)
    ]
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"containers": [container], "resourceClaims": entries, **spec},
    }


def new_template(name: str, *requests: Object) -> Object:
    """Return a template in the namespace `default`, by default for one device."""
    spec = {"spec": new_claim(name, *requests)["spec"]}
    return new_object("ResourceClaimTemplate", name, spec, "default")
