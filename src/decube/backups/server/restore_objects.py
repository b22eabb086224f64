"""Creates the objects of a backup through the API, as the user who has asked for the restore."""

from __future__ import annotations

import asyncio
import copy
from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.discovery import ResourceMapper, discover_resources
from decube.client.kubernetes.errors import TRANSIENT_ERRORS
from decube.kit.errors import AlreadyExists, Conflict, DecubeError, Denied, NotFound
from decube.transfer.items import CLAIM, CRD, JOB, RBAC, Item

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.discovery import ApiResource
    from decube.client.kubernetes.resource import Object

_RETRY_DELAYS_S: Final = (0.05, 0.2, 0.5, 1.0, 2.0)
_NEVER_REPLACED: Final = ("Pod", JOB, CLAIM)
"""Their specs cannot change."""
_REVIEWS: Final = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"


def in_namespace(obj: Object, source: str, target: str) -> Object:
    """Return a manifest for another namespace, without what only one namespace can have."""
    if source == target:
        return obj
    obj = copy.deepcopy(obj)
    metadata = obj["metadata"]
    if obj["kind"] == "Namespace":
        metadata["name"] = target
    elif "namespace" in metadata:
        metadata["namespace"] = target
    if metadata.get("annotations", {}).get("meta.helm.sh/release-namespace") == source:
        metadata["annotations"]["meta.helm.sh/release-namespace"] = target
    if obj["apiVersion"].startswith(RBAC):
        for subject in obj.get("subjects") or ():
            if subject.get("namespace") == source:
                subject["namespace"] = target
    if (obj["apiVersion"], obj["kind"]) == ("v1", "Service"):
        _release_addresses(obj["spec"])
    return obj


def _release_addresses(service_spec: Object) -> None:
    for name in ("healthCheckNodePort", "loadBalancerIP", "externalIPs"):
        service_spec.pop(name, None)
    for port in service_spec.get("ports") or ():
        port.pop("nodePort", None)


async def is_allowed(
    user: KubernetesClient, verb: str, resource: str, namespace: str, group: str = ""
) -> bool:
    """Return whether the user of a client has a permission. Raises `DecubeError`."""
    attributes = {"verb": verb, "resource": resource, "group": group, "namespace": namespace}
    review = {
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": attributes},
    }
    return bool((await user.call("POST", _REVIEWS, review))["status"].get("allowed"))


class ObjectWriter:
    """Writes objects one by one. A failure is noted in `errors`, and does not stop the others."""

    def __init__(
        self, admin: KubernetesClient, user: KubernetesClient, source: str, *, overwrite: bool
    ) -> None:
        self._admin, self._user, self._source, self._overwrite = admin, user, source, overwrite
        self._kinds = ResourceMapper([])
        self._readable: dict[ApiResource, bool] = {}
        self._awaits_kinds = False
        self.counts: Counter[str] = Counter()
        self.errors: list[str] = []

    async def write(self, obj: Object) -> None:
        """Create an object. An existing one stays, or is replaced with `overwrite`."""
        try:
            item = Item(await self._kind_of(obj), obj)
            for delay_s in _RETRY_DELAYS_S:
                try:
                    self.counts[await self._write(item)] += 1
                except DecubeError as error:
                    if delay_s == _RETRY_DELAYS_S[-1] or not _may_pass(error):
                        raise
                    await asyncio.sleep(delay_s)
                else:
                    return
        except DecubeError as error:
            self.errors.append(f"{obj['kind'].lower()} {obj['metadata']['name']}: {error.message}")

    async def _kind_of(self, obj: Object) -> ApiResource:
        for delay_s in (0, *(_RETRY_DELAYS_S if self._awaits_kinds else ())):
            if self._kinds.of(obj) is None:
                await asyncio.sleep(delay_s)
                self._kinds = await discover_resources(self._admin)
        if (kind := self._kinds.of(obj)) is None:
            self._awaits_kinds = False
            raise NotFound(f"the cluster does not serve it in {obj['apiVersion']}")
        return kind

    async def _write(self, item: Item) -> str:
        current = None
        with suppress(NotFound):
            current = await self._admin.call("GET", item.path())
        if current and current["metadata"].get("deletionTimestamp"):
            raise Conflict("it is being deleted: restore again when it is gone")
        if current and not (
            self._overwrite and item.namespace and item.type not in _NEVER_REPLACED
        ):
            return "kept"
        await self._require_readable(item.kind)
        metadata = {**item.obj["metadata"]}
        managers = metadata.pop("managedFields", None)
        if current:
            for name in ("resourceVersion", "ownerReferences", "finalizers"):
                metadata[name] = current["metadata"].get(name)
        path = item.path() if current else item.kind.resource.path(item.namespace)
        await self._user.call(
            "PUT" if current else "POST", path, {**item.obj, "metadata": metadata}
        )
        self._awaits_kinds |= item.type == CRD
        if managers:
            patch = {"metadata": {"managedFields": managers}}
            with suppress(DecubeError):  # The object is complete without them.
                await self._user.patch(item.kind.resource, item.namespace, item.name, patch)
        return "replaced" if current else "created"

    async def _require_readable(self, kind: ApiResource) -> None:
        """Raise `Denied` if a copy would show the user more than the original does."""
        if kind.is_namespaced and kind not in self._readable:
            self._readable[kind] = await is_allowed(
                self._user, "list", kind.plural, self._source, kind.group
            )
        if not self._readable.get(kind, True):
            raise Denied(f"you may not list {kind.plural} in {self._source}")


def _may_pass(error: DecubeError) -> bool:
    """Return whether to retry: a default ServiceAccount or a quota's status takes a moment."""
    if isinstance(error, Denied):
        return "not found" in error.message or "status unknown" in error.message
    is_webhook = "failed calling webhook" in error.message
    passing = (Conflict, AlreadyExists, NotFound, *TRANSIENT_ERRORS)
    return isinstance(error, passing) and not is_webhook
