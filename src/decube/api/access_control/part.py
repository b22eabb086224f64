"""The access part: REST routes. The guard itself belongs to `decube.access`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.access.authorization.empty_selectors import find_roles_with_empty_selector
from decube.access.authorization.types import GROUP
from decube.access.permissions import Permission
from decube.api.access_control.policies import Policies
from decube.api.access_control.policy_routes import policy_endpoints
from decube.api.access_control.rest import AccessRoutes
from decube.api.access_control.reviews import AccessReviews
from decube.api.access_control.service import AccessSwitch
from decube.api.access_control.tokens import SignedTokens, Tokens
from decube.serving.part import Part
from decube.serving.problem_source import ProblemSource
from decube.serving.rest.routing import RestRoutes, RestStreams

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.access.control import AccessControl
    from decube.access.guarded_mode import GuardedMode
    from decube.model.problems import Problem
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store


class AccessPart(Part):
    """The part that manages access control: its state, tokens and roles.

    `backend` is the store backend. `exposure` returns a warning about data that stays unprotected.
    """

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        store: Store,
        unreadable: UnreadableRows,
        control: AccessControl,
        backend: str,
        exposure: Callable[[], Awaitable[str]] | None = None,
        *,
        mode: GuardedMode | None = None,
    ) -> None:
        self._mode = mode
        self._store = store
        self.role_store = store
        """Where roles and bindings are written. The orchestrator's enforces quotas."""
        self.reports_roles = True
        """Whether it lists the problems of roles. The orchestrator has rules of its own."""
        self._unreadable = unreadable
        self._control = control
        self._backend = backend
        self._exposure = exposure

    async def wait_until_ready(self) -> None:
        """Wait for the tokens and roles, except on a standby: its primary may be down."""
        if not self._control.is_standby():
            await self._control.wait_for_initial_sync()

    def problem_sources(self) -> list[ProblemSource]:
        """Return `issuers` and `roles`. In `/health`, an issuer's outage would fail all servers."""

        async def find() -> list[Problem]:
            authenticator = self._control.authenticator
            return authenticator.issuers.problems() if authenticator is not None else []

        async def find_roles() -> list[Problem]:
            authorizer = self._control.authorizer
            if authorizer is None or not self._control.is_on:
                return []
            return find_roles_with_empty_selector(authorizer.policies)

        sources = []
        if self._control.has_issuers:
            permission = Permission("get", "nodeinfo")
            sources.append(ProblemSource(name="issuers", find=find, permission=permission))
        if self.reports_roles:
            permission = Permission("list", "clusterroles", GROUP)
            sources.append(ProblemSource(name="roles", find=find_roles, permission=permission))
        return sources

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the routes below `/api/v1/access`."""
        control = self._control
        tokens = Tokens(self._store, self._unreadable, control)
        switch = AccessSwitch(control, tokens, self._backend, self._exposure, self._mode)
        policies = Policies(self.role_store, self._unreadable, control)
        return RestRoutes(
            AccessRoutes(
                switch, tokens, SignedTokens(control), AccessReviews(self._store, control)
            ),
            *policy_endpoints(policies, control),
        )
