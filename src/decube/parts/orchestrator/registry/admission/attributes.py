"""What webhooks and policies see of a request, and how clients and this server appear in it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from decube.access.users import AUTHENTICATED, User
from decube.parts.orchestrator.model.kinds import ResourceKind
from decube.parts.orchestrator.model.metadata import Object
from decube.parts.orchestrator.registry.options import WriteOptions

if TYPE_CHECKING:
    from decube.parts.orchestrator.registry.webhooks.conversion import Converter

Operation = Literal["CREATE", "UPDATE", "DELETE", "CONNECT"]
SERVER: Final = User(
    name="system:kube-controller-manager", groups=(AUTHENTICATED,), method="certificate"
)
"""The user of what the controllers write."""


class AdmissionAttributes(msgspec.Struct, kw_only=True):
    """A change that is not stored yet.

    `item` is the new state, None for a deletion; `old` is the stored one, None for a new object.
    `details` are the options of a deletion. The `item` of a connection has its options, and
    `connected` the namespace and name of its object.
    """

    kind: ResourceKind
    operation: Operation
    item: Object | None
    old: Object | None
    client: WriteOptions
    details: Object = {}
    connected: Object | None = None

    @property
    def name(self) -> str:
        """The name of the object."""
        return str(self._metadata.get("name", ""))

    @property
    def namespace(self) -> str:
        """The namespace of the object. A namespace is in itself."""
        if self.kind.group_resource == "namespaces":
            return self.name
        return str(self._metadata.get("namespace", ""))

    @property
    def _metadata(self) -> Object:
        found: Object = self.connected or (self.item or self.old or {"metadata": {}})["metadata"]
        return found

    def content(self, uid: str, kind: ResourceKind) -> Object:
        """Return the request as webhooks get it, in a version of its kind."""
        user, own = self.client.user or SERVER, self.kind
        extra = {name: list(values) for name, values in user.extra}
        part = self.client.subresource
        content: dict[str, Any] = {
            "uid": uid,
            "kind": self._type(kind),
            "resource": {
                "group": kind.group, "version": kind.version, "resource": kind.resource
            },
            "subResource": part,
            "requestKind": self._type(own),
            "requestResource": {
                "group": own.group, "version": own.version, "resource": own.resource
            },
            "requestSubResource": part,
            "name": self.name,
            "namespace": self.namespace,
            "operation": self.operation,
            "userInfo": {
                "username": user.name, "uid": user.uid, "groups": list(user.groups), "extra": extra
            },
            "object": self.item if kind is own else in_version(self.item, kind),
            "oldObject": in_version(self.old, kind),
            "dryRun": self.client.is_dry_run,
            "options": None if self.connected else self._options(),
        }  # fmt: skip
        return {name: value for name, value in content.items() if value != ""}

    def _type(self, kind: ResourceKind) -> dict[str, str]:
        """Return the type of the object, which for an eviction, binding or scale is its own."""
        part = kind.subresources.get(self.client.subresource)
        if part is None:
            return {"group": kind.group, "version": kind.version, "kind": kind.kind}
        group, _, version = part.api_version.rpartition("/")
        return {"group": group, "version": version, "kind": part.kind}

    def _options(self) -> Object:
        title = f"{self.operation.capitalize()}Options"
        options: Object = {"kind": title, "apiVersion": "meta.k8s.io/v1", **self.details}
        if self.client.manager:
            options["fieldManager"] = self.client.manager
        if self.client.is_dry_run:
            options["dryRun"] = ["All"]
        return options


def in_version(item: Object | None, kind: ResourceKind) -> Object | None:
    """Return an object in a version of its kind. The versions differ only in their names.

    The object of a subresource can be of another kind, which has one version.
    """
    if item is None or (item.get("apiVersion"), item.get("kind")) == (kind.api_version, kind.kind):
        return item
    if item.get("kind", kind.kind) != kind.kind:
        return item
    return {**item, "apiVersion": kind.api_version}


# MERGED Requests in the version of their kind that a webhook or policy wants.


async def request_in(
    request: AdmissionAttributes, kind: ResourceKind, converter: Converter
) -> AdmissionAttributes:
    """Return a request whose objects are converted, if their kind has a webhook for that.

    Raises `Refused`.
    """
    if not _is_converted(kind, request.item or request.old):
        return request
    item, old = [
        None if one is None else (await converter.convert(kind, [one], kind.api_version))[0]
        for one in (request.item, request.old)
    ]
    return msgspec.structs.replace(request, item=item, old=old)


async def object_in(item: Object, kind: ResourceKind, converter: Converter) -> Object:
    """Return a changed object in the version of a request again. Raises `Refused`."""
    if _is_converted(kind, item):
        (item,) = await converter.convert(kind, [item], kind.api_version)
    return in_version(item, kind) or item


def _is_converted(kind: ResourceKind, item: Object | None) -> bool:
    if kind.custom is None or kind.custom.conversion is None or item is None:
        return False
    return bool(item["kind"] == kind.kind and item["apiVersion"] != kind.api_version)
