"""Reads and writes the objects of one application, and no others."""

from __future__ import annotations

import secrets
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, cast

from decube.applications.names import (
    APPLICATION_LABEL,
    EXTERNAL_ANNOTATION,
    RESOURCES,
    SALT_ANNOTATION,
    WORKLOAD_KINDS,
    reference_of,
    selector_of,
)
from decube.client.kubernetes.resource import METADATA_LIST, Resource
from decube.kit.errors import Conflict, DecubeError, Denied, NotFound

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

PODS: Final = Resource("v1", "pods")
_NAMESPACES: Final = Resource("v1", "namespaces")
_CLAIM: Final = "PersistentVolumeClaim"
FIELD_MANAGER: Final = "decube-deploy"
_APPLY: Final = f"?fieldManager={FIELD_MANAGER}&force=true&fieldValidation=Strict"


@dataclass(frozen=True)
class Application:
    """An application in a cluster. All methods raise `DecubeError`."""

    api: KubernetesClient
    namespace: str
    name: str

    async def has_namespace(self) -> bool:
        """Return whether its namespace exists. A user who may not ask is assumed to have one."""
        try:
            await self.api.get(_NAMESPACES, "", self.namespace)
        except Denied:
            return True
        except NotFound:
            return False
        return True

    async def ensure_namespace(self) -> None:
        """Create its namespace if it is missing."""
        if not await self.has_namespace():
            await self.api.create(_NAMESPACES, "", {"metadata": {"name": self.namespace}})

    async def read(self, kinds: Iterable[str] = RESOURCES) -> dict[str, Object]:
        """Return its objects by their references."""
        query, objects = {"labelSelector": selector_of(self.name)}, []
        for kind in kinds:
            objects += (await self.api.list(RESOURCES[kind], query, self.namespace))[0]
        return {reference_of(obj): obj for obj in objects}

    async def claims_in_namespace(self) -> dict[str, str]:
        """Return the names of all claims in its namespace, each with its application or ""."""
        claims, _ = await self.api.list(RESOURCES[_CLAIM], {}, self.namespace)
        return {
            metadata["name"]: (metadata.get("labels") or {}).get(APPLICATION_LABEL, "")
            for metadata in (claim["metadata"] for claim in claims)
        }

    async def salt(self) -> str:
        """Return the salt of its newest Secret, with which names stay the same, or a new one."""
        path = RESOURCES["Secret"].path(self.namespace)
        pages = self.api.pages(path, {"labelSelector": selector_of(self.name)}, METADATA_LIST)
        found = [obj["metadata"] async for page in pages for obj in page["items"] or ()]
        salts = [
            (metadata["creationTimestamp"], metadata["annotations"][SALT_ANNOTATION])
            for metadata in found
            if (metadata.get("annotations") or {}).get(SALT_ANNOTATION)
        ]
        return str(max(salts)[1]) if salts else secrets.token_hex(16)

    async def mark_claims(self, names: Collection[str], *, as_external: bool) -> None:
        """Record on those of its claims whether they are external, which outlasts its history."""
        patch = {
            "metadata": {"annotations": {EXTERNAL_ANNOTATION: "true" if as_external else None}}
        }
        for claim in (await self.read([_CLAIM])).values() if names else ():
            if (name := claim["metadata"]["name"]) in names and is_external(claim) != as_external:
                await self.api.patch(RESOURCES[_CLAIM], self.namespace, name, patch)

    async def pods(self) -> list[Object]:
        """Return its pods."""
        query = {"labelSelector": selector_of(self.name)}
        return (await self.api.list(PODS, query, self.namespace))[0]

    async def get(self, obj: Object) -> Object | None:
        """Return the stored form of an object, if there is one."""
        with suppress(NotFound):
            return cast("Object", await self.api.call("GET", self._path(obj)))
        return None

    async def validate(self, objects: Sequence[Object]) -> dict[str, str]:
        """Let the server check all objects, and return what would happen to each."""
        results = {}
        for obj in objects:
            old, reference = await self.get(obj), reference_of(obj)
            if old and (old["metadata"].get("labels") or {}).get(APPLICATION_LABEL) != self.name:
                raise Conflict(
                    f"{reference} in {self.namespace} does not belong to {self.name}",
                    hint="delete it, or choose another namespace with --namespace",
                )
            if old and needs_replacement(old, obj):
                results[reference] = "replaced"
            elif obj["kind"] == "Secret" and "data" not in obj:
                if old is None:
                    raise NotFound(f"this revision needs {reference}, which was deleted")
                results[reference] = "unchanged"
            else:
                results[reference] = _change(old, await self.apply(obj, dry_run=True))
        return results

    async def apply(self, obj: Object, *, dry_run: bool = False) -> Object:
        """Create or update an object with server-side apply."""
        path = self._path(obj) + _APPLY + "&dryRun=All" * dry_run
        try:
            applied = await self.api.call(
                "PATCH", path, obj, media_type="application/apply-patch+yaml"
            )
        except DecubeError as error:
            if obj["metadata"]["name"] not in error.message:
                error.message = f"{reference_of(obj)}: {error.message}"
                error.args = (error.message,)
            raise
        return cast("Object", applied)

    async def delete(self, obj: Object) -> None:
        """Delete a stored object with its pods, unless another one has taken its name."""
        options = {"preconditions": {"uid": obj["metadata"]["uid"]}}
        with suppress(NotFound):
            await self.api.call(
                "DELETE", self._path(obj), {**options, "propagationPolicy": "Background"}
            )

    async def delete_pod(self, pod: Object) -> None:
        """Delete one of its pods."""
        with suppress(NotFound):
            await self.api.call("DELETE", PODS.path(self.namespace, pod["metadata"]["name"]))

    def _path(self, obj: Object) -> str:
        return RESOURCES[obj["kind"]].path(self.namespace, obj["metadata"]["name"])


def is_external(claim: Object) -> bool:
    """Return whether a stored claim must outlive its application."""
    return EXTERNAL_ANNOTATION in (claim["metadata"].get("annotations") or {})


def claims_of(pod: Object) -> set[str]:
    """Return the names of the claims that a pod or a template mounts."""
    sources = (volume.get("persistentVolumeClaim") for volume in pod["spec"].get("volumes", ()))
    return {source["claimName"] for source in sources if source}


def own_claims(objects: Sequence[Object]) -> set[str]:
    """Return the names of the claims among a revision's objects."""
    return {obj["metadata"]["name"] for obj in objects if obj["kind"] == _CLAIM}


def external_claims(objects: Sequence[Object]) -> set[str]:
    """Return the names of the claims that a revision mounts, but does not create."""
    templates = (obj["spec"]["template"] for obj in objects if obj["kind"] in WORKLOAD_KINDS)
    return {name for template in templates for name in claims_of(template)} - own_claims(objects)


def needs_replacement(old: Object, new: Object) -> bool:
    """Return whether an update cannot do: for a failed Job, or a Service's kind of address."""
    if new["kind"] == "Job":
        conditions = (old.get("status") or {}).get("conditions") or ()
        return any(item["type"] == "Failed" and item["status"] == "True" for item in conditions)
    if new["kind"] == "Service":
        return bool((old["spec"].get("clusterIP") == "None") != ("clusterIP" in new["spec"]))
    return False


def _change(old: Object | None, new: Object) -> str:
    def content(obj: Object) -> list[object]:
        metadata = obj["metadata"]
        return [obj.get("spec"), metadata.get("labels"), metadata.get("annotations")]

    if old is None:
        return "created"
    return "unchanged" if content(old) == content(new) else "updated"
