"""Guarded mode: the routes that reject anonymous clients even while access control is off.

The Kubernetes API and jobs always identify their users. That would be useless if another route gave
out tokens, changed roles, or downloaded and restored the store. So while the orchestrator is on, or
the store has Kubernetes objects or jobs, the declared permission of a route decides:

    open          anybody, as without this mode
    identified    anybody, but a known user may see more
    limited       anybody, but the handler limits those who lack the permission
    guarded       the owner, or a user whose roles allow it; every resource that is not listed here

The owner presents the token in the data directory, or uses its socket. The mode is read from the
store for each guarded request, so it begins with the first job on all servers at once.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.access.permissions import GROUP, PUBLIC, LimitedPermission, Permission
from decube.access.users import ANONYMOUS, OWNER, User
from decube.kit.errors import (
    DecubeError,
    Denied,
    Exhausted,
    NotLeader,
    Unauthenticated,
    Unavailable,
)
from decube.kit.tasks import wait_at_most
from decube.model.reserved_keys import (
    JOB_PREFIXES,
    JOB_REMNANT_PREFIXES,
    JOBS_SECRET_KEY,
    KUBERNETES_SECRET_KEY,
    NAMESPACES_PREFIX,
    OwnerToken,
)
from decube.store.pages import has_rows
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from decube.access.control import AccessControl
    from decube.access.guard import RequestCredentials
    from decube.access.permissions import Attributes
    from decube.config.settings import Settings
    from decube.store.protocol import Store

_OPEN_RESOURCES: Final = frozenset(
    {
        *((GROUP, name) for name in ("clusters", "leases", "metrics", "nodeinfo")),
        # They only respond that access control is off, which executors wait for.
        *((GROUP, name) for name in ("signedtokens", "signedtokens/verify")),
        # In every mode these are only for the owner; see `jobs.api.local_access`.
        *((GROUP, name) for name in ("jobs", "jobs/secrets", "runs", "runs/log", "schedules")),
        *((GROUP, name) for name in ("executors", "executors/work", "sharedsecrets", "triggers")),
        *((GROUP, name) for name in ("jobsources", "jobsources/sync")),
        *((GROUP, name) for name in ("runs/approve", "runs/files", "runs/reject")),
    }
)
_OPEN_PERMISSIONS: Final = frozenset(
    {
        PUBLIC,
        Permission("get", "replication"),
        Permission("get", "snapshots"),
        Permission("list", "snapshots"),
        *(Permission(verb, "pods", "") for verb in ("create", "get", "list", "watch")),
    }
)
_IDENTIFIED: Final = frozenset(
    # Only known users change pods with containers; see `api.pods`.
    {
        ("", "pods"),
        (GROUP, "keys"),
        (GROUP, "problems"),
        ("authentication.k8s.io", "selfsubjectreviews"),
    }
)
_NAMESPACE_KEYS: Final = KeyRange.prefix(NAMESPACES_PREFIX)
_TRUSTED_KEYS: Final = (
    KeyRange(KUBERNETES_SECRET_KEY),
    KeyRange(JOBS_SECRET_KEY),
    _NAMESPACE_KEYS,
    *map(KeyRange.prefix, (*JOB_PREFIXES, *JOB_REMNANT_PREFIXES)),
)
_READ_S_MAX: Final = 2.0
_ROLES_S_MAX: Final = 5.0
ACCEPTS: Final = "local_token"
"""In the details of an error: the owner's commands then send their token."""
_HINT: Final = (
    "run this as the owner of the server on its machine, or use a token of "
    "`decube access tokens create`: see `decube manual access`"
)


def is_open(permission: Permission) -> bool:
    """Return whether anonymous clients always have a permission while access control is off."""
    resource = (permission.group, permission.resource)
    return resource in _OPEN_RESOURCES or permission in _OPEN_PERMISSIONS


def is_guarded(permission: Permission) -> bool:
    """Return whether a permission requires authentication even while access control is off."""
    is_identified = (permission.group, permission.resource) in _IDENTIFIED
    return not (is_open(permission) or is_identified or isinstance(permission, LimitedPermission))


