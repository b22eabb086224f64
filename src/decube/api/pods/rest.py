"""The REST routes of pods: `/api/v1/pods` and `/api/v1/pods/{name}`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Annotated, Final

from msgspec import UNSET, UnsetType

from decube.api.pods.bodies import (
    BookmarkLine,
    PodChangeLine,
    PodCreation,
    PodFound,
    PodList,
    PodStored,
    PodUpdate,
)
from decube.api.pods.service import PodChange, PodDraft, Pods
from decube.api.pods.types import PHASE_LENGTH_MAX, Pod, view_of
from decube.api.pods.watch_stream import ErrorLine, WatchStream
from decube.kit.errors import Invalid
from decube.model import labels, names
from decube.model.names import NAMESPACE_DEFAULT, quoted
from decube.model.selector import parse_selector
from decube.serving.rest.access import set_object, user_of
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.openapi.schemas import ANNOTATIONS, PRINTABLE, label_map
from decube.serving.rest.parameters import (
    RESOURCE_VERSION_SCHEMA,
    ContinueToken,
    ExpectedVersion,
    LabelSelector,
    Limit,
    Path,
    Query,
    Schema,
)
from decube.serving.rest.permissions import RoutePermission, needs
from decube.serving.rest.preconditions import etag_header, read_condition
from decube.serving.rest.responses import Deleted, json_response
from decube.serving.rest.routing import STORE_ERRORS, RestStreams, delete, get, post, put

if TYPE_CHECKING:
    from decube.access.permissions import Verb


def _parse_consistency(name: str, value: str) -> bool:
    """Return whether the server may read from its own copy."""
    value = value.lower()
    if value not in ("strong", "local"):
        raise Invalid(f"{name} {quoted(value)} is neither strong nor local", field=name)
    return value == "local"


_NAMESPACE_SCHEMA: Final = {"$ref": "#/components/schemas/Namespace"}
PodName = Annotated[
    str,
    Path(
        "The pod's name, a DNS-1123 subdomain.",
        schema={"$ref": "#/components/schemas/Name"},
        example="web",
    ),
]
PodNamespace = Annotated[
    str,
    Query(f"The pod's namespace; empty means `{NAMESPACE_DEFAULT}`.", schema=_NAMESPACE_SCHEMA),
]
ReadNamespace = Annotated[
    str,
    Query(
        f"The pod's namespace; empty means `{NAMESPACE_DEFAULT}`.",
        schema=_NAMESPACE_SCHEMA,
        strip=True,
    ),
]
NamespaceFilter = Annotated[
    str,
    Query(
        f"A namespace; empty means `{NAMESPACE_DEFAULT}`, and `*` all.",
        schema={"anyOf": [_NAMESPACE_SCHEMA, {"const": "*"}]},
        strip=True,
    ),
]
LocalRead = Annotated[
    bool,
    Query(
        "`strong` (the default) contains every acknowledged write; a standby asks its primary. "
        "`local` reads the server's own copy, which can be stale on a standby.",
        name="consistency",
        schema={"enum": ["strong", "local"]},
        parse=_parse_consistency,
    ),
]
IsWatch = Annotated[bool, Query("Send changes as JSON lines. Not with `limit` and `continue`.")]
WatchVersion = Annotated[
    str,
    Query(
        "With `watch`: the last version seen. Without it, existing pods come first.",
        schema=RESOURCE_VERSION_SCHEMA,
        strip=True,
    ),
]


def _needs_pod(verb: Verb) -> RoutePermission:
    return needs(verb, "pods", group="", name="name", namespace="query")


class PodRoutes:
    """The handlers of the pod routes."""

    def __init__(self, pods: Pods, streams: RestStreams) -> None:
        self._pods = pods
        self._streams = streams

    @get(
        "/api/v1/pods",
        needs("list", "pods", group="", namespace="query", can_watch=True),
        response={
            "application/json": PodList,
            "application/x-ndjson": {"oneOf": [PodChangeLine, BookmarkLine, ErrorLine]},
        },
        errors=(410, *STORE_ERRORS),
    )
    async def list_pods(
        self,
        *,
        namespace: NamespaceFilter = "",
        label_selector: LabelSelector = "",
        limit: Limit | None = None,
        continue_token: ContinueToken | None = None,
        watch: IsWatch = False,
        resource_version: WatchVersion = "",
        local: LocalRead = False,
    ) -> PodList | ASGIApp:
        """List pods, or watch them.

        A list has pages, all at the revision of the first. Pass `continue` of each response until
        it is empty. A page can have fewer pods than `limit`.

        With `watch=true` the response is an endless stream of JSON lines. Without
        `resource_version` it starts with the existing pods as `ADDED` and one `BOOKMARK`; then each
        change is a line. Resume after the last `resource_version` that you received, of a change or
        a `BOOKMARK`: no change is lost or repeated. An `ERROR` line is the last one. After
        `compacted`, start again without `resource_version`.
        """
        if watch:
            for name, value in (("limit", limit), ("continue", continue_token)):
                if value is not None:
                    raise Invalid(f"{name} cannot be combined with watch=true", field=name)
            events = self._pods.watch(
                namespace, parse_selector(label_selector), resource_version=resource_version
            )
            resume_after = None if resource_version in ("", "0") else resource_version
            return WatchStream(events, resume_after, self._streams)
        if resource_version:
            raise Invalid(
                "resource_version needs watch=true: for pages of a list, use continue",
                field="resource_version",
            )
        page = await self._pods.list(
            namespace,
            parse_selector(label_selector),
            limit=limit or 0,
            continue_token=continue_token or "",
            local=local,
        )
        pods = [view_of(pod) for pod in page.items]
        return PodList(
            pods,
            len(pods),
            str(page.resource_version),
            page.continue_token,
            page.unreadable,
            page.unreadable_names,
        )

    @post(
        "/api/v1/pods",
        needs("create", "pods", group="", namespace="body"),
        example={"name": "web", "status": "running", "labels": {"app": "nginx"}},
        status=201,
        response=PodStored,
        etag=True,
        errors=(409, *STORE_ERRORS),
    )
    async def create_pod(self, scope: Scope, body: PodCreation) -> ASGIApp:
        """Create a pod."""
        set_object(scope, body.name)
        if not body.name:
            raise Invalid("name is required", field="name")
        if body.resource_version not in ("", "0"):
            raise Invalid(
                "resource_version must be empty: a new pod has none", field="resource_version"
            )
        draft = PodDraft(
            name=body.name,
            namespace=body.namespace,
            status=body.status,
            node_name=body.node_name,
            labels=body.labels,
            annotations=body.annotations,
        )
        view = view_of(await self._pods.create(draft))
        return json_response(201, PodStored(view), etag_header(view.resource_version))

    @get(
        "/api/v1/pods/{name}",
        _needs_pod("get"),
        response=PodFound,
        etag=True,
        errors=(404, *STORE_ERRORS),
    )
    async def get_pod(
        self,
        name: PodName,
        *,
        namespace: ReadNamespace = NAMESPACE_DEFAULT,
        local: LocalRead = False,
    ) -> ASGIApp:
        """Read a pod."""
        view = view_of(await self._pods.get(namespace, name, local=local))
        return json_response(200, PodFound(view), etag_header(view.resource_version))

    @put(
        "/api/v1/pods/{name}",
        _needs_pod("update"),
        example={"status": "ready", "labels": {"app": "nginx", "tier": "front"}},
        response=PodStored,
        etag=True,
        conditional=True,
        errors=(404, 409, *STORE_ERRORS),
    )
    async def update_pod(
        self,
        scope: Scope,
        name: PodName,
        body: PodUpdate,
        namespace: PodNamespace = "",
        version: ExpectedVersion = "",
    ) -> ASGIApp:
        """Change fields of a pod.

        Absent fields stay. `labels` and `annotations` are replaced as a whole. With
        `resource_version` (in the body or the query) or `If-Match`, the update succeeds only at
        that version. A pod with containers passes the permissions and admission of the Kubernetes
        API: `node_name` needs `pods/binding`, and `status` needs `pods/status`.
        """
        namespace = namespace or NAMESPACE_DEFAULT
        _validate_matches_url("name", body.name, name)
        body_namespace = NAMESPACE_DEFAULT if body.namespace == "" else body.namespace
        _validate_matches_url("namespace", body_namespace, namespace)
        change = PodChange(
            status=body.status,
            node_name=body.node_name,
            labels=body.labels,
            annotations=body.annotations,
        )
        condition = read_condition(scope, version, body.resource_version)

        async def write(expected_version: str) -> Pod:
            return await self._pods.update(
                namespace, name, change, resource_version=expected_version, user=user_of(scope)
            )

        read = partial(self._pods.get, namespace, name)
        view = view_of(await condition.write("pod", read, write))
        return json_response(200, PodStored(view), etag_header(view.resource_version))

    @delete(
        "/api/v1/pods/{name}", _needs_pod("delete"), conditional=True, errors=(409, *STORE_ERRORS)
    )
    async def delete_pod(
        self,
        scope: Scope,
        name: PodName,
        namespace: PodNamespace = "",
        version: ExpectedVersion = "",
    ) -> Deleted:
        """Delete a pod.

        `deleted` is false if the pod did not exist. A pod with containers stays until they have
        stopped and its finalizers are gone.
        """

        async def write(expected_version: str) -> bool:
            return await self._pods.delete(
                namespace, name, resource_version=expected_version, user=user_of(scope)
            )

        read = partial(self._pods.get, namespace, name)
        return Deleted(await read_condition(scope, version).write("pod", read, write))


def _validate_matches_url(field: str, in_body: str | UnsetType, in_url: str) -> None:
    if in_body is not UNSET and in_body != in_url:
        raise Invalid(
            f"{field} {quoted(in_body)} differs from {quoted(in_url)} in the URL: it cannot change",
            field=field,
        )


def refine_schemas(schemas: dict[str, Schema]) -> None:
    """Add the constraints that the types do not express to the OpenAPI schemas."""
    schemas["Name"] = _string_schema(names.SUBDOMAIN_PATTERN.pattern, names.SUBDOMAIN_LENGTH_MAX)
    schemas["Namespace"] = _string_schema(
        names.LABEL_PATTERN.pattern, names.LABEL_LENGTH_MAX, or_empty=True
    )
    schemas["ResourceVersion"] = {"type": "string", "pattern": "^[0-9]{0,18}$"}
    for body_type in (PodCreation, PodUpdate):
        properties = schemas[body_type.__name__]["properties"]
        name = names.SUBDOMAIN_PATTERN.pattern
        properties["name"] |= _string_schema(name, names.SUBDOMAIN_LENGTH_MAX)
        properties["namespace"] |= _NAMESPACE_SCHEMA
        properties["node_name"] |= _string_schema(name, names.SUBDOMAIN_LENGTH_MAX, or_empty=True)
        properties["status"] |= {"pattern": f"^{PRINTABLE}*$", "maxLength": PHASE_LENGTH_MAX}
        properties["labels"] |= label_map(
            _string_schema(labels.VALUE_PATTERN, labels.NAME_LENGTH_MAX)
        )
        properties["annotations"] |= ANNOTATIONS
        properties["resource_version"] |= RESOURCE_VERSION_SCHEMA
    schemas["PodCreation"]["required"] = ["name"]
    schemas["PodCreation"]["properties"]["resource_version"] |= {"enum": ["", "0"]}


def _string_schema(pattern: str, length_max: int, *, or_empty: bool = False) -> Schema:
    anchored = f"^({pattern})?$" if or_empty else f"^{pattern}$"
    return {"type": "string", "pattern": anchored, "maxLength": length_max}
