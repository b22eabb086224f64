"""The authenticated user of a request, and the well-known users and groups."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

import msgspec

from decube.model.reserved_keys import OWNER_NAME

if TYPE_CHECKING:
    from collections.abc import Iterable

Method = Literal[
    "anonymous", "certificate", "token", "signed-token", "run-token", "jwt", "socket", "internal"
]
ExecutorLabels = tuple[tuple[str, str], ...]

AUTHENTICATED: Final = "system:authenticated"
UNAUTHENTICATED: Final = "system:unauthenticated"
ADMINISTRATORS: Final = "system:masters"
"""The group that may do everything, as in Kubernetes. No binding can take that away."""
SERVICE_ACCOUNT_PREFIX: Final = "system:serviceaccount:"
EXECUTORS: Final = "system:executors"
EXECUTOR_PREFIX: Final = "system:executor:"
"""The prefix of an executor's user name."""
NODE_PREFIX: Final = "system:node:"


class User(msgspec.Struct, frozen=True, kw_only=True):
    """A user and its groups, like `user.Info`. `credential` is the non-secret id of a credential.

    `uid` is set by issuers with permanent user ids. `extra` has more attributes of the credential,
    such as the pod of a service account. `executor_labels` are those that its token grants.
    """

    name: str
    groups: tuple[str, ...] = ()
    uid: str = ""
    method: Method
    credential: str = ""
    # When the credential expires, in seconds since 1970; 0: never. Long requests end with it.
    expires_at_s: float = 0.0
    extra: tuple[tuple[str, tuple[str, ...]], ...] = ()
    executor_labels: ExecutorLabels = ()
    # Of a machine's certificate or signed token: see `retired_machines`.
    generation: int = 0
    # Of a signed token: the id of the bearer token for which it was exchanged.
    parent: str = ""

    @property
    def token_of_groups(self) -> str:
        """The id of the stored token that alone vouches for some of its groups, or ""."""
        if set(self.groups) <= {AUTHENTICATED}:
            return ""
        return self.credential if self.method == "token" else self.parent


ANONYMOUS: Final = User(name="system:anonymous", groups=(UNAUTHENTICATED,), method="anonymous")
OWNER: Final = User(name=OWNER_NAME, groups=(ADMINISTRATORS,), method="socket")
"""The owner of the server's data directory."""

_RESERVED: Final = frozenset({ANONYMOUS.name, AUTHENTICATED, UNAUTHENTICATED})
NAME_LENGTH_MAX: Final = 1024


def user_name_error(text: str) -> str:
    """Return why a user or group name is invalid; "" if it is valid."""
    if not text:
        return "is empty"
    if len(text) > NAME_LENGTH_MAX:
        return f"is longer than {NAME_LENGTH_MAX} characters"
    if not text.isprintable() or text != text.strip():
        return "has characters that cannot be seen"
    return "is reserved" if text in _RESERVED else ""


def groups_of_user(groups: Iterable[str]) -> tuple[str, ...]:
    """Return the groups without duplicates, plus `system:authenticated`."""
    return tuple(dict.fromkeys((*groups, AUTHENTICATED)))


def service_account_user_name(namespace: str, name: str) -> str:
    """Return the user name of a service account."""
    return f"{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}"


def split_service_account_user_name(user: str) -> tuple[str, str] | None:
    """Return a service account's namespace and name, like `SplitUsername`; None for other users."""
    namespace, _, name = user.removeprefix(SERVICE_ACCOUNT_PREFIX).partition(":")
    is_account = user.startswith(SERVICE_ACCOUNT_PREFIX) and namespace and name and ":" not in name
    return (namespace, name) if is_account else None


def tenant_of(user: str, namespace: str = "") -> str:
    """Return whose share of a limit a request takes. A team can create any number of accounts.

    `namespace` is the one whose roles permit the request, if the user needs them.
    """
    if account := split_service_account_user_name(user):
        namespace = account[0]
    return f'the namespace "{namespace}"' if namespace else f'the user "{user}"'


def service_account_groups(namespace: str) -> tuple[str, ...]:
    """Return the groups of the service accounts of a namespace."""
    return groups_of_user(("system:serviceaccounts", f"system:serviceaccounts:{namespace}"))


def impersonated_groups(user: str, groups: tuple[str, ...]) -> tuple[str, ...]:
    """Return all groups that `--as` and `--as-group` stand for, like `WithImpersonation`."""
    if not groups and (account := split_service_account_user_name(user)):
        return service_account_groups(account[0])
    if user == ANONYMOUS.name or UNAUTHENTICATED in groups:
        return tuple(dict.fromkeys((*groups, UNAUTHENTICATED)))
    return groups_of_user(groups)
