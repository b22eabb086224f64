"""Tokens of service accounts, and the users that present them.

A token is valid while its account exists, and also the pod, Secret or node to which it is bound.
The token in a Secret has no end, and is valid only as long as the Secret has it. A restore that
brings one of these objects back does not revive its tokens: see `revocations`.
"""

from __future__ import annotations

import base64
import hmac
from datetime import datetime
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.access.authentication.jwt import TOKEN_LENGTH_MAX, read_jwt, refused
from decube.access.users import User, groups_of_user
from decube.parts.orchestrator.identity.token_key import ISSUER
from decube.parts.orchestrator.model.kinds import SECRETS, SERVICE_ACCOUNTS, kind_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.access.authentication.jwt import Jwt
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.identity.revocations import Revocations
    from decube.parts.orchestrator.identity.token_key import TokenKey
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.listers import Listers

BINDABLE: Final = {
    "pod": kind_of("v1", "Pod"),
    "secret": SECRETS,
    "node": kind_of("v1", "Node"),
}
"""The kinds to which a token can be bound, by their names in its claims."""
_OLD_ISSUER: Final = "kubernetes/serviceaccount"
_OLD: Final = f"{_OLD_ISSUER}/"
"""Begins the claims of a token in a Secret."""
_ABOUT: Final = "authentication.kubernetes.io/"
_LEEWAY_S: Final = 10.0
_VERIFIED_MAX: Final = 4096


class Identified(NamedTuple):
    """The user of a token, and for which of the wanted audiences it is."""

    user: User
    audiences: tuple[str, ...]


class _Meta(msgspec.Struct):
    uid: str = ""


class _Stored(msgspec.Struct):
    metadata: _Meta = msgspec.field(default_factory=_Meta)


_DECODER: Final = msgspec.json.Decoder(_Stored)


class AccountTokens:
    """Checks tokens. Their signatures are checked once."""

    def __init__(
        self, key: TokenKey, known: Listers, revocations: Revocations, clock: Clock
    ) -> None:
        self._revocations = revocations
        self.key = key
        self._known = known
        self._clock = clock
        self._verified: dict[bytes, Jwt] = {}

    async def identify(self, text: str, audiences: Sequence[str] = (ISSUER,)) -> Identified | None:
        """Return the user of a token; None if others issued it. Raises `Unauthenticated`."""
        token = self._read(text)
        if token is None:
            return None
        claims = token.claims
        for_whom = token.texts_of("aud") or [ISSUER]
        wanted = tuple(one for one in for_whom if one in audiences)
        if not wanted:
            raise refused(f"it is for the audiences {for_whom}, not for {list(audiences)}")
        if claims["iss"] == _OLD_ISSUER:
            return Identified(await self._user_of_secret(claims, text), wanted)
        end_s = token.end_s(self._clock.now().timestamp(), _LEEWAY_S)
        return Identified(await self._user_of(claims, end_s), wanted)

    def _read(self, text: str) -> Jwt | None:
        digest = sha256(text.encode(errors="surrogateescape")).digest()
        if known := self._verified.get(digest):
            return known
        if text.count(".") != 2 or len(text) > TOKEN_LENGTH_MAX:  # noqa: PLR2004 - as in every JWT
            return None
        token = read_jwt(text)
        if token.text_of("iss") not in (ISSUER, _OLD_ISSUER):
            return None
        if not self.key.signed(token):
            raise refused("its signature is wrong")
        if len(self._verified) >= _VERIFIED_MAX:
            self._verified.clear()
        self._verified[digest] = token
        return token

    async def _user_of(self, claims: dict[str, Any], end_s: float) -> User:
        """Return the user, if everything to which the token is bound still exists."""
        about = claims["kubernetes.io"]
        namespace, account = about["namespace"], about["serviceaccount"]
        await self._check(SERVICE_ACCOUNTS, namespace, account, claims["iat"])
        extra = {"credential-id": f"JTI={claims['jti']}"}
        for name, kind in BINDABLE.items():
            if (bound := about.get(name)) is None:
                continue
            # The node of a pod is only a fact about it.
            if name != "node" or "pod" not in about:
                await self._check(
                    kind, namespace if kind.is_namespaced else "", bound, claims["iat"]
                )
            if name != "secret":
                extra |= {f"{name}-{part}": bound[part] for part in ("name", "uid") if bound[part]}
        return User(
            name=claims["sub"],
            uid=account["uid"],
            groups=groups_of_account(namespace),
            method="jwt",
            credential=claims["jti"],
            expires_at_s=end_s,
            extra=tuple((f"{_ABOUT}{name}", (value,)) for name, value in sorted(extra.items())),
        )

    async def _user_of_secret(self, claims: dict[str, Any], text: str) -> User:
        """Return the user, if the Secret still has the token."""
        namespace, name = claims[f"{_OLD}namespace"], claims[f"{_OLD}secret.name"]
        secret = await self._known.get(SECRETS, namespace, name)
        stored = "" if secret is None else secret.get("data", {}).get("token", "")
        if secret is None or not hmac.compare_digest(base64.b64decode(stored), text.encode()):
            raise refused("its Secret does not have it any more")
        # Such a token does not say when it was issued.
        metadata = secret["metadata"]
        issued_s = datetime.fromisoformat(metadata["creationTimestamp"]).timestamp()
        await self._check(SECRETS, namespace, metadata, issued_s)
        uid = claims[f"{_OLD}service-account.uid"]
        account = {"name": claims[f"{_OLD}service-account.name"], "uid": uid}
        await self._check(SERVICE_ACCOUNTS, namespace, account, issued_s)
        groups = groups_of_account(namespace)
        return User(name=claims["sub"], uid=uid, groups=groups, method="jwt", credential=name)

    async def _check(
        self, kind: ResourceKind, namespace: str, wanted: dict[str, str], issued_s: float
    ) -> None:
        row = await self._known.row(kind, namespace, wanted["name"])
        if row is None or _DECODER.decode(row.value).metadata.uid != wanted["uid"]:
            raise refused(f"its {kind.singular} {wanted['name']} does not exist any more")
        if issued_s < await self._revocations.revoked_before_s(row):
            raise refused(f"it was revoked before a restore brought its {kind.singular} back")


def token_in_secret(key: TokenKey, account: Object, secret: str) -> str:
    """Return the token that a Secret has for an account. It has no end."""
    metadata = account["metadata"]
    return key.sign(
        {
            "iss": _OLD_ISSUER,
            f"{_OLD}namespace": metadata["namespace"],
            f"{_OLD}secret.name": secret,
            f"{_OLD}service-account.name": metadata["name"],
            f"{_OLD}service-account.uid": metadata["uid"],
            "sub": user_name(metadata["namespace"], metadata["name"]),
        }
    )


def user_name(namespace: str, name: str) -> str:
    """Return the name of an account as a user."""
    return f"system:serviceaccount:{namespace}:{name}"


def groups_of_account(namespace: str) -> tuple[str, ...]:
    """Return the groups of the service accounts of a namespace."""
    return groups_of_user(("system:serviceaccounts", f"system:serviceaccounts:{namespace}"))
