"""`AdmissionAttributes`, and their conversion to the request that webhooks and policies get."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from decube.access.users import AUTHENTICATED, User
from decube.kube.kinds import HORIZONTAL_POD_AUTOSCALERS, ResourceKind, built_in_kind
from decube.kube.metadata import Object
from decube.registry.decoding import decode_request_object
from decube.registry.options import WriteOptions
from decube.registry.storage.stored_versions import is_kind_as_stored
from decube.registry.storage.transactions import NO_EXTRA_OPERATIONS, ExtraTxnOperations
from decube.registry.storage.versions import (
    autoscaler_v1_to_v2,
    autoscaler_v2_to_v1,
    is_autoscaling_v1_hpa,
)

if TYPE_CHECKING:
    from decube.registry.cache.listers import ObjectLister

Operation = Literal["CREATE", "UPDATE", "DELETE", "CONNECT"]
_WRITE_OPTIONS: Final = ("fieldManager", "fieldValidation")
_CONTROLLER_MANAGER: Final = User(
    name="system:kube-controller-manager", groups=(AUTHENTICATED,), method="certificate"
)
"""The user as whom webhooks and policies see the writes of controllers."""


class AdmissionAttributes(msgspec.Struct, kw_only=True):
    """An API request that admission checks, like Kubernetes' `admission.Attributes`.

    `new` is None for a DELETE, and `old` is None for a CREATE. For a CONNECT, `new` holds options
    such as `PodExecOptions`, and `connect_metadata` holds the target's namespace and name.
    """

    kind: ResourceKind
    operation: Operation
    new: Object | None
    old: Object | None
    options: WriteOptions
    delete_options: Object = {}
    connect_metadata: Object | None = None
    extra: ExtraTxnOperations = NO_EXTRA_OPERATIONS
    """What validating admission adds to the transaction. If that fails, admission runs again."""

    @property
    def name(self) -> str:
        """The name of the object that the request is about."""
        return str(self._object_metadata.get("name", ""))

    @property
    def namespace(self) -> str:
        """The namespace of the request's object, or the object's name if it is a Namespace."""
        if self.kind.group_resource == "namespaces":
            return self.name
        return str(self._object_metadata.get("namespace", ""))

    @property
    def creates_object(self) -> bool:
        """Whether this is the CREATE of an object, not of a subresource such as an Eviction."""
        return self.operation == "CREATE" and not self.options.subresource

    @property
    def _object_metadata(self) -> Object:
        metadata: Object = (
            self.connect_metadata or (self.new or self.old or {"metadata": {}})["metadata"]
        )
        return metadata

    def to_admission_request(self, uid: str, kind: ResourceKind) -> Object:
        """Return the `request` field of an AdmissionReview, after conversion to `kind`."""
        user, request_kind = self.options.user or _CONTROLLER_MANAGER, self.kind
        extra = {name: list(values) for name, values in user.extra}
        subresource = self.options.subresource
        request: dict[str, Any] = {
            "uid": uid,
            "kind": self._request_body_gvk(kind),
            "resource": _group_version_resource(kind),
            "subResource": subresource,
            "requestKind": self._request_body_gvk(request_kind),
            "requestResource": _group_version_resource(request_kind),
            "requestSubResource": subresource,
            "name": self.name,
            "namespace": self.namespace,
            "operation": self.operation,
            "userInfo": {
                "username": user.name,
                "uid": user.uid,
                "groups": list(user.groups),
                "extra": extra,
            },
            "object": self.new,
            "oldObject": self.old,
            "dryRun": self.options.is_dry_run,
            "options": None if self.connect_metadata else self._admission_request_options(),
        }
        return {name: value for name, value in request.items() if value != ""}

    def _request_body_gvk(self, kind: ResourceKind) -> dict[str, str]:
        """Return the `GroupVersionKind` of the request body, such as `Scale` for `/scale`."""
        subresource = kind.subresources.get(self.options.subresource)
        if subresource is None:
            return {"group": kind.group, "version": kind.version, "kind": kind.kind}
        group, _, version = subresource.api_version.rpartition("/")
        return {"group": group, "version": version, "kind": subresource.kind}

    def _admission_request_options(self) -> Object:
        options_kind = f"{self.operation.capitalize()}Options"
        options: Object = {
            "kind": options_kind,
            "apiVersion": "meta.k8s.io/v1",
            **self.delete_options,
        }
        if self.operation != "DELETE" and (query := self.options.query):
            options |= {name: query[name] for name in _WRITE_OPTIONS if query.get(name)}
        if self.options.is_dry_run:
            options["dryRun"] = ["All"]
        return options


Defaulter = Callable[[AdmissionAttributes, Object], Object]
"""Decodes and defaults an object that a webhook or policy has patched."""


def _group_version_resource(kind: ResourceKind) -> dict[str, str]:
    return {"group": kind.group, "version": kind.version, "resource": kind.resource}


async def convert_attributes_to_version(
    attributes: AdmissionAttributes, kind: ResourceKind, listers: ObjectLister
) -> AdmissionAttributes:
    """Return an admission request converted to the API version that a webhook or policy matched.

    Raises `StatusError`.
    """
    if kind is attributes.kind:
        return attributes
    stored = None
    if attributes.old is not None and is_autoscaling_v1_hpa(attributes.kind):
        stored = await listers.get_from_cache_or_store(kind, attributes.namespace, attributes.name)
    new, old = [
        None if source is None else await _convert_object(source, kind, listers, stored)
        for source in (attributes.new, attributes.old)
    ]
    return msgspec.structs.replace(attributes, new=new, old=old)


async def convert_object_to_request_version(
    item: Object, attributes: AdmissionAttributes, listers: ObjectLister
) -> Object:
    """Convert a mutated object back to the version of the request. Raises `StatusError`.

    Cleanup ignores a mutation in another version, whose fields it would store unconverted.
    """
    kind, unmutated = attributes.kind, attributes.new
    if unmutated and is_kind_as_stored(kind) and item.get("apiVersion") != kind.api_version:
        return unmutated
    return await _convert_object(item, kind, listers, unmutated)


async def _convert_object(
    item: Object, kind: ResourceKind, listers: ObjectLister, earlier: Object | None
) -> Object:
    """Convert an object to the API version of `kind`.

    Converting an HPA from `v1` to `v2` restores the `v2`-only fields from `earlier`. An object of
    another kind, such as the Scale of a `/scale` request, is returned unchanged.
    """
    if item.get("kind") != kind.kind or item.get("apiVersion") == kind.api_version:
        return item
    if kind.has_conversion_webhook:
        (item,) = await listers.converter.convert(kind, [item], kind.api_version)
    elif kind.group_resource == HORIZONTAL_POD_AUTOSCALERS.group_resource:
        is_to_v1 = is_autoscaling_v1_hpa(kind)
        source_kind = built_in_kind("autoscaling/v2" if is_to_v1 else "autoscaling/v1", kind.kind)
        # A patch may have left anything.
        item = decode_request_object(source_kind, item, WriteOptions(validation="Ignore"))
        item = autoscaler_v2_to_v1(item) if is_to_v1 else autoscaler_v1_to_v2(item, earlier)
    return {**item, "apiVersion": kind.api_version}
