"""Connects jobs, which authenticate the tokens of runs, and the orchestrator, which has accounts.

Neither part imports the other, and a server can lack either.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple, Protocol

from decube.kit.errors import Unauthenticated

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.access.users import User
    from decube.model.servers import ServerInfo


class AccountState(NamedTuple):
    """The uid of a ServiceAccount. A restore revokes its tokens from before `revoked_before_s`."""

    uid: str
    revoked_before_s: float


class AccountSource(Protocol):
    """The ServiceAccounts of a cluster, and how their users reach it."""

    @property
    def ca_pem(self) -> str:
        """The CA of the Kubernetes API."""
        ...

    def servers(self) -> tuple[ServerInfo, ...]:
        """Return the running servers, this one first."""
        ...

    async def find(self, namespace: str, name: str) -> AccountState | None:
        """Return a ServiceAccount; None if it is absent or being deleted. Raises `DecubeError`."""
        ...


async def _reject(_token: str) -> User:
    raise Unauthenticated("the token is rejected: it is that of a run, and this server has no jobs")


@dataclass(slots=True)
class RunTokenHooks:
    """What the two parts provide. The defaults are those of a server without them."""

    authenticate: Callable[[str], Awaitable[User]] = _reject
    accounts: AccountSource | None = None
