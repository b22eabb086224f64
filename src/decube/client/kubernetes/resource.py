"""Identifies a resource of the Kubernetes API, and builds its URL paths and selectors."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

if TYPE_CHECKING:
    from collections.abc import Mapping

type Object = dict[str, Any]
"""An object without a static type, like `Unstructured`."""
type ObjectKey = tuple[str, str]
"""The namespace and name of an object. The namespace is "" for a cluster-scoped kind."""
METADATA_LIST = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
"""The media type with which a list has only the metadata of its objects."""


class TypedResource[ObjectT = Any]:
    """A resource whose type parameter tells mypy which objects the client returns for it."""

    __slots__ = ()
    api_version: str
    resource: str
    """The plural name in URLs: `deployments`."""

    def path(self, namespace: str = "", name: str = "", subresource: str = "") -> str:
        """Return the URL path of a collection, an object or a subresource."""
        root = "/apis/" if "/" in self.api_version else "/api/"
        segments = ["namespaces", namespace] if namespace else []
        segments += [self.resource, *filter(None, (name, subresource))]
        escaped = "/".join(quote(segment, safe="") for segment in segments)
        return f"{root}{self.api_version}/{escaped}"


@dataclass(frozen=True, slots=True)
class Resource(TypedResource[Object]):
    """A `GroupVersionResource` with untyped objects: `Resource("apps/v1", "deployments")`."""

    api_version: str
    resource: str


def field_query(fields: Mapping[str, str]) -> dict[str, str]:
    """Return the query that selects by the values of fields, like `fields.SelectorFromSet`."""
    terms = (name + "=" + re.sub(r"[\\,=]", r"\\\g<0>", value) for name, value in fields.items())
    return {"fieldSelector": ",".join(terms)}
