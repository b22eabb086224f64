"""Resolves the method, path and query of a request to a resource and an authorization verb.

    /api/v1/namespaces/NAMESPACE/pods/NAME/log
    /apis/apps/v1/deployments

`resolve_resource_request` finds the resource among the served kinds. `parse_request_info` only
parses the URL, for the audit log, which also covers requests that are rejected earlier or name an
unknown resource.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import parse_qsl, unquote

from decube.apiserver.http.responses import path_not_found_error
from decube.kit.documents.limits import DIGITS_MAX
from decube.kube.errors import StatusError, bad_request
from decube.kube.kinds import ResourceKind

if TYPE_CHECKING:
    from decube.registry.cache.catalogue import KindCatalogue

_VERBS: Final = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
_FALSE: Final = frozenset({"0", "false"})
_REQUEST_INFO_VERBS: Final = {"GET": "get", "HEAD": "get", "POST": "create", "PUT": "update"}
_NAMESPACE_SUBRESOURCES: Final = ("status", "finalize")


class QueryParameters(dict[str, str]):
    """The query parameters of a URL. Of repeated parameters, the first one counts."""

    def get_bool(self, name: str) -> bool:
        """Return a boolean query parameter. One without a value, as in `?watch`, is true."""
        return self.get(name, "false").lower() not in _FALSE

    def get_int(self, name: str) -> int:
        """Return a non-negative integer parameter, 0 if it is absent. Raises `StatusError`."""
        number = self.get_signed_int(name) if self.get(name) else 0
        if number < 0:
            raise bad_request(f"the parameter {name} is negative: {number}")
        return number

    def get_signed_int(self, name: str) -> int:
        """Return a possibly negative integer parameter, which must be set. Raises `StatusError`."""
        digits = self[name].removeprefix("-")
        if not digits.isdecimal() or not digits.isascii() or len(digits) > DIGITS_MAX:
            raise bad_request(f'the parameter {name} is not a number: "{self[name]}"')
        return int(self[name])


class ResourceRequest(NamedTuple):
    """The resource, authorization verb and object name of a resource request."""

    kind: ResourceKind
    verb: str
    namespace: str = ""
    name: str = ""
    subresource: str = ""

    @property
    def key(self) -> tuple[str, str]:
        """The namespace and name of the object."""
        return self.namespace, self.name

    @property
    def authorization_namespace(self) -> str:
        """The namespace for RBAC and FlowSchema matching. For a Namespace object, its name."""
        return self.name if self.kind.group_resource == "namespaces" else self.namespace


class RequestInfo(NamedTuple):
    """A parsed request URL. Without a `resource`, `verb` is the HTTP method in lower case."""

    verb: str
    group: str = ""
    version: str = ""
    resource: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""


def parse_query(query_string: bytes) -> QueryParameters:
    """Parse a raw query string."""
    if not query_string:
        return QueryParameters()
    text = query_string.decode("latin-1")
    if "%" in text or "+" in text:
        return QueryParameters(reversed(parse_qsl(text, keep_blank_values=True)))
    # Nothing is escaped, as in the `timeout=10s` of most clients.
    fields = reversed(text.split("&"))
    return QueryParameters([field.partition("=")[::2] for field in fields if field])


def resolve_resource_request(
    catalogue: KindCatalogue, method: str, path: str, query: QueryParameters
) -> ResourceRequest | None:
    """Return the resource, verb and object name of a request; None for an unknown resource.

    Raises `StatusError` for a method or subresource that the resource does not have.
    """
    segments = path.strip("/").split("/")
    if "%" in path:
        segments = [unquote(segment) for segment in segments]
    if segments[0] == "api" and len(segments) > 2:  # noqa: PLR2004 - /api/v1/RESOURCE
        group, version, rest = "", segments[1], segments[2:]
    elif segments[0] == "apis" and len(segments) > 3:  # noqa: PLR2004 - /apis/GROUP/VERSION/RESOURCE
        group, version, rest = segments[1], segments[2], segments[3:]
    else:
        return None
    if (api_group := catalogue.groups().get(group)) is None:
        return None
    if rest[0] == "watch" and len(rest) > 1:
        rest, query = rest[1:], QueryParameters(watch="true")  # the deprecated `/watch/` prefix
    kinds = api_group.by_resource
    kind = kinds.get((version, rest[2])) if rest[0] == "namespaces" and rest[2:] else None
    if kind is not None and kind.is_namespaced:
        namespace, rest = rest[1], rest[2:]
    else:
        namespace, kind = "", kinds.get((version, rest[0]))
    name, subresource = [*rest, "", ""][1:3]
    # Only a proxy has further segments: the proxied path.
    if kind is None or (rest[3:] and subresource != "proxy"):
        return None
    verb = _resolve_supported_verb(kind, method, name, subresource, query)
    if verb == "deletecollection" and kind.is_namespaced and not namespace:
        raise _method_not_allowed_error()
    return ResourceRequest(kind, verb, namespace, name, subresource)


def parse_object_path_after_prefix(
    catalogue: KindCatalogue, path: str, prefix: str
) -> ResourceRequest:
    """Parse the API path that follows `prefix` as a `get` of an object. Raises `StatusError`."""
    target = resolve_resource_request(catalogue, "GET", path, QueryParameters())
    if target is None or "watch" not in target.kind.verbs:
        raise StatusError("NotFound", "this server does not store objects of this resource")
    is_object = target.verb == "get" and not target.subresource
    if not is_object or target.kind.is_namespaced != bool(target.namespace):
        raise bad_request(f"{prefix} must be followed by the path of one object")
    return target


def parse_request_info(method: str, path: str, query: QueryParameters) -> RequestInfo:
    """Parse the method and URL of a request, like upstream's `NewRequestInfo`."""
    match [unquote(segment) for segment in path.strip("/").split("/")]:
        case ["api", version, *rest] if rest:
            group = ""
        case ["apis", group, version, *rest] if rest:
            pass
        case _:
            return RequestInfo(method.lower())
    verb = _REQUEST_INFO_VERBS.get(method, method.lower())
    if rest[0] == "watch" and rest[1:]:
        verb, rest = "watch", rest[1:]
    namespace = ""
    if rest[0] == "namespaces" and rest[1:]:
        namespace = rest[1]
        if rest[2:] and rest[2] not in _NAMESPACE_SUBRESOURCES:
            rest = rest[2:]
    resource, name, subresource = [*rest, "", ""][:3]
    if verb == "get" and query.get_bool("watch") and not subresource:
        verb = "watch"
    elif not name:
        verb = {"get": "list", "delete": "deletecollection"}.get(verb, verb)
    return RequestInfo(verb, group, version, resource, subresource, namespace, name)


