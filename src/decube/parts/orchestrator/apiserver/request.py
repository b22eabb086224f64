"""What a request wants, from its method, path and query.

/api/v1/namespaces/NAMESPACE/pods/NAME/log      /apis/apps/v1/deployments
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import parse_qsl, unquote

from decube.kit.document_limits import DIGITS_MAX
from decube.parts.orchestrator.model.errors import StatusError, bad_request

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.registry.cache.catalogue import Catalogue

_VERBS: Final = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
_NAMESPACES: Final = "namespaces"
_PROXY: Final = "proxy"
_FALSE: Final = frozenset({"", "0", "f", "false"})


class Query(dict[str, str]):
    """The parameters of a URL. The last one of a name counts."""

    def flag(self, name: str) -> bool:
        """Return whether a parameter is set to true."""
        return self.get(name, "").lower() not in _FALSE

    def number(self, name: str) -> int:
        """Return a number, 0 without one. Raises `StatusError`."""
        text = self.get(name, "") or "0"
        if not text.isdecimal() or not text.isascii() or len(text) > DIGITS_MAX:
            raise bad_request(f'the parameter {name} is not a number: "{text}"')
        return int(text)


class Target(NamedTuple):
    """The object or objects of a request. `verb` is that of permissions."""

    kind: ResourceKind
    verb: str
    namespace: str = ""
    name: str = ""
    subresource: str = ""

    @property
    def place(self) -> tuple[str, str]:
        """The namespace and name of the object."""
        return self.namespace, self.name


def query_of(text: bytes) -> Query:
    """Read a query string."""
    if not text:
        return Query()
    return Query(parse_qsl(text.decode("latin-1"), keep_blank_values=True))


def target_of(catalogue: Catalogue, method: str, path: str, query: Query) -> Target | None:
    """Return what a request is about; None if its path has no known resource.

    Raises `StatusError` for a method that the resource does not have.
    """
    parts = path.strip("/").split("/")
    if "%" in path:
        parts = [unquote(part) for part in parts]
    if parts[0] == "api" and len(parts) > 2:  # noqa: PLR2004 - /api/v1/RESOURCE
        group, version, rest = "", parts[1], parts[2:]
    elif parts[0] == "apis" and len(parts) > 3:  # noqa: PLR2004 - /apis/GROUP/VERSION/RESOURCE
        group, version, rest = parts[1], parts[2], parts[3:]
    else:
        return None
    namespace = ""
    if rest[0] == "watch" and len(rest) > 1:
        rest, query = rest[1:], Query(watch="true")  # the old form of a watch
    if rest[0] == _NAMESPACES and len(rest) > 2 and _is_scope(catalogue, group, version, rest[2]):  # noqa: PLR2004
        namespace, rest = rest[1], rest[2:]
    kind = catalogue.find(group, version, rest[0])
    if rest[2:3] == [_PROXY]:
        rest = rest[:3]  # What follows is a path in the pod.
    if kind is None or len(rest) > 3 or (namespace and not kind.is_namespaced):  # noqa: PLR2004
        return None
    name, subresource = [*rest[1:], "", ""][:2]
    verb = _verb(kind, method, name, subresource, query)
    if verb == "deletecollection" and kind.is_namespaced and not namespace:
        raise _not_allowed()
    return Target(kind, verb, namespace, name, subresource)


def _is_scope(catalogue: Catalogue, group: str, version: str, resource: str) -> bool:
    """Tell `namespaces/A/pods` from `namespaces/A/status`."""
    found = catalogue.find(group, version, resource)
    return found is not None and found.is_namespaced


def _verb(kind: ResourceKind, method: str, name: str, subresource: str, query: Query) -> str:
    if method == "GET":
        verb = "get" if name else "list"
        if query.flag("watch") and not subresource:
            verb = "watch"
    else:
        verb = _VERBS.get(method, "")
        if verb == "delete" and not name:
            verb = "deletecollection"
    part = kind.subresources.get(subresource)
    if subresource and part is None:
        raise StatusError("NotFound", "the server could not find the requested resource")
    is_misplaced = verb == "create" and name and not subresource
    if is_misplaced or verb not in (kind.verbs if part is None else part.verbs):
        raise _not_allowed()
    return verb


def _not_allowed() -> StatusError:
    text = "the server does not allow this method on the requested resource"
    return StatusError("MethodNotAllowed", text)
