"""Access reviews, as in `kubectl auth can-i` and `kubectl auth whoami`."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.authorization.root_on_nodes import is_team
from decube.access.permissions import Attributes, Permission
from decube.access.users import ADMINISTRATORS, ANONYMOUS, User, impersonated_groups
from decube.api.access_control.types import Allowed, Decision, Identity
from decube.kit.errors import DecubeError, Denied
from decube.model.names import NAMESPACE_DEFAULT
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.access.authorization.rules import Rule
    from decube.access.control import AccessControl
    from decube.store.protocol import Store

EVERYBODY: Final = User(name=ANONYMOUS.name, groups=(ADMINISTRATORS,), method="anonymous")
"""An anonymous client while access control is off, which has all permissions."""
NAMESPACES_MAX: Final = 100
_USES_OF_JOBS: Final = (
    Permission("get", "jobs"),
    Permission("list", "jobs"),
    Permission("create", "jobs"),
    Permission("create", "runs"),
)
_REVIEW_OTHERS: Final = Attributes(
    Permission("create", "subjectaccessreviews", "authorization.k8s.io")
)


def acting_user(control: AccessControl, user: User) -> User:
    """Return the user whose permissions apply: `EVERYBODY` for anonymous without access control."""
    return EVERYBODY if user is ANONYMOUS and not control.is_on else user


class AccessReviews:
    """Evaluates permissions. While access control is off, it evaluates them as if it were on."""

    def __init__(self, store: Store, control: AccessControl) -> None:
        self._store = store
        self._control = control

    async def identity(self, user: User) -> Identity:
        """Return the name and groups of a request's user, like `kubectl auth whoami`."""
        expires_at = datetime.fromtimestamp(user.expires_at_s, UTC) if user.expires_at_s else None
        teams = await self._find_teams(user)
        return Identity(
            is_on=self._control.is_on,
            user=user.name,
            groups=user.groups,
            method=user.method,
            credential=user.credential,
            expires_at=rfc3339(expires_at) if expires_at else "",
            teams=teams or msgspec.UNSET,
            has_global_jobs=self._has_global_jobs(user) if teams else msgspec.UNSET,
        )

    def _has_global_jobs(self, user: User) -> bool:
        authorizer = self._control.authorizer
        rules = authorizer.rules_of(user, "") if authorizer else ()
        return any(rule.applies_to(use) for rule in rules for use in _USES_OF_JOBS)

    async def _find_teams(self, user: User) -> tuple[str, ...]:
        """Return the teams of a user who has no role in `default`, also none for all namespaces."""
        authorizer = self._control.authorizer
        namespaces = authorizer.home_namespaces(user)[:NAMESPACES_MAX] if authorizer else ()
        if not namespaces or NAMESPACE_DEFAULT in namespaces:
            return ()
        with suppress(DecubeError):  # A user is also known while the store is away.
            return tuple([name for name in namespaces if await is_team(self._store, name)])
        return ()

    def subject(self, requester: User, name: str, groups: tuple[str, ...]) -> User:
        """Return the user to review. Raises `Denied` if the requester may not review others."""
        requester = acting_user(self._control, requester)
        if not name and not groups:
            return requester
        self._control.check_always(requester, _REVIEW_OTHERS)
        return User(
            name=name or ANONYMOUS.name, groups=impersonated_groups(name, groups), method="token"
        )

    async def can(self, user: User, attributes: Attributes) -> Decision:
        """Return whether a user is authorized for an action."""
        authorizer = await self._control.authorization()
        try:
            authorizer.check(user, attributes)
        except Denied as error:
            role = str(error.details.get("role", ""))
            return Decision(allowed=False, reason=error.message, role=role)
        return Decision(allowed=True)

    async def rules(self, user: User, namespace: str) -> Sequence[Rule]:
        """Return the rules that apply to a user in a namespace, or with "" cluster-wide."""
        authorizer = await self._control.authorization()
        return authorizer.rules_of(user, namespace)

    async def rules_by_namespace(self, user: User) -> dict[str, list[Rule]]:
        """Return a user's rules in the first namespaces in which it has a RoleBinding."""
        authorizer = await self._control.authorization()
        namespaces = authorizer.namespaces_of(user)[:NAMESPACES_MAX]
        return {name: list(authorizer.rules_of(user, name)) for name in namespaces}

    async def who_can(self, attributes: Attributes) -> list[Allowed]:
        """Return all users and groups that are authorized for an action."""
        authorizer = await self._control.authorization()
        return [
            Allowed(
                kind=grant.subject.kind,
                name=grant.subject.name,
                subject_namespace=grant.subject.account_namespace(grant.namespace),
                namespace=grant.namespace,
                binding=grant.binding,
                role=grant.role.name if grant.role else "",
            )
            for grant in authorizer.who_can(attributes)
        ]
