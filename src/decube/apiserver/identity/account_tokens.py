"""Authenticates service account tokens.

A token is valid while its ServiceAccount and its bound pod, Secret or node exist, but at most a
minute past their `deletionTimestamp`. A legacy token never expires, but is valid only while its
Secret holds it. Restoring a backup that contains a deleted object does not make that object's
tokens valid again: see `revocations`.
"""

from __future__ import annotations

import base64
import hmac
import math
from datetime import datetime
from functools import cached_property
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.access.authentication.jwt import TOKEN_LENGTH_MAX, Jwt, parse_jwt, token_error
from decube.access.users import User, service_account_groups, service_account_user_name
from decube.kit.errors import Unauthenticated
from decube.kit.working_set import WorkingSetCache
from decube.kube.kinds import NODES, PODS, SECRETS, SERVICE_ACCOUNTS

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.apiserver.identity.revocations import TokenRevocationCache
    from decube.apiserver.identity.token_key import TokenSigningKey
    from decube.kit.clock import Clock
    from decube.kube.api import ServiceAccount
    from decube.kube.kinds import ResourceKind
    from decube.registry.cache.listers import ObjectLister
    from decube.store.types import KeyValue

BINDABLE_KINDS: Final[Mapping[str, ResourceKind]] = {
    "pod": PODS,
    "secret": SECRETS,
    "node": NODES,
}
"""The kinds that a token can be bound to, by the name of their claim."""
PREVIOUS_TOKEN_ANNOTATION: Final = "rotation.decube.io/previous-token"  # noqa: S105 - a name
"""The digest of the legacy token that a rotation has replaced. It works while its key does."""
_LEGACY_ISSUER: Final = "kubernetes/serviceaccount"
_LEGACY_PREFIX: Final = "kubernetes.io/serviceaccount/"
"""The prefix of the claims in a legacy token."""
_INVALID_SINCE_LABEL: Final = "kubernetes.io/legacy-token-invalid-since"
_EXTRA_PREFIX: Final = "authentication.kubernetes.io/"
_LEEWAY_S: Final = 10.0
_DELETION_LEEWAY_S: Final = 60.0


class TokenUserAndAudiences(NamedTuple):
    """The user of a token, and the requested audiences that the token is valid for."""

    user: User
    audiences: tuple[str, ...]


class _PartialObjectMeta(msgspec.Struct, rename="camel"):
    uid: str = ""
    deletion_timestamp: datetime | None = None


class _PartialObjectMetadata(msgspec.Struct):
    metadata: _PartialObjectMeta = msgspec.field(default_factory=_PartialObjectMeta)


_DECODER: Final = msgspec.json.Decoder(_PartialObjectMetadata)


class _TokenBoundObject:
    """An object that a token is bound to. Deleting it invalidates the token."""

    def __init__(self, kind: ResourceKind, namespace: str, reference: Mapping[str, Any]) -> None:
        self.kind = kind
        self.namespace = namespace if kind.is_namespaced else ""
        self.name: str = reference["name"]
        self.uid: str = reference["uid"]
        self.checked_row: KeyValue | None = None
        """The last stored version that had the uid. It need not be decoded again."""
        self.deletion_s = math.inf
        """The `deletionTimestamp` of `checked_row`."""


