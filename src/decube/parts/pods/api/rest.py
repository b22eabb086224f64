"""The routes of pods: `/api/v1/pods` and `/api/v1/pods/{name}`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from litestar import delete, get, post, put
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope
from msgspec import UNSET, UnsetType

from decube.kit.errors import Invalid
from decube.model.names import NAMESPACE_DEFAULT, shown
from decube.model.selector_text import parse_selector
from decube.parts.pods.api.shapes import (
    PodCreation,
    PodFound,
    PodList,
    PodStored,
    PodUpdate,
)
from decube.parts.pods.api.watch_stream import WatchStream
from decube.parts.pods.service import PodChange, PodDraft
from decube.parts.pods.types import PodView, view_of
from decube.serving.rest.access import set_object, user_of
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.conditional_writes import read_condition
from decube.serving.rest.conditions import CHECKS_CONDITIONS
from decube.serving.rest.permissions import needs
from decube.serving.rest.queries import read_boolean, read_count, read_is_local, read_query
from decube.serving.rest.responses import Deleted, Header, json_response

if TYPE_CHECKING:
    from collections.abc import Mapping

    from litestar.handlers import HTTPRouteHandler

    from decube.access.permissions import Verb
    from decube.parts.pods.service import Pods
    from decube.parts.pods.types import Pod
    from decube.serving.rest.permissions import Needs
    from decube.serving.rest.routes import RestStreams

LIST_PATH = "/api/v1/pods"
POD_PATH = "/api/v1/pods/{name:str}"
LIST_PARAMETERS = (
    "namespace",
    "label_selector",
    "limit",
    "continue",
    "watch",
    "resource_version",
    "consistency",
)
POD_PARAMETERS = ("namespace", "consistency")
CHANGE_PARAMETERS = ("namespace", "resource_version")

_OK, _CREATED = 200, 201
_CONDITIONAL = {CHECKS_CONDITIONS: True}
_LIST = needs("list", "pods", group="", namespace="query", can_watch=True)
_CREATE = needs("create", "pods", group="", namespace="body")
_creations = BodyReader(PodCreation)
_updates = BodyReader(PodUpdate)


class PodRoutes:
    """Request handlers."""

    def __init__(self, pods: Pods, streams: RestStreams) -> None:
        self._pods = pods
        self._streams = streams

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        return [
            get(LIST_PATH, opt=_LIST)(self.list_pods),
            post(LIST_PATH, opt=_CREATE)(self.create_pod),
            get(POD_PATH, opt=_of_pod("get"))(self.get_pod),
            put(POD_PATH, opt={**_of_pod("update"), **_CONDITIONAL})(self.update_pod),
            delete(POD_PATH, status_code=_OK, opt={**_of_pod("delete"), **_CONDITIONAL})(
                self.delete_pod
            ),
        ]

    async def get_pod(self, scope: Scope) -> ASGIApp:
        """Read a pod."""
        parameters = read_query(scope, POD_PARAMETERS)
        namespace = parameters.get("namespace", NAMESPACE_DEFAULT)
        local = read_is_local(parameters)
        view = view_of(await self._pods.get(namespace, scope["path_params"]["name"], local=local))
        return json_response(_OK, PodFound(view), _etag(view))

    async def list_pods(self, scope: Scope) -> ASGIApp:
        """Read a page of pods, or watch them."""
        parameters = read_query(scope, LIST_PARAMETERS)
        if read_boolean(parameters, "watch"):
            return self._watch(parameters)
        if parameters.get("resource_version"):
            raise Invalid(
                "resource_version needs watch=true: for pages of a list, use continue",
                field="resource_version",
            )
        page = await self._pods.list(
            parameters.get("namespace", ""),
            parse_selector(parameters.get("label_selector", "")),
            limit=read_count(parameters, "limit"),
            continue_token=parameters.get("continue", ""),
            local=read_is_local(parameters),
        )
        pods = [view_of(pod) for pod in page.items]
        return json_response(
            _OK,
            PodList(
                pods,
                len(pods),
                str(page.resource_version),
                page.continue_token,
                page.unreadable,
                page.unreadable_names,
            ),
        )

    async def create_pod(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Create a pod."""
        read_query(scope, ())
        creation = await _creations.read_large(scope, body)
        set_object(scope, creation.name)
        if not creation.name:
            raise Invalid("name is required", field="name")
        if creation.resource_version not in ("", "0"):
            raise Invalid(
                "resource_version must be empty: a new pod has none",
                field="resource_version",
            )
        draft = PodDraft(
            name=creation.name,
            namespace=creation.namespace,
            status=creation.status,
            node_name=creation.node_name,
            labels=creation.labels,
            annotations=creation.annotations,
        )
        view = view_of(await self._pods.create(draft))
        return json_response(_CREATED, PodStored(view), _etag(view))

    async def update_pod(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Change fields of a pod."""
        parameters = read_query(scope, CHANGE_PARAMETERS)
        namespace = parameters.get("namespace") or NAMESPACE_DEFAULT
        name = scope["path_params"]["name"]
        update = await _updates.read_large(scope, body)
        _check_same("name", update.name, name)
        _check_same(
            "namespace",
            NAMESPACE_DEFAULT if update.namespace == "" else update.namespace,
            namespace,
        )
        change = PodChange(
            status=update.status,
            node_name=update.node_name,
            labels=update.labels,
            annotations=update.annotations,
        )
        condition = read_condition(
            scope, parameters.get("resource_version", ""), update.resource_version
        )

        async def write(version: str) -> Pod:
            return await self._pods.update(
                namespace, name, change, resource_version=version, user=user_of(scope)
            )

        read = partial(self._pods.get, namespace, name)
        view = view_of(await condition.write("pod", read, write))
        return json_response(_OK, PodStored(view), _etag(view))

    async def delete_pod(self, scope: Scope) -> ASGIApp:
        """Delete a pod."""
        parameters = read_query(scope, CHANGE_PARAMETERS)
        namespace, name = parameters.get("namespace", ""), scope["path_params"]["name"]
        condition = read_condition(scope, parameters.get("resource_version", ""))

        async def write(version: str) -> bool:
            return await self._pods.delete(
                namespace, name, resource_version=version, user=user_of(scope)
            )

        read = partial(self._pods.get, namespace, name)
        return json_response(_OK, Deleted(await condition.write("pod", read, write)))

    def _watch(self, parameters: Mapping[str, str]) -> ASGIApp:
        for name in ("limit", "continue"):
            if name in parameters:
                raise Invalid(f"{name} cannot be combined with watch=true", field=name)
        seen = parameters.get("resource_version", "")
        watch = self._pods.watch(
            parameters.get("namespace", ""),
            parse_selector(parameters.get("label_selector", "")),
            resource_version=seen,
        )
        return WatchStream(watch, None if seen in ("", "0") else seen, self._streams)


def _of_pod(verb: Verb) -> dict[str, Needs]:
    return needs(verb, "pods", group="", name="name", namespace="query")


def _etag(view: PodView) -> Header:
    return (b"etag", f'"{view.resource_version}"'.encode())


def _check_same(field: str, given: str | UnsetType, addressed: str) -> None:
    if given is not UNSET and given != addressed:
        raise Invalid(
            f"{field} {shown(given)} differs from {shown(addressed)} in the URL: it cannot change",
            field=field,
        )