def parse_unknown_resource_request(
    method: str, path: str, query: QueryParameters
) -> ResourceRequest | None:
    """Return the authorization attributes of a request for an aggregated or unknown resource.

    None for a non-resource URL, such as a discovery document.
    """
    info = parse_request_info(method, path, query)
    if not info.resource:
        return None
    kind: ResourceKind = ResourceKind(
        group=info.group,
        version=info.version,
        resource=info.resource,
        kind="",
        is_namespaced=bool(info.namespace),
        verbs=(),
    )
    return ResourceRequest(kind, info.verb, info.namespace, info.name, info.subresource)


def _resolve_supported_verb(
    kind: ResourceKind, method: str, name: str, subresource: str, query: QueryParameters
) -> str:
    if method == "GET" or (subresource == "proxy" and method in ("HEAD", "OPTIONS")):
        verb = "get" if name else "list"
        if query.get_bool("watch") and not subresource:
            verb = "watch"
    else:
        verb = _VERBS.get(method, "")
        if verb == "delete" and not name:
            verb = "deletecollection"
    served = kind.subresources.get(subresource)
    if subresource and served is None:
        raise path_not_found_error()
    is_misplaced = verb == "create" and name and not subresource
    if is_misplaced or verb not in (kind.verbs if served is None else served.verbs):
        raise _method_not_allowed_error()
    return verb


def _method_not_allowed_error() -> StatusError:
    message = "the server does not allow this method on the requested resource"
    return StatusError("MethodNotAllowed", message)
