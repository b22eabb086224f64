"""Bearer tokens: `decube_<id>_<secret>`.

The store has the SHA-256 of the whole token. The secret has 256 random bits, so a slow hash would
add nothing.
"""

from __future__ import annotations

from datetime import UTC, datetime
from hashlib import sha256
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.users import User, groups_of_user, user_name_error
from decube.kit.errors import Invalid
from decube.model.labels import validate_labels
from decube.model.metadata import Resource
from decube.objects.kind import ROOT, Kind

if TYPE_CHECKING:
    from collections.abc import Mapping

PREFIX: Final = "decube_"
ID_LENGTH: Final = 12
NOTE_LENGTH_MAX: Final = 256
LABELS_MAX: Final = 20
"""They must fit into a signed token."""


class TokenSpec(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """The user that the token stands for. An empty `expires_at` means that it does not expire."""

    user: str = ""
    groups: tuple[str, ...] = ()
    note: str = ""
    created_by: str = ""
    expires_at: str = ""
    digest: str = ""
    executor_labels: dict[str, str] = {}


class TokenStatus(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """When the token was used, to the hour; "" if it was not."""

    last_used_at: str = ""


class Token(Resource, frozen=True, rename="camel", omit_defaults=True):
    """A token as it is stored. `metadata.name` is its id."""

    spec: TokenSpec = TokenSpec()
    status: TokenStatus = TokenStatus()

    @property
    def user(self) -> User:
        """The user of a request with this token."""
        expires_at = self.spec.expires_at
        return User(
            name=self.spec.user,
            groups=groups_of_user(self.spec.groups),
            method="token",
            credential=self.metadata.name,
            expires_at_s=to_unix_time(expires_at) if expires_at else 0.0,
            executor_labels=tuple(self.spec.executor_labels.items()),
        )


def validate_token(token: Token) -> None:
    """Validate a stored token. Raises `Invalid`."""
    validate_token_spec(token.spec)


def validate_token_spec(spec: TokenSpec) -> None:
    """Validate a token's user, groups, note and labels. Raises `Invalid`."""
    for field, name in (("user", spec.user), *(("groups", group) for group in spec.groups)):
        if error := user_name_error(name):
            raise Invalid(f"{field} {error}", field=field)
    if len(spec.note) > NOTE_LENGTH_MAX:
        raise Invalid(f"note has more than {NOTE_LENGTH_MAX} characters", field="note")
    if not spec.note.isprintable():
        raise Invalid("note has characters that cannot be printed", field="note")
    validate_granted_labels(spec.executor_labels)


def validate_granted_labels(labels: Mapping[str, str]) -> None:
    """Validate the labels that a token grants to an executor. Raises `Invalid`."""
    if len(labels) > LABELS_MAX:
        raise Invalid(f"labels has more than {LABELS_MAX} entries", field="labels")
    validate_labels(labels)
    if "runtime" in labels:
        raise Invalid("labels cannot grant runtime: each executor sets it itself", field="labels")


def token_sha256(token: str) -> bytes:
    """Return the SHA-256 of a token, which the store keeps instead of the token."""
    return sha256(token.encode()).digest()


def to_unix_time(timestamp: str) -> float:
    """Return a stored timestamp in seconds since 1970. Raises `ValueError`."""
    return datetime.strptime(timestamp, "%Y-%m-%dT%H:%M:%SZ").replace(tzinfo=UTC).timestamp()


TOKENS: Final = Kind(
    resource="tokens",
    noun="token",
    type=Token,
    check=validate_token,
    is_namespaced=False,
    root=f"{ROOT}access/tokens/",
)
