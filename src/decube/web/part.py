"""The web page as a part of a server: its files, its sign-in and its stream."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.serving.part import Part
from decube.serving.rest.routing import RestRoutes, RestStreams
from decube.web.api.live import LiveRoutes
from decube.web.api.manual import ManualRoutes
from decube.web.api.rest import WebRoutes
from decube.web.api.sign_in import SignInRoutes

if TYPE_CHECKING:
    from decube.access.guard import Guard
    from decube.access.web_sessions import WebSessions
    from decube.web.live import LiveUpdates
    from decube.web.sign_ins import SignIns


class WebPart(Part):
    """The routes below `/web`, `/manual` and `/api/v1/web`, and `/api/v1/live`."""

    def __init__(
        self,
        live: LiveUpdates,
        sessions: WebSessions,
        guard: Guard,
        sign_ins: SignIns | None = None,
    ) -> None:
        self._live = live
        self._sessions = sessions
        self._guard = guard
        self._sign_ins = sign_ins

    def rest_routes(self, streams: RestStreams) -> RestRoutes:
        """Return the routes."""
        return RestRoutes(
            WebRoutes(self._sessions, self._guard),
            ManualRoutes(),
            SignInRoutes(self._sign_ins),
            LiveRoutes(self._live, streams),
        )
