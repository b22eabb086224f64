"""The verb and object of a request by its URL alone, like `NewRequestInfo` of Kubernetes.

The audit log needs them also for requests that are rejected before their resource is looked up, or
whose resource does not exist.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import unquote

if TYPE_CHECKING:
    from decube.parts.orchestrator.apiserver.request import Query

_REQUEST_INFO_VERBS: Final = {"GET": "get", "HEAD": "get", "POST": "create", "PUT": "update"}
_NAMESPACE_SUBRESOURCES: Final = ("status", "finalize")


class RequestInfo(NamedTuple):
    """A parsed request URL. Without a `resource`, `verb` is the HTTP method in lower case."""

    verb: str
    group: str = ""
    version: str = ""
    resource: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""


def request_info(method: str, path: str, query: Query) -> RequestInfo:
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
    if verb == "get" and query.flag("watch") and not subresource:
        verb = "watch"
    elif not name:
        verb = {"get": "list", "delete": "deletecollection"}.get(verb, verb)
    return RequestInfo(verb, group, version, resource, subresource, namespace, name)