class _VerifiedToken:
    """A token with a valid signature, and the user and bound objects that its claims name."""

    def __init__(self, jwt: Jwt, default_audiences: Sequence[str]) -> None:
        self.jwt = jwt._replace(text="")  # A token is in memory only during its request.
        self.audiences = jwt.string_list_claim("aud") or list(default_audiences)

    @cached_property
    def bound_objects(self) -> list[_TokenBoundObject]:
        """The token's ServiceAccount, and any Pod, Secret or Node that the token is bound to.

        Unavailable for legacy Secret-based tokens.
        """
        claims = self.jwt.claims["kubernetes.io"]
        namespace = claims["namespace"]
        objects = [_TokenBoundObject(SERVICE_ACCOUNTS, namespace, claims["serviceaccount"])]
        for name, kind in BINDABLE_KINDS.items():
            # In a pod-bound token, the node claim is only informational.
            if claims.get(name) is not None and (name != "node" or "pod" not in claims):
                objects.append(_TokenBoundObject(kind, namespace, claims[name]))
        return objects

    @cached_property
    def user(self) -> User:
        """The user that the token authenticates. Unavailable for legacy Secret-based tokens."""
        claims = self.jwt.claims
        private_claims = claims["kubernetes.io"]
        extra = {"credential-id": f"JTI={claims['jti']}"}
        for name in ("pod", "node"):
            if (bound := private_claims.get(name)) is not None:
                extra |= {
                    f"{name}-{field}": bound[field] for field in ("name", "uid") if bound[field]
                }
        return User(
            name=claims["sub"],
            uid=private_claims["serviceaccount"]["uid"],
            groups=service_account_groups(private_claims["namespace"]),
            method="jwt",
            credential=claims["jti"],
            expires_at_s=claims["exp"] + _LEEWAY_S,
            extra=tuple(
                (f"{_EXTRA_PREFIX}{name}", (value,)) for name, value in sorted(extra.items())
            ),
        )


