"""The REST routes of triggers: `/api/v1/triggers`, and the public one for their deliveries."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
from msgspec import UNSET, UnsetType

from decube.access.permissions import Attributes, Permission
from decube.jobs.api.rest.authentication import JobNamespace, ListedNamespace
from decube.jobs.api.rest.runs import choice_view_of
from decube.jobs.namespaces import GLOBAL, namespace_of, qualify, short_name
from decube.jobs.triggers.receiver import DeliveryResult
from decube.jobs.triggers.service import SecretRotation, TriggerChange, TriggerCreation
from decube.jobs.triggers.types import PayloadCondition, Scheme, Trigger
from decube.jobs.types import MachineChoice
from decube.serving.rest.access import set_action, set_object, set_user, user_of
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.headers import headers_of
from decube.serving.rest.parameters import ContinueToken, Limit, Path
from decube.serving.rest.permissions import PUBLIC_ROUTE, needs
from decube.serving.rest.responses import Deleted, json_response
from decube.serving.rest.routing import STORE_ERRORS, delete, get, post, put

if TYPE_CHECKING:
    from decube.jobs.triggers.receiver import DeliveryReceiver
    from decube.jobs.triggers.service import TriggerService

_DELIVERIES: Final = "/api/v1/triggers/{name}/deliveries"
_TEAM_DELIVERIES: Final = "/api/v1/namespaces/{namespace}/triggers/{name}/deliveries"
"""Not a query parameter: the route ignores those."""
_DELIVER: Final = Permission("create", "triggers/deliveries")
_UPDATE: Final = needs("update", "triggers", name="name")
_WRITE_ERRORS: Final = (404, 409, *STORE_ERRORS)
_EXAMPLE: Final = {"from_payload": {"name": "sender.login"}}

TriggerNamespace = Annotated[str, Path("The trigger's namespace.", example="shop")]
TriggerName = Annotated[str, Path("The trigger's name.", example="on-push")]


class TriggerView(msgspec.Struct, frozen=True, kw_only=True):
    """A trigger as the API returns it, without its secret. Senders post to `path`.

    `last_time`, `last_result` and `last_reason` describe the latest correctly signed delivery, and
    `last_run` is the latest run.
    """

    name: str
    job: str
    scheme: Scheme
    path: str
    arguments: dict[str, str]
    from_payload: dict[str, str]
    conditions: tuple[PayloadCondition, ...]
    paused: bool
    user: str
    has_secret: bool
    secret_created_at: str
    previous_secret_expires_at: str
    last_time: str
    last_result: str
    last_reason: str
    last_run: str
    created_at: str
    resource_version: str
    namespace: str | UnsetType = UNSET
    machines: MachineChoice | UnsetType = UNSET


class TriggerFound(msgspec.Struct, frozen=True, omit_defaults=True):
    """The response with one trigger. Only the response that generates a `secret` contains it."""

    trigger: TriggerView
    secret: str = ""


class TriggerList(msgspec.Struct, frozen=True):
    """A page of triggers. `continue` is the token of the next one, or "".

    `unreadable` is the number of omitted keys whose value is not a trigger, and `unreadable_names`
    contains the first of them.
    """

    triggers: list[TriggerView]
    count: int
    continue_token: str = msgspec.field(name="continue", default="")
    unreadable: int = 0
    unreadable_names: tuple[str, ...] = ()


def trigger_view_of(trigger: Trigger) -> TriggerView:
    """Convert a stored trigger to its API representation."""
    meta, spec, status = trigger.metadata, trigger.spec, trigger.status
    namespace = namespace_of(meta.name)
    path = _TEAM_DELIVERIES if namespace else _DELIVERIES
    return TriggerView(
        name=meta.name,
        job=spec.job,
        scheme=spec.scheme,
        path=path.format(namespace=namespace, name=short_name(meta.name)),
        namespace=namespace or UNSET,
        arguments=spec.arguments,
        from_payload=spec.from_payload,
        conditions=spec.conditions,
        machines=choice_view_of(spec.machines),
        paused=spec.paused,
        user=spec.user,
        has_secret=bool(spec.secrets),
        secret_created_at=spec.secret_created_at,
        previous_secret_expires_at=spec.previous_secret_expires_at,
        last_time=status.last_time,
        last_result=status.last_result,
        last_reason=status.last_reason,
        last_run=status.last_run,
        created_at=meta.creation_timestamp,
        resource_version=str(meta.resource_version),
    )


def trigger_response(trigger: Trigger, secret: str = "") -> TriggerFound:
    """Return the response with one trigger."""
    return TriggerFound(trigger_view_of(trigger), secret)


class TriggerRoutes:
    """The handlers of the routes that manage triggers."""

    def __init__(self, triggers: TriggerService) -> None:
        self._triggers = triggers

    @get("/api/v1/triggers", needs("list", "triggers"), errors=(410, *STORE_ERRORS))
    async def list_triggers(
        self, limit: Limit = 0, continue_token: ContinueToken = "", namespace: ListedNamespace = ""
    ) -> TriggerList:
        """List triggers."""
        page = await self._triggers.list(limit, continue_token, namespace=namespace)
        views = [trigger_view_of(trigger) for trigger in page.items]
        return TriggerList(
            views, len(views), page.continue_token, page.unreadable, page.unreadable_names
        )

    @post(
        "/api/v1/triggers",
        needs("create", "triggers"),
        example={"name": "on-push", "job": "hello", "scheme": "github", **_EXAMPLE},
        status=201,
        errors=_WRITE_ERRORS,
    )
    async def create_trigger(
        self, scope: Scope, body: TriggerCreation, namespace: JobNamespace = ""
    ) -> TriggerFound:
        """Create a trigger that runs a job for each signed webhook.

        Its runs belong to the user of this request. A generated secret is returned only once.
        """
        set_object(scope, body.name)
        body = msgspec.structs.replace(body, name=qualify(namespace, body.name))
        return trigger_response(*await self._triggers.create(body, user_of(scope)))

    @get(
        "/api/v1/triggers/{name}",
        needs("get", "triggers", name="name"),
        errors=(404, *STORE_ERRORS),
    )
    async def get_trigger(self, name: TriggerName, namespace: JobNamespace = "") -> TriggerFound:
        """Read a trigger."""
        return trigger_response(await self._triggers.get(qualify(namespace, name)))

    @put("/api/v1/triggers/{name}", _UPDATE, example=_EXAMPLE, errors=_WRITE_ERRORS)
    async def update_trigger(
        self, scope: Scope, name: TriggerName, body: TriggerChange, namespace: JobNamespace = ""
    ) -> TriggerFound:
        """Change fields of a trigger.

        Absent fields are unchanged. Its runs then belong to the user of this request.
        """
        name = qualify(namespace, name)
        return trigger_response(await self._triggers.update(name, body, user_of(scope)))

    @delete(
        "/api/v1/triggers/{name}",
        needs("delete", "triggers", name="name"),
        errors=(409, *STORE_ERRORS),
    )
    async def delete_trigger(self, name: TriggerName, namespace: JobNamespace = "") -> Deleted:
        """Delete a trigger.

        Its runs are kept.
        """
        return Deleted(await self._triggers.delete(qualify(namespace, name)))

    @post(
        "/api/v1/triggers/{name}/rotate",
        _UPDATE,
        example={"keep_previous_seconds": 3600},
        errors=_WRITE_ERRORS,
    )
    async def rotate_trigger_secret(
        self,
        scope: Scope,
        name: TriggerName,
        body: SecretRotation | None,
        namespace: JobNamespace = "",
    ) -> TriggerFound:
        """Replace the secret of a trigger.

        Its runs then belong to the user of this request. A generated secret is returned only once.
        """
        name, rotation = qualify(namespace, name), body or SecretRotation()
        return trigger_response(*await self._triggers.rotate(name, rotation, user_of(scope)))

    @post("/api/v1/triggers/{name}/pause", _UPDATE, errors=_WRITE_ERRORS)
    async def pause_trigger(
        self, scope: Scope, name: TriggerName, namespace: JobNamespace = ""
    ) -> TriggerFound:
        """Pause a trigger.

        Deliveries during the pause never start a run.
        """
        name = qualify(namespace, name)
        trigger = await self._triggers.set_paused(name, user_of(scope), paused=True)
        return trigger_response(trigger)

    @post("/api/v1/triggers/{name}/resume", _UPDATE, errors=_WRITE_ERRORS)
    async def resume_trigger(
        self, scope: Scope, name: TriggerName, namespace: JobNamespace = ""
    ) -> TriggerFound:
        """Resume a trigger."""
        name = qualify(namespace, name)
        trigger = await self._triggers.set_paused(name, user_of(scope), paused=False)
        return trigger_response(trigger)


_post_delivery: Final = partial(
    post,
    permission=PUBLIC_ROUTE,
    status=201,
    other_statuses=(200,),
    errors=_WRITE_ERRORS,
    response=DeliveryResult,
    binary_body=True,
    ignores_query=True,
)


class DeliveryRoutes:
    """The handler of webhooks. Their signature authenticates them, so they need no token."""

    def __init__(self, receiver: DeliveryReceiver) -> None:
        self._receiver = receiver

    @_post_delivery(_DELIVERIES)
    async def deliver_webhook(self, scope: Scope, name: TriggerName, body: bytes) -> ASGIApp:
        """Receive a webhook, signed as the trigger's scheme requires.

        201 means that it has started a run, 200 that it is a duplicate or is ignored.
        """
        return await self.deliver_team_webhook(scope, GLOBAL, name, body)

    @_post_delivery(_TEAM_DELIVERIES)
    async def deliver_team_webhook(
        self, scope: Scope, namespace: TriggerNamespace, name: TriggerName, body: bytes
    ) -> ASGIApp:
        """Receive a webhook for a trigger in a namespace."""
        qualified = qualify(namespace, name)
        set_action(scope, Attributes(_DELIVER, namespace))
        set_object(scope, name)
        delivery = await self._receiver.verify(qualified, headers_of(scope), body)
        set_user(scope, delivery.trigger.spec.owner)
        result = await self._receiver.handle(delivery)
        return json_response(201 if result.result == "started" else 200, result)
