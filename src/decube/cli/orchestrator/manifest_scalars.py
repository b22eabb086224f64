"""Reads the schemas and live objects that decide what `y` or the key `on` means in a manifest.

Manifests without such scalars cause no request.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from decube.cli.orchestrator.manifests import Manifest
from decube.cli.terminal.inputs import quoting_warner
from decube.kit.errors import Denied, NotFound

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient

Schema = dict[str, Any]


async def settle_scalars(
    api: "KubernetesClient", manifests: Sequence[Manifest], *, reads_secrets: bool = True
) -> list[Manifest]:
    """Return the manifests as they are to be sent, and warn. Raises `DecubeError`."""
    from decube.kit.documents.ambiguous_scalars import ScalarSettler, has_ambiguous_scalars

    schemas: dict[str, dict[str, Schema]] = {}
    definitions: dict[str, Manifest] = {}
    settled = []
    for manifest in manifests:
        obj = manifest.obj
        if has_ambiguous_scalars(obj):
            version = obj["apiVersion"]
            if version not in schemas:
                path = f"/openapi/v3/{'apis' if '/' in version else 'api'}/{version}"
                document = await _read_if_allowed(api, path)
                schemas[version] = document.get("components", {}).get("schemas", {})
            # A definition in the same files is newer than the one that the server has.
            crd = definitions.get(f"{manifest.kind.plural}.{manifest.kind.group}")
            schema = _schema_in_crd(crd, version) if crd else _schema_of(obj, schemas[version])
            is_read = reads_secrets or not manifest.is_secret
            live = await _read_if_allowed(api, manifest.path) if is_read else {}
            if manifest.is_secret:
                live["stringData"] = live.get("data")
            settler = ScalarSettler(schemas[version], quoting_warner(manifest.source))
            obj = settler.settle(obj, schema, live)
        settled.append(manifest._replace(obj=obj))
        if manifest.kind.name == "CustomResourceDefinition":
            definitions[manifest.name] = settled[-1]
    return settled


async def _read_if_allowed(api: "KubernetesClient", path: str) -> dict[str, Any]:
    with suppress(NotFound, Denied):
        return dict(await api.call("GET", path))
    return {}


def _schema_of(obj: dict[str, Any], schemas: dict[str, Schema]) -> Schema:
    group, _, version = obj["apiVersion"].rpartition("/")
    identity = {"group": group, "version": version, "kind": obj["kind"]}
    for schema in schemas.values():
        if identity in schema.get("x-kubernetes-group-version-kind", ()):
            return schema
    return {}


def _schema_in_crd(crd: Manifest, api_version: str) -> Schema:
    """Return the schema of a version, with the strings of `metadata` that it leaves out."""
    from decube.kit.documents.ambiguous_scalars import ALL_STRINGS

    names = ("name", "namespace", "labels", "annotations", "finalizers")
    metadata = {"properties": dict.fromkeys(names, ALL_STRINGS)}
    with suppress(LookupError, TypeError):  # the server names what is wrong with it
        for version in crd.obj["spec"]["versions"]:
            if version["name"] == api_version.rpartition("/")[2]:
                schema = {**version["schema"]["openAPIV3Schema"]}
                return schema | {
                    "properties": {**schema.get("properties", {}), "metadata": metadata}
                }
    return {}