class ServiceAccountAuthenticator:
    """Authenticates service account tokens. A cache avoids verifying a signature repeatedly."""

    def __init__(
        self,
        key: TokenSigningKey,
        listers: ObjectLister,
        revocations: TokenRevocationCache,
        clock: Clock,
    ) -> None:
        self._revocations = revocations
        self.key = key
        self._listers = listers
        self._clock = clock
        self._verified: WorkingSetCache[bytes, _VerifiedToken] = WorkingSetCache(clock)

    async def authenticate_token(
        self, encoded: str, audiences: Sequence[str] = ()
    ) -> TokenUserAndAudiences | None:
        """Authenticate a service account token; None for a token of a foreign issuer.

        The token must be for one of `audiences`, by default the API server's. Raises
        `Unauthenticated`.
        """
        token = self._verify_service_account_jwt(encoded)
        if token is None:
            return None
        claims = token.jwt.claims
        audiences = audiences or self.key.audiences
        matched = tuple(filter(audiences.__contains__, token.audiences))
        if not matched:
            raise token_error(
                f"it is for the audiences {token.audiences}, not for {list(audiences)}"
            )
        if claims["iss"] == _LEGACY_ISSUER:
            return TokenUserAndAudiences(await self._user_of_legacy_token(claims, encoded), matched)
        token.jwt.end_s(self._clock.unix_s(), _LEEWAY_S)  # raises unless it is valid now
        for bound in token.bound_objects:
            await self._reject_if_object_gone_or_revoked(bound, claims["iat"])
        return TokenUserAndAudiences(token.user, matched)

    def _verify_service_account_jwt(self, encoded: str) -> _VerifiedToken | None:
        digest = sha256(encoded.encode(errors="surrogateescape")).digest()
        if (cached := self._verified.get(digest)) and self.key.trusts(cached.jwt.key_id):
            return cached
        if encoded.count(".") != 2 or len(encoded) > TOKEN_LENGTH_MAX:  # noqa: PLR2004 - as in every JWT
            return None
        token = parse_jwt(encoded)
        if token.string_claim("iss") not in (self.key.issuer, _LEGACY_ISSUER):
            return None
        if self.key.is_rotated and not self.key.trusts(token.key_id):
            raise token_error("its signature is wrong, or its key has been replaced")
        if not self.key.is_token_signature_valid(token):
            raise token_error("its signature is wrong")
        verified = self._verified[digest] = _VerifiedToken(token, self.key.audiences)
        return verified

    async def _user_of_legacy_token(self, claims: dict[str, Any], encoded: str) -> User:
        """Return the user of a legacy token, if its Secret still holds it."""
        # Earlier releases issued the claims with another prefix.
        claims = {name.rpartition("/")[2]: value for name, value in claims.items()}
        namespace, name = claims["namespace"], claims["secret.name"]
        secret = await self._listers.get_from_cache_or_store(SECRETS, namespace, name)
        stored = "" if secret is None else secret.get("data", {}).get("token", "")
        annotations = {} if secret is None else secret["metadata"].get("annotations") or {}
        is_previous = annotations.get(PREVIOUS_TOKEN_ANNOTATION) == token_digest(encoded.encode())
        is_stored = hmac.compare_digest(base64.b64decode(stored), encoded.encode())
        if secret is None or not (is_stored or is_previous):
            raise token_error("its Secret does not have it any more")
        metadata = secret["metadata"]
        if metadata.get("labels", {}).get(_INVALID_SINCE_LABEL):
            raise token_error(f"its Secret has the label {_INVALID_SINCE_LABEL}")
        # A legacy token has no `iat` claim.
        issued_s = datetime.fromisoformat(metadata["creationTimestamp"]).timestamp()
        await self._reject_if_object_gone_or_revoked(
            _TokenBoundObject(SECRETS, namespace, metadata), issued_s
        )
        uid = claims["service-account.uid"]
        account = {"name": claims["service-account.name"], "uid": uid}
        await self._reject_if_object_gone_or_revoked(
            _TokenBoundObject(SERVICE_ACCOUNTS, namespace, account), issued_s
        )
        groups = service_account_groups(namespace)
        return User(name=claims["sub"], uid=uid, groups=groups, method="jwt", credential=name)

    async def _reject_if_object_gone_or_revoked(
        self, bound: _TokenBoundObject, issued_s: float
    ) -> None:
        """Reject a token if its ServiceAccount or bound object is gone, or it was revoked."""
        kind = bound.kind
        row = await self._listers.get_raw_from_cache_or_store(kind, bound.namespace, bound.name)
        if row is not None and row is not bound.checked_row:
            metadata = _DECODER.decode(row.value).metadata
            if metadata.uid == bound.uid:
                deletion, bound.checked_row = metadata.deletion_timestamp, row
                bound.deletion_s = deletion.timestamp() if deletion else math.inf
        if row is None or row is not bound.checked_row:
            raise token_error(f"its {kind.singular} {bound.name} does not exist any more")
        if bound.deletion_s + _DELETION_LEEWAY_S < self._clock.unix_s():
            raise token_error(f"its {kind.singular} {bound.name} has been deleted")
        if issued_s < await self._revocations.revocation_cutoff_time_s(row):
            raise token_error(f"it was revoked before a restore brought its {kind.singular} back")


def token_digest(token: bytes) -> str:
    """Return the value of `PREVIOUS_TOKEN_ANNOTATION` for a token."""
    return sha256(token).hexdigest()


def is_token_of_earlier_key(key: TokenSigningKey, token: bytes) -> bool:
    """Return whether a legacy token must be issued again, because another key signs now."""
    try:
        return key.is_rotated and parse_jwt(token.decode()).key_id != key.id
    except Unauthenticated, UnicodeDecodeError:
        return False


def issue_legacy_token(key: TokenSigningKey, account: ServiceAccount, secret: str) -> str:
    """Return the non-expiring token for a Secret of the type `service-account-token`."""
    metadata = account["metadata"]
    return key.sign(
        {
            "iss": _LEGACY_ISSUER,
            f"{_LEGACY_PREFIX}namespace": metadata["namespace"],
            f"{_LEGACY_PREFIX}secret.name": secret,
            f"{_LEGACY_PREFIX}service-account.name": metadata["name"],
            f"{_LEGACY_PREFIX}service-account.uid": metadata["uid"],
            "sub": service_account_user_name(metadata["namespace"], metadata["name"]),
        }
    )
