"""The REST routes below `/api/v1/alerts`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

from decube.access.guarded_mode import ACCEPTS
from decube.access.users import ANONYMOUS
from decube.alerts.types import (
    AlertList,
    ListedReceiver,
    ReceiverDraft,
    ReceiverList,
    Silence,
    SilenceDraft,
    SilenceList,
)
from decube.client.routes import ALERT_RECEIVERS, ALERT_SERVERS, ALERT_SILENCES, ALERTS
from decube.kit.errors import Unauthenticated
from decube.serving.rest.access import set_object, user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.openapi.schemas import NON_EMPTY_STRING
from decube.serving.rest.parameters import Path, Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routing import STORE_ERRORS, delete, get, post, put

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.alerts.service import Alerts

Name = Annotated[str, Path("The name.", schema=NON_EMPTY_STRING)]
SilenceId = Annotated[str, Path("The id of the silence.", name="id", schema=NON_EMPTY_STRING)]
Test = Annotated[bool, Query("Send a test message first, and change nothing if it fails.")]


class AlertRoutes:
    """The handlers of the routes. `admits_anonymous` is false on a server that is merely open."""

    def __init__(self, alerts: Alerts, admits_anonymous: Callable[[], bool]) -> None:
        self._alerts = alerts
        self._admits_anonymous = admits_anonymous

    @get(ALERTS, needs("list", "alerts"), errors=STORE_ERRORS)
    async def list_alerts(self) -> AlertList:
        """List the alerts that fire, and those resolved within an hour."""
        return await self._alerts.list_alerts()

    @get(ALERT_RECEIVERS, needs("list", "alertreceivers"), errors=STORE_ERRORS)
    async def list_alert_receivers(self, scope: Scope) -> ReceiverList:
        """List the receivers of alerts, without their secrets."""
        self._require_user(scope)
        return ReceiverList(receivers=await self._alerts.list_receivers())

    @put(
        f"{ALERT_RECEIVERS}/{{name}}",
        needs("update", "alertreceivers", name="name"),
        example={"destination": {"type": "mail", "to": ["ops@example.com"]}},
        errors=STORE_ERRORS,
    )
    async def set_alert_receiver(
        self, scope: Scope, name: Name, body: ReceiverDraft, *, test: Test = False
    ) -> ListedReceiver:
        """Create or replace a receiver of alerts.

        It learns the problems of the whole cluster. Without access control, only the owner may
        manage receivers.
        """
        self._require_user(scope)
        return await self._alerts.set_receiver(name, body, test=test)

    @post(
        f"{ALERT_RECEIVERS}/{{name}}/test",
        needs("update", "alertreceivers", name="name"),
        errors=(404, *STORE_ERRORS),
    )
    async def test_alert_receiver(self, scope: Scope, name: Name) -> ListedReceiver:
        """Send a test message. If the receiver does not accept it, the error 400 says why."""
        self._require_user(scope)
        return await self._alerts.test_receiver(name)

    @delete(
        f"{ALERT_RECEIVERS}/{{name}}",
        needs("delete", "alertreceivers", name="name"),
        errors=STORE_ERRORS,
    )
    async def delete_alert_receiver(self, scope: Scope, name: Name) -> Deleted:
        """Delete a receiver of alerts, and the messages that wait for it."""
        self._require_user(scope)
        return Deleted(await self._alerts.delete_receiver(name))

    @get(ALERT_SILENCES, needs("list", "silences"), errors=STORE_ERRORS)
    async def list_silences(self) -> SilenceList:
        """List the silences that have not ended."""
        return SilenceList(silences=await self._alerts.list_silences())

    @post(
        ALERT_SILENCES,
        needs("create", "silences"),
        example={"match": {"kind": "Node", "name": "worker-1"}, "duration_seconds": 7200},
        status=201,
        errors=STORE_ERRORS,
    )
    async def create_silence(self, scope: Scope, body: SilenceDraft) -> Silence:
        """Silence alerts for some time. Those that still fire at its end are sent then."""
        self._require_user(scope)
        silence = await self._alerts.create_silence(body, user_of(scope).name)
        set_object(scope, silence.id)
        return silence

    @delete(f"{ALERT_SILENCES}/{{id}}", needs("delete", "silences", name="id"), errors=STORE_ERRORS)
    async def delete_silence(self, scope: Scope, silence_id: SilenceId) -> Deleted:
        """End a silence."""
        self._require_user(scope)
        return Deleted(await self._alerts.delete_silence(silence_id))

    @delete(
        f"{ALERT_SERVERS}/{{name}}", needs("delete", "alerts", name="name"), errors=STORE_ERRORS
    )
    async def forget_server(self, scope: Scope, name: Name) -> Deleted:
        """Stop expecting reports of a server that is gone for good, which resolves its alerts."""
        self._require_user(scope)
        return Deleted(await self._alerts.forget_server(name))

    def _require_user(self, scope: Scope) -> None:
        """Reject strangers: a receiver of theirs would outlast the time when the server is open."""
        if user_of(scope).name == ANONYMOUS.name and not self._admits_anonymous():
            raise Unauthenticated(
                "without access control, only the owner of the server may manage alerts",
                reason="guarded",
                accepts=ACCEPTS,
                hint="run this on the server's machine, or see `decube manual access`",
            )
