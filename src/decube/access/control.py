"""The access control of one server: watches whether it is on, and runs what it then needs.

While it is off, there are neither caches nor an audit log, and their modules are not imported. Only
requests about roles start a temporary authorizer, which they share until it is idle. When access
control is turned on, and after a start, requests with credentials wait a few seconds for the tokens
and roles. Until these are loaded, no request is allowed.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog

from decube.access.permissions import PUBLIC
from decube.access.run_tokens import RunTokenHooks
from decube.access.server_secrets import wait_for_secret
from decube.access.state import DAMAGE, REQUIRED, new_secrets, write_state
from decube.access.state_watcher import AccessStateWatcher
from decube.access.users import UNAUTHENTICATED, User
from decube.kit.clock import SystemClock
from decube.kit.errors import (
    Conflict,
    DecubeError,
    Denied,
    Unauthenticated,
    Unavailable,
)
from decube.kit.tasks import cancel_and_wait, wait_at_most
from decube.model.access_state import DAMAGED, AccessState
from decube.model.timestamps import rfc3339
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.access.audit.log import AuditLog
    from decube.access.authentication.authenticator import Authenticator
    from decube.access.authentication.issuers.configuration import AuthenticationConfiguration
    from decube.access.authorization.authorizer import Authorizer
    from decube.access.authorization.rules import Rule
    from decube.access.guard import RequestCredentials
    from decube.access.permissions import Attributes, Permission
    from decube.access.revocations import RevocationList
    from decube.config.sections.access import AccessSettings
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store

_READY_S_MAX: Final = 10.0
_INITIAL_SYNC_S_MAX: Final = 3.0
_RESTORING: Final = "a snapshot is being restored: try again in a moment"
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.access")
_TEMPORARY_IDLE_S: Final = 10.0


class AccessControl:
    """A server's authentication and authorization. Call `open` before listening, then `run`.

    `own` is the server's local copy of the store, which has the state. On a standby without data,
    access control is off, but a protected primary rejects what that standby forwards. While
    `is_standby`, each request first catches up with the primary.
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
        self._watcher = AccessStateWatcher(own, self._apply, is_standby)
        self._is_kept = False
        self._changed = asyncio.Event()
        self._initial_sync_ended = asyncio.Event()
        self._temporary: Authorizer | None = None
        self._temporary_task: asyncio.Task[None] | None = None
        self._is_temporary_used = False
        self.state = AccessState()
        self.is_on = False
        self.revocations: RevocationList | None = None
        self.audit: AuditLog | None = None
        self.authenticator: Authenticator | None = None
        self.authorizer: Authorizer | None = None
        self.run_tokens = RunTokenHooks()
        self.revoke_on_etcd_port: Callable[[dict[str, int]], None] | None = None
        """Gets the revoked certificates. The core authenticates that port's clients by itself."""

    async def open(self) -> None:
        """Read whether access control is on, before any request is served.

        Raises what the store raises, and `Invalid` for wrong settings, also while it is off.
        """
        if self._settings.authentication_file:
            self._read_authentication_config()
        await self._watcher.read()
        await self._store_required_state()

    @property
    def is_required(self) -> bool:
        """Whether access control is on regardless of the stored state."""
        return self._settings.required

    @property
    def token_ttl_s(self) -> float:
        """The default lifetime of a user's token; 0 for no limit."""
        return self._settings.token_ttl.seconds

    @property
    def has_issuers(self) -> bool:
        """Whether identity providers are configured."""
        return bool(self._settings.authentication_file)

    async def reload_state(self) -> None:
        """Read the on/off state again. Until that succeeds, access control counts as on."""
        try:
            await self._watcher.read()
        except Unavailable:
            if not self.is_on:
                self._watcher.use(AccessState(is_on=True), Revision(0))

    async def _store_required_state(self) -> None:
        """Turn access control on in the store, where the etcd port and other servers see it."""
        if self.state is not REQUIRED or self.is_standby():
            return
        state = AccessState(is_on=True, since=rfc3339(_CLOCK.now()), by=REQUIRED.by)
        # A server on a full store must start. The next check of the state tries again.
        with suppress(DecubeError):
            self._watcher.use(*await write_state(self._store, state, new_secrets(state)))

    def problem(self) -> str:
        """Describe a problem of access control that an administrator must repair, or ""."""
        damage = DAMAGE if self.state is DAMAGED else ""
        return "; ".join(filter(None, (damage, self.audit.problem if self.audit else "")))

    def keep(self) -> None:
        """Load tokens and roles even while access control is off. Raises `Invalid`."""
        self._is_kept = True
        if self.authenticator is None:
            self._create_components()
            self._changed.set()

    async def switch(self, *, is_on: bool, by: str) -> None:
        """Turn access control on or off for all servers.

        Returns when this server knows the tokens and roles, or after a limited time. Raises
        `Invalid` for wrong settings of this server, and `Conflict` if access control is required.
        """
        if self.is_required and not is_on:
            raise Conflict(
                "access control cannot be turned off: this server has the setting access.required",
                hint="on the server's machine, root and the server's user need no token",
            )
        if is_on:
            self._read_authentication_config()
            self._open_audit_log(is_access_controlled=True)
        state = AccessState(is_on=is_on, since=rfc3339(_CLOCK.now()), by=by)
        is_standby = self.is_standby()
        secrets = () if is_standby else new_secrets(state)
        self._watcher.use(*await write_state(self._store, state, secrets))
        with suppress(TimeoutError):
            async with asyncio.timeout(_READY_S_MAX):
                if is_on and is_standby:
                    await wait_for_secret(self._own)
                await self.wait_until_ready()

    async def wait_until_ready(self) -> None:
        """Wait until the tokens and roles are loaded, if this server needs them."""
        if self.authenticator is not None and self.authorizer is not None:
            await self.authenticator.wait_until_ready()
            await self.authorizer.wait_until_ready()

    async def wait_for_initial_sync(self) -> None:
        """Wait until the tokens and roles are loaded, or the time for that is over."""
        if self.authenticator is not None:
            await wait_at_most(self._initial_sync_ended.wait(), _INITIAL_SYNC_S_MAX)

    async def authorization(self) -> Authorizer:
        """Return the authorizer; a temporary one while access control is off.

        So roles can be prepared and checked before they have an effect. Raises `Unavailable`.
        """
        if self.authorizer is not None:
            return self.authorizer
        if (authorizer := self._temporary) is None:
            authorizer = self._temporary = self._make_authorizer()
            self._temporary_task = asyncio.create_task(
                self._run_while_used(authorizer), name="temporary-authorization"
            )
        self._is_temporary_used = True
        try:
            async with asyncio.timeout(_READY_S_MAX):
                await authorizer.wait_until_ready()
        except TimeoutError as error:
            raise Unavailable("the roles cannot be read in time") from error
        await authorizer.compare()
        authorizer.check_freshness()
        return authorizer

    async def _run_while_used(self, temporary: Authorizer) -> None:
        """Run the temporary authorizer until it is idle, so that requests share its caches."""
        running = asyncio.create_task(temporary.run(), name="authorization")
        try:
            while self._is_temporary_used and not running.done():
                self._is_temporary_used = False
                await asyncio.wait([running], timeout=_TEMPORARY_IDLE_S)
        finally:
            self._temporary = None
            await cancel_and_wait(running)

    async def record_revocation(self, token_id: str) -> None:
        """Keep a token revoked if etcd is restored. `BearerTokens.revoke` calls this."""
        if self.revocations is not None:
            await self.revocations.add(token_id)

    def pause(self) -> None:
        """Reject requests and ignore changes of the state, while a snapshot replaces the data."""
        self._watcher.pause()

    def resume(self) -> None:
        """Accept requests and follow the on/off state again, after `pause`."""
        self._watcher.resume()

    async def wait_until_known(self, revision: Revision) -> None:
        """Wait until the caches of tokens and roles have reached a revision."""
        if self.authenticator is None or self.authorizer is None:
            return
        for cache in (*self.authenticator.caches, *self.authorizer.policies.caches):
            await wait_at_most(cache.wait_until(revision), _READY_S_MAX)

    def _apply(self, state: AccessState) -> None:
        """Create or drop the authenticator, authorizer and audit log for a new state.

        Raises `Invalid` for wrong settings of this server. If access control is on, it then rejects
        all requests but those of its owner.
        """
        if self.is_required and not state.is_on:
            state = REQUIRED
        if state is DAMAGED and self.state is not DAMAGED:
            _log.error(DAMAGE)
        was_on, self.state, self.is_on = self.is_on, state, state.is_on
        self._open_audit_log(is_access_controlled=self.is_on)
        if self.is_on and self.authenticator is None:
            self._create_components()
        if self.is_on and not was_on:
            _log.info("access control is on", since=state.since, by=state.by)
        elif was_on and not self.is_on:
            if not self._is_kept:
                self.authenticator = self.authorizer = None
            _log.warning("access control is off: everybody may do everything", by=state.by)
        self._changed.set()

    def _read_authentication_config(self) -> AuthenticationConfiguration | None:
        """Read the `AuthenticationConfiguration` file, if there is one. Raises `Invalid`."""
        # Only a server with access control needs these modules.
        from decube.access.authentication.issuers.configuration import (  # noqa: PLC0415
            read_configuration,
        )

        file = self._settings.authentication_file
        return read_configuration(Path(file)) if file else None

    def _create_components(self) -> None:
        from decube.access.authentication.authenticator import (  # noqa: PLC0415 - see above
            Authenticator,
        )

        self.authenticator = Authenticator(
            self._store,
            self._unreadable,
            self._read_authentication_config(),
            staleness_s_max=self._settings.max_staleness.seconds,
            trusts_all_tokens=lambda: self.is_on or self._settings.insecure_open_routes,
            record_revocation=self.record_revocation,
            run_tokens=self.run_tokens,
        )
        self.authorizer = self._make_authorizer()
        self._initial_sync_ended.clear()

    def _make_authorizer(self) -> Authorizer:
        from decube.access.authorization.authorizer import Authorizer  # noqa: PLC0415 - see above

        staleness_s = self._settings.max_staleness.seconds
        return Authorizer(self._store, self._unreadable, staleness_s_max=staleness_s)

    def _open_audit_log(self, *, is_access_controlled: bool) -> None:
        is_enabled = self._settings.audit.is_on(is_access_controlled=is_access_controlled)
        if self.audit is None and is_enabled:
            self.audit = self._make_audit_log()

    async def run(self) -> None:
        """Watch the state and run the authenticator and authorizer, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watcher.run(), name="access-state")
            while True:
                self._changed.clear()
                running = tasks.create_task(self._run_components(), name="access-parts")
                served = self.authenticator
                while self.authenticator is served:
                    await self._changed.wait()
                    self._changed.clear()
                    await self._store_required_state()
                running.cancel()

    async def _run_components(self) -> None:
        authenticator, authorizer = self.authenticator, self.authorizer
        if authenticator is None or authorizer is None:
            return
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(authenticator.run(), name="authentication")
            tasks.create_task(authorizer.run(), name="authorization")
            if revoke := self.revoke_on_etcd_port:
                tasks.create_task(authenticator.retired.follow(revoke), name="revocations")
            await wait_at_most(self.wait_until_ready(), _INITIAL_SYNC_S_MAX)
            self._initial_sync_ended.set()

    def authenticate(self, credentials: RequestCredentials) -> User | Awaitable[User]:
        """Return the user of a request; see `Authenticator.authenticate`."""
        if self.authenticator is None:
            raise Unavailable("access control cannot start yet: the log of this server says why")
        if self._watcher.is_paused:
            raise Unavailable(_RESTORING)
        needs_sync = self._may_be_behind() or not self._initial_sync_ended.is_set()
        if needs_sync and (credentials.authorization or credentials.certificate):
            return self._sync_and_authenticate(self.authenticator, credentials)
        return self.authenticator.authenticate(credentials)

    async def require_serving(self) -> None:
        """Wait for roles that are missing or can be old. Raises `Unavailable` in a restore."""
        if not self._initial_sync_ended.is_set():
            await self.wait_for_initial_sync()
        if self._may_be_behind() and self.authorizer is not None:
            await self.authorizer.compare()
        if self._watcher.is_paused:
            raise Unavailable(_RESTORING)

    def _may_be_behind(self) -> bool:
        """Return whether a request has to compare the tokens and roles with the store first."""
        if self.authenticator is None or self.authorizer is None:
            return False
        return self.is_standby() or self.authenticator.is_behind or self.authorizer.is_behind

    async def _sync_and_authenticate(
        self, authenticator: Authenticator, credentials: RequestCredentials
    ) -> User:
        """Catch up with the stored tokens and roles, then authenticate."""
        await self.wait_for_initial_sync()
        syncs = [authenticator.compare()]
        if self.authorizer is not None:
            syncs.append(self.authorizer.compare())
        await asyncio.gather(*syncs)
        if self._watcher.is_paused:
            raise Unavailable(_RESTORING)
        user = authenticator.authenticate(credentials)
        return user if isinstance(user, User) else await user

    def check(self, user: User, action: Attributes) -> None:
        """Raise `Denied`, or `Unauthenticated` for an anonymous user, unless authorized.

        While access control is off, everything is allowed, also if the roles are kept.
        """
        if self.is_on:
            self.check_always(user, action)

    def allows_any_object(self, user: User, permission: Permission) -> bool:
        """Return whether `check_always` could pass with some namespace and name."""
        return self.authorizer is None or self.authorizer.allows_any_object(user, permission)

    def check_always(self, user: User, action: Attributes) -> None:
        """Authorize like `check`, but also while access control is off."""
        if action.permission is PUBLIC or self.authorizer is None:
            return
        try:
            self.authorizer.check(user, action)
        except Denied as error:
            if UNAUTHENTICATED in user.groups:
                raise Unauthenticated(error.message, **error.details) from error
            raise

    def rules_of(self, user: User, namespace: str) -> Sequence[Rule]:
        """Return a user's rules in a namespace; see `Authorizer.rules_of`."""
        return () if self.authorizer is None else self.authorizer.rules_of(user, namespace)

    async def close(self) -> None:
        """Stop the temporary authorizer, and flush and close the audit log."""
        if self._temporary_task is not None:
            await cancel_and_wait(self._temporary_task)
        if self.audit is not None:
            await asyncio.to_thread(self.audit.close)