class GuardedMode:
    """Requires authentication for sensitive routes even while access control is off.

    `own` is the server's own copy of the data. `store` differs on a standby, where it asks the
    primary.
    """

    def __init__(
        self,
        control: AccessControl,
        store: Store,
        own: Store,
        settings: Settings,
        owner: OwnerToken,
    ) -> None:
        self._control = control
        self._store = store
        self._own = own
        self._is_disabled = settings.access.insecure_open_routes
        self._has_orchestrator = settings.orchestrator.enabled
        self.owner = owner

    async def is_active(self) -> bool:
        """Return whether sensitive routes need authentication now. Raises `Unavailable`."""
        if self._is_disabled:
            return False
        if self._has_orchestrator:
            return True
        try:
            async with asyncio.timeout(_READ_S_MAX):
                if await has_rows(self._own, *_TRUSTED_KEYS, serializable=True):
                    return True
            return self._control.is_standby() and await self._is_active_on_primary()
        except TimeoutError as error:
            raise Unavailable("the store does not respond", accepts=ACCEPTS) from error
        except DecubeError as error:
            error.details = {**error.details, "accepts": ACCEPTS}
            raise

    async def admit(self, credentials: RequestCredentials, action: Attributes) -> User:
        """Authenticate a request to a sensitive route; return the anonymous user if not needed.

        Raises `Unauthenticated`, and `Unavailable` if that cannot be decided now. Pass the result
        to `check`.
        """
        if self.owner.is_in(credentials.authorization):
            return OWNER
        has_credentials = bool(credentials.authorization or credentials.certificate)
        if isinstance(action.permission, LimitedPermission):
            is_known = has_credentials and await self.is_active()
            return await self._permitted_user(credentials, action) if is_known else ANONYMOUS
        if not is_guarded(action.permission):
            with suppress(DecubeError):
                if has_credentials and await self.is_active():
                    return await self._authenticate_request(credentials)
            return ANONYMOUS
        if not await self.is_active():
            return ANONYMOUS
        if not has_credentials:
            raise self._rejection_error(action, "the request has no token")
        try:
            return await self._authenticate_request(credentials)
        except (Unauthenticated, Exhausted) as error:
            raise self._rejection_error(action, error.message) from error

    def check(self, user: User, action: Attributes) -> None:
        """Raise `Denied` if the roles of an admitted user do not allow a request."""
        if user is ANONYMOUS or not is_guarded(action.permission):
            return
        try:
            self._control.check_always(user, action)
        except DecubeError as error:
            # A certificate that the listener requires does not choose a user, as a token does.
            if user.method == "certificate":
                error.details = {**error.details, "accepts": ACCEPTS}
            raise

    async def _permitted_user(self, credentials: RequestCredentials, action: Attributes) -> User:
        """Return the user if its roles allow a request, else the anonymous one.

        A client that may do something without credentials may also do it with useless ones, such
        as the certificate that a listener requires of everybody.
        """
        try:
            user = await self._authenticate_request(credentials)
            self._control.check_always(user, action)
        except Unauthenticated, Exhausted, Denied:
            return ANONYMOUS
        return user

    async def _is_active_on_primary(self) -> bool:
        """Ask the primary whether authentication is required; False if there is no primary."""
        try:
            async with asyncio.timeout(_READ_S_MAX):
                return await has_rows(self._store, *_TRUSTED_KEYS, serializable=False)
        except TimeoutError, NotLeader:
            return False

    async def _authenticate_request(self, credentials: RequestCredentials) -> User:
        # A server that has only jobs needs no tokens and roles until now.
        self._control.keep()
        await wait_at_most(self._control.wait_until_ready(), _ROLES_S_MAX)
        try:
            user = self._control.authenticate(credentials)
            return user if isinstance(user, User) else await user
        except Unavailable as error:
            error.details = {**error.details, "accepts": ACCEPTS}
            raise

    def _rejection_error(self, action: Attributes, reason: str) -> Unauthenticated:
        return Unauthenticated(
            f"on a server with Kubernetes objects or jobs, only its owner or an administrator may "
            f"{action}: {reason}",
            reason="guarded",
            accepts=ACCEPTS,
            hint=_HINT,
        )


async def has_namespaces(store: Store) -> bool:
    """Return whether a store has Namespace objects, so the Kubernetes API has used it."""
    return await has_rows(store, _NAMESPACE_KEYS, serializable=False)
