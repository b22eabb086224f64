"""Access control of one server: follows the state of the store, and runs what it needs while on.

While it is off, there are neither caches nor an audit log, and their modules are not imported. When
it is turned on, requests are refused until this server knows the tokens and roles.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog

from decube.access.followed_state import FollowedState
from decube.access.permissions import PUBLIC
from decube.access.server_secrets import wait_for_secret
from decube.access.state import DAMAGE, DAMAGED, AccessState, new_secrets, write_state
from decube.access.users import UNAUTHENTICATED, User
from decube.kit.clock import SystemClock
from decube.kit.errors import Denied, Unauthenticated, Unavailable
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

    from decube.access.audit.log import AuditLog
    from decube.access.authentication.authenticator import Authenticator
    from decube.access.authentication.issuers.configuration import AuthenticationConfiguration
    from decube.access.authorization.authorizer import Authorizer
    from decube.access.authorization.rules import Rule
    from decube.access.guard import Presented
    from decube.access.permissions import Attributes
    from decube.config.sections.access import AccessSettings
    from decube.objects.unreadable import UnreadableRows
    from decube.store.protocol import Store
    from decube.store.types import Revision

_READY_S_MAX: Final = 10.0
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.access")


class AccessControl:
    """The `Guard` of a server. `open` it before its listeners, then run its task.

    `own` is the server's own copy of the store, which has the state. On a standby without data it
    is off: its primary refuses what such a standby forwards while access control is on there.
    While `is_standby`, each request first learns what has changed on the primary.
    """

    def __init__(  # noqa: PLR0913 - what a server has
        self,
        store: Store,
        own: Store,
        unreadable: UnreadableRows,
        settings: AccessSettings,
        open_audit_log: Callable[[], AuditLog],
        *,
        is_standby: Callable[[], bool] = lambda: False,
    ) -> None:
        self._store = store
        self._own = own
        self._unreadable = unreadable
        self._settings = settings
        self._make_audit_log = open_audit_log
        self.is_standby = is_standby
        self._followed = FollowedState(own, self._apply)
        self._is_kept = False
        self._changed = asyncio.Event()
        self.state = AccessState()
        self.is_on = False
        self.audit: AuditLog | None = None
        self.authenticator: Authenticator | None = None
        self.authorizer: Authorizer | None = None

    async def open(self) -> None:
        """Read the state, so that no request is served without it.

        Raises what the store raises, and `Invalid` for wrong settings, also while it is off.
        """
        if self._settings.authentication_file:
            self._configuration()
        await self._followed.read()

    def problem(self) -> str:
        """Return what an administrator must repair, or ""."""
        return DAMAGE if self.state is DAMAGED else ""

    def keep(self) -> None:
        """Keep tokens and roles also while access control is off. Raises `Invalid`."""
        self._is_kept = True
        if self.authenticator is None:
            self._make()
            self._changed.set()

    async def switch(self, *, is_on: bool, by: str) -> None:
        """Turn access control on or off for all servers.

        Returns when this server knows the tokens and roles, or after a limited time. Raises
        `Invalid` for wrong settings of this server, and changes nothing then.
        """
        if is_on:
            self._configuration()
            self._open_audit_log(is_access_controlled=True)
        state = AccessState(is_on=is_on, since=rfc3339(_CLOCK.now()), by=by)
        is_standby = self.is_standby()
        secrets = () if is_standby else new_secrets(state)
        self._followed.use(state, await write_state(self._store, state, secrets))
        with suppress(TimeoutError):
            async with asyncio.timeout(_READY_S_MAX):
                if is_on and is_standby:
                    await wait_for_secret(self._own)
                await self.wait_until_ready()

    async def wait_until_ready(self) -> None:
        """Return when this server knows the tokens and roles, if it needs them."""
        if self.authenticator is not None and self.authorizer is not None:
            await self.authenticator.wait_until_ready()
            await self.authorizer.wait_until_ready()

    @asynccontextmanager
    async def authorization(self) -> AsyncIterator[Authorizer]:
        """Return the authorizer. While access control is off, one runs only in this context.

        So roles can be prepared and checked before they have an effect.
        """
        if self.authorizer is not None:
            yield self.authorizer
            return
        async with self._make_authorizer().running() as authorizer:
            yield authorizer

    def pause(self) -> None:
        """Refuse requests and ignore changes of the state, while a snapshot replaces the data."""
        self._followed.pause()

    def resume(self) -> None:
        """Continue after `pause`."""
        self._followed.resume()

    async def wait_until_known(self, revision: Revision) -> None:
        """Return when this server has the tokens and roles of a revision."""
        if self.authenticator is None or self.authorizer is None:
            return
        for cache in (*self.authenticator.caches, *self.authorizer.policies.caches):
            with suppress(TimeoutError):
                async with asyncio.timeout(_READY_S_MAX):
                    await cache.wait_until(revision)

    def _apply(self, state: AccessState) -> None:
        """Make what is needed, or drop it.

        Raises `Invalid` for wrong settings of this server. If access control is on, it then refuses
        all requests but those of its owner.
        """
        if state is DAMAGED and self.state is not DAMAGED:
            _log.error(DAMAGE)
        was_on, self.state, self.is_on = self.is_on, state, state.is_on
        self._open_audit_log(is_access_controlled=self.is_on)
        if self.is_on and self.authenticator is None:
            self._make()
            _log.info("access control is on", since=state.since, by=state.by)
        elif was_on and not self.is_on:
            if not self._is_kept:
                self.authenticator = self.authorizer = None
            _log.warning("access control is off: everybody may do everything", by=state.by)
        self._changed.set()

    def _configuration(self) -> AuthenticationConfiguration | None:
        """Read the issuers of JWT. Raises `Invalid`."""
        # Only a server with access control needs these modules.
        from decube.access.authentication.issuers.configuration import (  # noqa: PLC0415
            read_configuration,
        )

        file = self._settings.authentication_file
        return read_configuration(Path(file)) if file else None

    def _make(self) -> None:
        from decube.access.authentication.authenticator import (  # noqa: PLC0415 - see above
            Authenticator,
        )

        self.authenticator = Authenticator(
            self._store,
            self._unreadable,
            self._configuration(),
            staleness_s_max=self._settings.max_staleness.seconds,
            trusts_all_tokens=lambda: self.is_on or self._settings.insecure_open_routes,
        )
        self.authorizer = self._make_authorizer()

    def _make_authorizer(self) -> Authorizer:
        from decube.access.authorization.authorizer import Authorizer  # noqa: PLC0415 - see above

        staleness_s = self._settings.max_staleness.seconds
        return Authorizer(self._store, self._unreadable, staleness_s_max=staleness_s)

    def _open_audit_log(self, *, is_access_controlled: bool) -> None:
        wanted = self._settings.audit.is_on(is_access_controlled=is_access_controlled)
        if self.audit is None and wanted:
            self.audit = self._make_audit_log()

    async def run(self) -> None:
        """Follow the state and run what it needs, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._followed.run(), name="access-state")
            while True:
                self._changed.clear()
                running = tasks.create_task(self._run_parts(), name="access-parts")
                served = self.authenticator
                while self.authenticator is served:
                    await self._changed.wait()
                    self._changed.clear()
                running.cancel()

    async def _run_parts(self) -> None:
        authenticator, authorizer = self.authenticator, self.authorizer
        if authenticator is None or authorizer is None:
            return
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(authenticator.run(), name="authentication")
            tasks.create_task(authorizer.run(), name="authorization")

    def authenticate(self, presented: Presented) -> User | Awaitable[User]:
        """Return who sends a request; see `Authenticator.authenticate`."""
        if self.authenticator is None:
            raise Unavailable("access control cannot start yet: the log of this server says why")
        if self._followed.is_paused:
            raise Unavailable("a snapshot is being restored: try again in a moment")
        if self.is_standby() and (presented.authorization or presented.certificate):
            return self._authenticate_currently(self.authenticator, presented)
        return self.authenticator.authenticate(presented)

    async def _authenticate_currently(
        self, authenticator: Authenticator, presented: Presented
    ) -> User:
        """Return who sends a request, with the tokens and roles that the primary has now."""
        asked = [authenticator.compare()]
        if self.authorizer is not None:
            asked.append(self.authorizer.compare())
        await asyncio.gather(*asked)
        user = authenticator.authenticate(presented)
        return user if isinstance(user, User) else await user

    def check(self, user: User, wanted: Attributes) -> None:
        """Raise `Denied`, or `Unauthenticated` for a user who did not log in.

        While access control is off, everything is allowed, also if the roles are kept.
        """
        if self.is_on:
            self.check_always(user, wanted)

    def check_always(self, user: User, wanted: Attributes) -> None:
        """Check like `check`, for an API that always knows its users."""
        if wanted.permission is PUBLIC or self.authorizer is None:
            return
        try:
            self.authorizer.check(user, wanted)
        except Denied as error:
            if UNAUTHENTICATED in user.groups:
                raise Unauthenticated(error.message, **error.details) from error
            raise

    def rules_of(self, user: User, namespace: str) -> Sequence[Rule]:
        """Return what a user may do; see `Authorizer.rules_of`."""
        return () if self.authorizer is None else self.authorizer.rules_of(user, namespace)

    async def close(self) -> None:
        """Write the rest of the audit log."""
        if self.audit is not None:
            await asyncio.to_thread(self.audit.close)
