"""Signs OIDC tokens with which a run proves to an outside service who it is.

They have their own key and issuer, which no API of the cluster trusts. A service verifies them
without asking a server, so they cannot end with their run, and last only minutes.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.access.users import split_service_account_user_name
from decube.jobs.namespaces import namespace_of
from decube.kit.errors import Invalid
from decube.model.names import quoted
from decube.model.run_tokens import acting_run_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from joserfc.jwk import ECKey

    from decube.access.namespace_trust import NamespaceTrust
    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.kit.ids import Ids

ALGORITHM: Final = "ES256"
LIFETIME_S: Final = 300
_PURPOSE: Final = b"decube oidc tokens of runs v1"
_AUDIENCE_LENGTH_MAX: Final = 512
_CLOCK_SKEW_S: Final = 30


class OidcToken(msgspec.Struct, frozen=True):
    """A JWT for an outside service, with its claims."""

    token: str
    claims: dict[str, Any]

    def __repr__(self) -> str:
        return "OidcToken()"


class OidcIssuer:
    """Signs tokens with a key that all servers derive from the first of the shared `secrets`."""

    def __init__(
        self,
        url: str,
        secrets: Callable[[], Sequence[str]],
        trust: NamespaceTrust,
        clock: Clock,
        ids: Ids,
    ) -> None:
        self.url = url
        self._secrets = secrets
        self._trust = trust
        self._clock = clock
        self._ids = ids
        self._keys: dict[str, ECKey] = {}

    async def issue(self, user: User, audience: str) -> OidcToken:
        """Sign a token for the run that has authenticated as `user`. Raises `Invalid`, `Denied`."""
        account = split_service_account_user_name(user.name)
        if user.method != "run-token" or account is None:
            raise Invalid(
                f"only a run gets an OIDC token, and {user.name} is none: ask in the command of a "
                "job that has a service_account",
                hint="see `decube manual runbooks`",
            )
        if not 0 < len(audience) <= _AUDIENCE_LENGTH_MAX or not audience.isprintable():
            raise Invalid(
                f"audience {quoted(audience)} must have 1 to {_AUDIENCE_LENGTH_MAX} printable "
                "characters",
                field="audience",
            )
        await self._trust.require(account[0])
        run, now_s = acting_run_of(user.extra), int(self._clock.unix_s())
        claims = {
            "iss": self.url,
            # Clouds match only the subject. Anybody who publishes jobs can choose a job's name.
            "sub": f"serviceaccount:{':'.join(account)}:job:{run.job}",
            "aud": audience,
            "iat": now_s,
            "nbf": now_s - _CLOCK_SKEW_S,
            "exp": now_s + LIFETIME_S,
            "jti": self._ids.uid(),
            "service_account": "/".join(account),
            "namespace": namespace_of(run.job),
            "job": run.job,
            "run": run.id,
            "requester": run.requester,
            "approvers": run.approvers,
            "workflow_run": run.workflow,
            "step": run.step,
        }
        key = (await self._trusted_keys())[0]
        from joserfc import jwt  # noqa: PLC0415 - loaded with the key

        return OidcToken(jwt.encode({"alg": ALGORITHM, "kid": key.kid}, claims, key), claims)

    async def public_keys(self) -> list[dict[str, Any]]:
        """Return the keys that verify the tokens, as JWKs: two during a rotation."""
        return [dict(key.as_dict(private=False)) for key in await self._trusted_keys()]

    async def _trusted_keys(self) -> list[ECKey]:
        secrets = self._secrets()
        for secret in secrets:
            if secret not in self._keys:
                self._keys[secret] = await asyncio.to_thread(_derive_signing_key, secret)
        return [self._keys[secret] for secret in secrets]


def _derive_signing_key(secret: str) -> ECKey:
    from joserfc.jwk import ECKey  # noqa: PLC0415 - slow, and rarely needed

    from decube.kit.crypto.ca import derive_key  # noqa: PLC0415

    private = derive_key(_PURPOSE, secret)
    # Executors mask tokens by the start of their header: see `OIDC_TOKEN_START`.
    key_id = f"decube-runs-{ECKey.import_key(private).thumbprint()}"
    return ECKey.import_key(private, {"use": "sig", "alg": ALGORITHM, "kid": key_id})
