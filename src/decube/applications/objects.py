"""Reads and writes the objects of one application, and no others."""

from __future__ import annotations

import re
import secrets
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, cast

from decube.applications.names import (
    APPLICATION_LABEL,
    EXTERNAL_ANNOTATION,
    KEY_ANNOTATION,
    RESOURCES,
    SALT_ANNOTATION,
    SERVICE_LABEL,
    WORKLOAD_KINDS,
    reference_of,
    selector_of,
)
from decube.applications.scaling import SCALED_FROM_ANNOTATION, with_kept_scale
from decube.client.kubernetes.resource import METADATA_LIST, Resource
from decube.kit.errors import Conflict, DecubeError, Denied, Invalid, NotFound
from decube.kube.databases.instances import is_of_operator
from decube.kube.docker.deployed_objects import DEPLOY_MANAGER
from decube.kube.docker.pods import NAMESPACED_SYSCTLS

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

PODS: Final = Resource("v1", "pods")
NAMESPACES: Final = Resource("v1", "namespaces")
PUBLIC_SECRETS_PATH: Final = "/decube/v1/deployments/{namespace}/{application}/secrets/list"
_CLAIM: Final = "PersistentVolumeClaim"
_RESERVED_PORT: Final = re.compile(r"port \d+/\w+ is reserved for .*?(?=: use another port)")
_APPLY: Final = f"?fieldManager={DEPLOY_MANAGER}&force=true&fieldValidation=Strict"


