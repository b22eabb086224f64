"""How a part contributes to `GET /api/v1/problems`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Hashable, Iterable

    from decube.access.permissions import Permission
    from decube.access.users import User
    from decube.model.problems import Problem


@dataclass(frozen=True, slots=True, kw_only=True)
class ProblemSource:
    """Finds the problems of one area, such as `snapshots`. All requests share each result.

    `find` only reads, works on every server whether it leads or not, and raises if it cannot tell.
    It is called at most once in `interval_s`, and only while somebody asks. A user needs
    `permission` to see the result, and must pass `admits` while access control is off. If it
    `is_namespaced`, that permission in a namespace shows the problems of that namespace. If
    it `needs_roles`, the permission counts also while access control is off. `resources` are
    those of Kubernetes, like `deployments.apps`, whose objects it can name.

    Alerts evaluate a source on the leader, or on every server if it `is_local`. A source that can
    forget a problem, as in a restart, confirms with `is_over` that a missing one has ended.
    """

    name: str
    find: Callable[[], Awaitable[Iterable[Problem]]]
    permission: Permission
    admits: Callable[[User], bool] = lambda _user: True
    interval_s: float = 1.0
    is_namespaced: bool = False
    needs_roles: bool = False
    is_local: bool = False
    resources: tuple[str, ...] = ()
    is_over: Callable[[Problem], Awaitable[bool]] | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class PerUserProblemSource:
    """A source that checks permissions itself, for each object and each cause.

    `find` takes an authenticated user, and one resource like `deployments.apps` or "" for all.
    Requests with the same arguments share a result, until `policy_version` changes.
    """

    name: str
    find: Callable[[User, str], Awaitable[Iterable[Problem]]]
    policy_version: Callable[[], Hashable]
    interval_s: float = 1.0


AnyProblemSource = ProblemSource | PerUserProblemSource
