"""The REST routes with which a team manages the alerts of its namespace.

They have resources of their own, so that the built-in roles give nothing of the cluster's alerts.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Annotated, Final

from decube.alerts.rest import Name, SilenceId, Test
from decube.alerts.types import (
    AlertList,
    ListedReceiver,
    ReceiverDraft,
    ReceiverList,
    Silence,
    SilenceDraft,
    SilenceList,
)
from decube.client.routes import ALERTS
from decube.serving.rest.access import set_object, user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.openapi.schemas import NON_EMPTY_STRING
from decube.serving.rest.parameters import Path
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routing import STORE_ERRORS, delete, get, post, put

if TYPE_CHECKING:
    from decube.alerts.service import Alerts

Namespace = Annotated[str, Path("The namespace.", schema=NON_EMPTY_STRING)]
_ROOT: Final = f"{ALERTS}/namespaces/{{namespace}}"
_ERRORS: Final = (404, *STORE_ERRORS)
_needs: Final = partial(needs, namespace="path")


class TeamAlertRoutes:
    """The handlers. A server with a Namespace is guarded, so all users are known."""

    def __init__(self, alerts: Alerts) -> None:
        self._alerts = alerts

    @get(_ROOT, _needs("list", "teamalerts"), errors=_ERRORS)
    async def list_team_alerts(self, namespace: Namespace) -> AlertList:
        """List the alerts whose root cause is in a namespace."""
        return await self._alerts.list_alerts(await self._alerts.find_owner(namespace))

    @get(f"{_ROOT}/receivers", _needs("list", "teamreceivers"), errors=_ERRORS)
    async def list_team_receivers(self, namespace: Namespace) -> ReceiverList:
        """List a team's own receivers, without their secrets."""
        owner = await self._alerts.find_owner(namespace)
        return ReceiverList(receivers=await self._alerts.list_receivers(owner))

    @put(
        f"{_ROOT}/receivers/{{name}}",
        _needs("update", "teamreceivers", name="name"),
        example={"destination": {"type": "mail", "to": ["shop@example.com"]}},
        errors=_ERRORS,
    )
    async def set_team_receiver(
        self, namespace: Namespace, name: Name, body: ReceiverDraft, *, test: Test = False
    ) -> ListedReceiver:
        """Create or replace a receiver that gets the alerts of a namespace while that exists."""
        owner = await self._alerts.find_owner(namespace)
        return await self._alerts.set_receiver(name, body, owner, test=test)

    @post(
        f"{_ROOT}/receivers/{{name}}/test",
        _needs("update", "teamreceivers", name="name"),
        errors=_ERRORS,
    )
    async def test_team_receiver(self, namespace: Namespace, name: Name) -> ListedReceiver:
        """Send a test message. If the receiver does not accept it, the error 400 says why."""
        return await self._alerts.test_receiver(name, await self._alerts.find_owner(namespace))

    @delete(
        f"{_ROOT}/receivers/{{name}}",
        _needs("delete", "teamreceivers", name="name"),
        errors=_ERRORS,
    )
    async def delete_team_receiver(self, namespace: Namespace, name: Name) -> Deleted:
        """Delete a team's receiver."""
        owner = await self._alerts.find_owner(namespace)
        return Deleted(await self._alerts.delete_receiver(name, owner))

    @get(f"{_ROOT}/silences", _needs("list", "teamsilences"), errors=_ERRORS)
    async def list_team_silences(self, namespace: Namespace) -> SilenceList:
        """List a team's own silences that have not ended."""
        owner = await self._alerts.find_owner(namespace)
        return SilenceList(silences=await self._alerts.list_silences(owner))

    @post(
        f"{_ROOT}/silences",
        _needs("create", "teamsilences"),
        example={"match": {"kind": "Deployment", "name": "web"}, "duration_seconds": 7200},
        status=201,
        errors=_ERRORS,
    )
    async def create_team_silence(
        self, scope: Scope, namespace: Namespace, body: SilenceDraft
    ) -> Silence:
        """Silence alerts of a namespace for some time, for all receivers."""
        owner = await self._alerts.find_owner(namespace)
        silence = await self._alerts.create_silence(body, user_of(scope).name, owner)
        set_object(scope, silence.id)
        return silence

    @delete(f"{_ROOT}/silences/{{id}}", _needs("delete", "teamsilences", name="id"), errors=_ERRORS)
    async def delete_team_silence(self, namespace: Namespace, silence_id: SilenceId) -> Deleted:
        """End a team's silence."""
        owner = await self._alerts.find_owner(namespace)
        return Deleted(await self._alerts.delete_silence(silence_id, owner))