@dataclass(frozen=True)
class Application:
    """An application in a cluster. All methods raise `DecubeError`."""

    api: KubernetesClient
    namespace: str
    name: str

    async def has_namespace(self) -> bool:
        """Return whether its namespace exists. A user who may not ask is assumed to have one."""
        try:
            await self.api.get(NAMESPACES, "", self.namespace)
        except Denied:
            return True
        except NotFound:
            return False
        return True

    async def ensure_namespace(self) -> Object | None:
        """Create and return its namespace if it is missing."""
        if await self.has_namespace():
            return None
        return await self.api.create(NAMESPACES, "", {"metadata": {"name": self.namespace}})

    async def read(self, kinds: Iterable[str] = RESOURCES) -> dict[str, Object]:
        """Return its objects by their references."""
        query, objects = {"labelSelector": selector_of(self.name)}, []
        for kind in kinds:
            objects += (await self.api.list(RESOURCES[kind], query, self.namespace))[0]
        # The operator of a database copies the labels to its own objects, and removes them itself.
        own = (obj for obj in objects if obj["kind"] == _CLAIM or not is_of_operator(obj))
        return {reference_of(obj): obj for obj in own}

    async def claims_in_namespace(self) -> dict[str, str]:
        """Return the names of all claims in its namespace, each with its application or ""."""
        claims, _ = await self.api.list(RESOURCES[_CLAIM], {}, self.namespace)
        return {
            metadata["name"]: (metadata.get("labels") or {}).get(APPLICATION_LABEL, "")
            for metadata in (claim["metadata"] for claim in claims)
        }

    async def secret_metadata(self) -> list[Object]:
        """Return the metadata of its Secrets."""
        path = RESOURCES["Secret"].path(self.namespace)
        pages = self.api.pages(path, {"labelSelector": selector_of(self.name)}, METADATA_LIST)
        try:
            return [obj["metadata"] async for page in pages for obj in page["items"] or ()]
        except Denied:
            with suppress(Denied, NotFound):
                return [obj["metadata"] for obj in await self.public_secrets()]
            raise

    async def public_secrets(self) -> list[Object]:
        """Return its Secrets and certificates without private values, for the role `deploy`."""
        path = PUBLIC_SECRETS_PATH.format(namespace=self.namespace, application=self.name)
        return list((await self.api.call("GET", path))["items"])

    async def salt(self) -> str:
        """Return the salt of its newest Secret, with which names stay the same, or a new one."""
        found = await self.secret_metadata()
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

    async def forget_scale(self, deployment: Object) -> None:
        """Let the file decide about a Deployment's replicas again."""
        patch = {"metadata": {"annotations": {SCALED_FROM_ANNOTATION: None}}}
        name = deployment["metadata"]["name"]
        await self.api.patch(RESOURCES["Deployment"], self.namespace, name, patch)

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
            if old and obj["kind"] == _CLAIM and old["metadata"].get("deletionTimestamp"):
                await self._require_no_user(obj["metadata"]["name"])
            if obj["kind"] in WORKLOAD_KINDS:
                await self._require_allowed_sysctls(obj)
            if old and needs_replacement(old, obj):
                results[reference] = "replaced"
            elif obj["kind"] == "Secret" and "data" not in obj:
                if old is None:
                    raise NotFound(f"this revision needs {reference}, which was deleted")
                results[reference] = "unchanged"
            else:
                new = await self.apply(with_kept_scale(old, obj), dry_run=True)
                results[reference] = _change(old, new)
        return results

    async def _require_allowed_sysctls(self, workload: Object) -> None:
        """Ask Pod Security admission, which would accept the workload and reject only its pods."""
        template = workload["spec"].get("template") or {}
        if NAMESPACED_SYSCTLS not in ((template.get("metadata") or {}).get("annotations") or {}):
            return
        pod = template | {"metadata": template["metadata"] | {"generateName": "check-"}}
        try:
            await self.api.call("POST", PODS.path(self.namespace) + "?dryRun=All", pod)
        except (Denied, Invalid) as error:  # The rollout shows other causes, such as a quota.
            if "forbidden sysctls" in error.message:
                service = workload["metadata"]["labels"].get(SERVICE_LABEL)
                raise Denied(
                    f"services.{service}.sysctls: {error.message.partition('forbidden: ')[2]}",
                    hint=f"remove them: the namespace {self.namespace} allows only the safe ones",
                ) from error

    async def _require_no_user(self, claim: str) -> None:
        """Refuse a claim that would go with the old pods, so that new ones get no files."""
        pods, _ = await self.api.list(PODS, {}, self.namespace)
        users = [
            pod["metadata"]["name"]
            for pod in pods
            if claim in claims_of(pod)
            and pod["spec"].get("nodeName")
            and not pod["metadata"].get("deletionTimestamp")
        ]
        if users:
            raise Conflict(
                f"the claim {claim} is marked for deletion, and would go with {', '.join(users)}",
                hint=f"delete those pods, and run `decube volumes undelete {claim} -n "
                f"{self.namespace}`; without that, the next deployment starts with an empty volume",
            )

    async def apply(self, obj: Object, *, dry_run: bool = False) -> Object:
        """Create or update an object with server-side apply."""
        path = self._path(obj) + _APPLY + "&dryRun=All" * dry_run
        try:
            applied = await self.api.call(
                "PATCH", path, obj, media_type="application/apply-patch+yaml"
            )
        except DecubeError as error:
            key = (obj["metadata"].get("annotations") or {}).get(KEY_ANNOTATION)
            if key and (reserved := _RESERVED_PORT.search(error.message)):
                raise Invalid(
                    f"{key}: {reserved[0]}",
                    hint="publish another port, as in 8000:80, or serve it with --domain",
                ) from error
            if key or obj["metadata"]["name"] not in error.message:
                error.message = f"{key or reference_of(obj)}: {error.message}"
                error.args = (error.message,)
            raise
        return cast("Object", applied)

    async def delete(self, obj: Object, *, if_unchanged: bool = False) -> None:
        """Delete a stored object with its pods, unless another one has taken its name."""
        fields = ("uid", "resourceVersion") if if_unchanged else ("uid",)
        options = {"preconditions": {field: obj["metadata"][field] for field in fields}}
        with suppress(NotFound):
            await self.api.call(
                "DELETE", self._path(obj), {**options, "propagationPolicy": "Background"}
            )

    async def delete_pod(self, pod: Object) -> None:
        """Delete one of its pods."""
        with suppress(NotFound):
            await self.api.call("DELETE", PODS.path(self.namespace, pod["metadata"]["name"]))

    def not_found_error(self) -> NotFound:
        """Return the error for an application without revisions."""
        return NotFound(
            f"there is no application {self.name} in the namespace {self.namespace}",
            hint="`decube apps list` shows all; --namespace selects another namespace",
        )

    def _path(self, obj: Object) -> str:
        return RESOURCES[obj["kind"]].path(self.namespace, obj["metadata"]["name"])


def require_well_formed(application: str, objects: Sequence[Object]) -> None:
    """Raise `Invalid` unless all are objects of an application. The API server checks the rest."""
    references = set[str]()
    for index, obj in enumerate(objects):
        match obj:
            case {"kind": str(kind), "metadata": {"name": str(name), "labels": dict(labels)}}:
                is_complete = name and (kind == "Secret" or isinstance(obj.get("spec"), dict))
                is_own = kind in RESOURCES and labels.get(APPLICATION_LABEL) == application
                if is_complete and is_own and reference_of(obj) not in references:
                    references.add(reference_of(obj))
                    continue
        raise Invalid(
            f"objects[{index}] needs a name of its own, its content, the label "
            f"{APPLICATION_LABEL}={application}, and one of the kinds {', '.join(RESOURCES)}",
            field="objects",
        )
    workloads = [obj for obj in objects if obj["kind"] in WORKLOAD_KINDS]
    services = {str(obj["metadata"]["labels"].get(SERVICE_LABEL, "")) for obj in workloads}
    if len(services - {""}) < len(workloads):  # A rollout knows them by it, and would skip one.
        raise Invalid(f"each workload needs a label {SERVICE_LABEL} of its own", field="objects")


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
