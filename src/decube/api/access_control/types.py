"""The state of access control, tokens and review results, as the API reports them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

import msgspec

from decube.access.authentication.signed_tokens.types import AUDIENCE, TTL_S_DEFAULT

if TYPE_CHECKING:
    from decube.access.authentication.bearer_tokens.types import Token

TokenKind = Literal["user", "executor", "service"]
SignedTokenKind = Literal["user", "executor", "node", "service"]


class AccessStatus(msgspec.Struct, frozen=True, kw_only=True):
    """Whether access control is on, and since when.

    `backend` is the kind of store. With `etcd`, the cluster needs its own protection.
    `is_guarded`: it is off, but tokens, roles and snapshots need the owner or an administrator.
    """

    is_on: bool
    is_guarded: bool = False
    since: str = ""
    backend: str = "embedded"


class TokenDraft(msgspec.Struct, frozen=True, kw_only=True):
    """A token to create, for a user, or for an executor or service with that name.

    With 0 as `expires_in_seconds` it does not expire. `labels` are granted to an executor.
    """

    name: str
    kind: TokenKind = "user"
    groups: tuple[str, ...] = ()
    note: str = ""
    expires_in_seconds: int | None = None
    labels: dict[str, str] = {}


class TokenView(msgspec.Struct, frozen=True, kw_only=True):
    """A token without its secret. Times are "" if there is none."""

    id: str
    user: str
    groups: tuple[str, ...] = ()
    note: str = ""
    created_by: str = ""
    created_at: str = ""
    expires_at: str = ""
    last_used_at: str = ""
    labels: dict[str, str] = {}


class SignedTokenDraft(msgspec.Struct, frozen=True, kw_only=True):
    """A signed token to issue. Without `name`, it is for the user of the request."""

    name: str = ""
    kind: SignedTokenKind = "user"
    groups: tuple[str, ...] = ()
    audience: str = AUDIENCE
    expires_in_seconds: int = TTL_S_DEFAULT


class SignedTokenView(msgspec.Struct, frozen=True, kw_only=True):
    """A signed token without its secret. `id` is the credential in the audit log."""

    id: str
    user: str
    groups: tuple[str, ...]
    audience: str
    expires_at: str
    expires_in_seconds: int


class SignedTokenCreated(msgspec.Struct, frozen=True):
    """A new signed token. Only this response contains `token`."""

    info: SignedTokenView
    token: str


class Verification(msgspec.Struct, frozen=True, kw_only=True):
    """The result of verifying a signed token: its user, or the reason why it is invalid."""

    valid: bool
    reason: str = ""
    user: str = ""
    groups: tuple[str, ...] = ()
    expires_at: str = ""


class Identity(msgspec.Struct, frozen=True, kw_only=True):
    """The authenticated user of a request. Without access control, only the owner is identified.

    `teams` has the namespaces of a member of teams, unless that user has a role in `default`.
    Such a member `has_global_jobs` if a role of all users includes them.
    """

    is_on: bool
    user: str
    groups: tuple[str, ...] = ()
    method: str = ""
    credential: str = ""
    expires_at: str = ""
    teams: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    has_global_jobs: bool | msgspec.UnsetType = msgspec.UNSET


class Decision(msgspec.Struct, frozen=True, kw_only=True):
    """The result of an access review. A denial has its reason, and a role that would allow it."""

    allowed: bool
    reason: str = ""
    role: str = ""


class Allowed(msgspec.Struct, frozen=True, kw_only=True):
    """A subject that may do something, and the binding that allows it.

    `namespace` is that of the binding, and `subject_namespace` that of a service account.
    """

    kind: str
    name: str
    subject_namespace: str = ""
    namespace: str = ""
    binding: str = ""
    role: str = ""


def view_of(token: Token) -> TokenView:
    """Convert a stored token for the API, leaving out the hash of its secret."""
    spec = token.spec
    return TokenView(
        id=token.metadata.name,
        user=spec.user,
        groups=spec.groups,
        note=spec.note,
        created_by=spec.created_by,
        created_at=token.metadata.creation_timestamp,
        expires_at=spec.expires_at,
        last_used_at=token.status.last_used_at,
        labels=spec.executor_labels,
    )