class AlwaysOnGuard:
    """A `Guard` for an API that authenticates its users even while access control is off."""

    is_on: Final = True

    def __init__(self, access: AccessControl) -> None:
        """Make the server load tokens and roles. Raises `Invalid` for wrong settings."""
        access.keep()
        self._access = access

    @property
    def audit(self) -> AuditLog | None:
        """The audit log, None if there is none."""
        return self._access.audit

    @property
    def is_access_controlled(self) -> bool:
        """Whether the server's other APIs also require credentials."""
        return self._access.is_on

    @property
    def policy_version(self) -> int | None:
        """A counter for invalidating cached decisions; see `Authorizer.version`."""
        authorizer = self._access.authorizer
        return None if authorizer is None else authorizer.version

    async def wait_until_ready(self) -> None:
        """Wait until the tokens and roles are loaded."""
        await self._access.wait_until_ready()

    async def wait_for_written_policies(self) -> None:
        """Wait, for a limited time, until the stored roles and bindings decide requests."""
        if (authorizer := self._access.authorizer) is not None:
            await authorizer.compare()

    def authenticate(self, credentials: RequestCredentials) -> User | Awaitable[User]:
        """Return the user of a request; see `Authenticator.authenticate`."""
        return self._access.authenticate(credentials)

    def require_serving(self) -> Awaitable[None]:
        """Delay or reject a request like `authenticate`, if the API has found its user itself."""
        return self._access.require_serving()

    def check(self, user: User, action: Attributes) -> None:
        """Raise `Denied`, or `Unauthenticated` for an anonymous user, unless authorized."""
        self._access.check_always(user, action)

    def allows(self, user: User, action: Attributes) -> bool:
        """Return whether `check` passes."""
        return self._access.authorizer is None or self._access.authorizer.allows(user, action)

    def allows_any_object(self, user: User, permission: Permission) -> bool:
        """Return whether `check` could pass with some namespace and name."""
        return self._access.allows_any_object(user, permission)

    def rules_of(self, user: User, namespace: str) -> Sequence[Rule]:
        """Return a user's rules in a namespace."""
        return self._access.rules_of(user, namespace)
