"""Verifies the JWTs of the configured issuers, and maps their claims to users."""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.access.authentication.issuers.configuration import NO_SYSTEM_GROUPS
from decube.access.authentication.issuers.keys import IssuerKeys
from decube.access.authentication.jwt import token_error
from decube.access.authentication.token_cache import VerifiedToken
from decube.access.users import User, groups_of_user, user_name_error
from decube.model.problems import Problem

if TYPE_CHECKING:
    from decube.access.authentication.issuers.configuration import (
        AuthenticationConfiguration,
        JwtAuthenticator,
    )
    from decube.access.authentication.issuers.keys import KeySet
    from decube.access.authentication.jwt import Jwt
    from decube.kit.clock import Clock

_SYSTEM: Final = "system:"
_EMAIL: Final = "email"
_UNUSABLE_CHARACTER: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
"""Control characters, and halves of surrogate pairs, which UTF-8 cannot encode."""


class _TrustedIssuer(NamedTuple):
    config: JwtAuthenticator
    keys: IssuerKeys


class Issuers:
    """Verifies the JWTs of all configured issuers. `run` refreshes their keys."""

    def __init__(self, configuration: AuthenticationConfiguration | None, clock: Clock) -> None:
        self._clock = clock
        self._issuers = {
            config.issuer.url: _TrustedIssuer(config, IssuerKeys(config.issuer, clock))
            for config in (configuration.jwt if configuration is not None else ())
        }

    def verify(self, token: Jwt) -> VerifiedToken | None:
        """Return the user of a token; None if its key is not known. Raises `Unauthenticated`."""
        trusted = self._find_token_issuer(token)
        keys = trusted.keys.current()
        if keys is None or not keys.has(token.key_id):
            return None
        # The issuer may have new keys without ids.
        if not token.key_id and not keys.has_signed(token):
            return None
        return self._verify_with_keys(token, trusted, keys)

    async def verify_uncached(self, token: Jwt) -> VerifiedToken:
        """Return the user of a token after reading the keys of its issuer again.

        Raises `Unauthenticated`, and `Unavailable` if the keys cannot be read.
        """
        trusted = self._find_token_issuer(token)
        return self._verify_with_keys(token, trusted, await trusted.keys.find(token.key_id))

    def problems(self) -> list[Problem]:
        """List the issuers whose keys cannot be read; as errors if no earlier keys are valid."""
        return [
            Problem(
                kind="Issuer",
                resource="access",
                name=url,
                severity="error" if keys.current() is None else "warning",
                reason="KeysUnreadable",
                message=f"the keys of this identity provider cannot be read: {keys.failure}",
                next_step="check the provider, and its entry in `access.authentication_file`",
            )
            for url, (_, keys) in self._issuers.items()
            if keys.failure
        ]

    async def run(self) -> None:
        """Keep the keys of all issuers current."""
        async with asyncio.TaskGroup() as tasks:
            for url, trusted in self._issuers.items():
                tasks.create_task(trusted.keys.run(), name=f"keys of {url}")

    def _find_token_issuer(self, token: Jwt) -> _TrustedIssuer:
        trusted = self._issuers.get(token.string_claim("iss"))
        if trusted is None:
            if any(claim.startswith("kubernetes.io") for claim in token.claims):
                raise token_error(
                    "its issuer (iss) is not configured; a service account's token is for the "
                    "Kubernetes API of its own cluster"
                )
            raise token_error("its issuer (iss) is not configured")
        return trusted

    def _verify_with_keys(self, token: Jwt, trusted: _TrustedIssuer, keys: KeySet) -> VerifiedToken:
        if not keys.has_signed(token):
            raise token_error("its signature is wrong, or its issuer has replaced the key")
        user = _user_from_claims(token, trusted.config, self._clock.unix_s())
        return VerifiedToken(user, trusted.keys, keys)


def _user_from_claims(token: Jwt, config: JwtAuthenticator, now_s: float) -> User:
    """Map the claims of a verified JWT to a user. Raises `Unauthenticated` if they are invalid."""
    issuer, mappings = config.issuer, config.claim_mappings
    expires_at_s = token.end_s(now_s, issuer.clock_leeway.seconds)
    if token.string_claim("iss") != issuer.url:
        raise token_error("it is of another issuer")
    if not set(issuer.audiences) & set(token.string_list_claim("aud")):
        raise token_error("it is for another audience (aud)")
    for rule in config.claim_validation_rules:
        if rule.claim not in token.claims or token.string_claim(rule.claim) != rule.required_value:
            raise token_error(f"its claim {rule.claim} has not the required value")
    claim = mappings.username.claim
    if claim == _EMAIL and token.claims.get("email_verified", True) is not True:
        raise token_error("its email address is not verified")
    name = token.string_claim(claim)
    if not name:
        raise token_error(f"its claim {claim} is missing, which names the user")
    token_id = token.claims.get("jti")
    return User(
        name=_validated_name(f"{mappings.username.prefix or ''}{name}"),
        groups=groups_of_user(_groups_from_claims(token, config)),
        uid=token.string_claim(mappings.uid.claim) if mappings.uid.claim else "",
        method="jwt",
        credential=f"{issuer.url} {token_id}".rstrip() if isinstance(token_id, str) else issuer.url,
        expires_at_s=expires_at_s,
    )


def _groups_from_claims(token: Jwt, config: JwtAuthenticator) -> list[str]:
    """Return the groups of a token, like `getGroups`. Raises `Unauthenticated`.

    Users cannot choose the groups of their directory, so a reserved or unusable name is only left
    out. Without a group, a user never has more permissions.
    """
    mapping = config.claim_mappings.groups
    names = token.string_list_claim(mapping.claim) if mapping.claim else []
    groups = [f"{mapping.prefix or ''}{name}" for name in names]
    # Headers, which pass groups to extension API servers, lose their surrounding white space.
    unreserved = [group for group in groups if not group.lstrip().startswith(_SYSTEM)]
    if unreserved != groups and any(
        rule.expression == NO_SYSTEM_GROUPS for rule in config.user_validation_rules
    ):
        raise token_error(f"its group begins with {_SYSTEM}, which is for DeCube's own users")
    return [group for group in unreserved if group and not _UNUSABLE_CHARACTER.search(group)]


def _validated_name(name: str) -> str:
    """Return a user name, unless it is invalid or reserved for DeCube."""
    if name.startswith(_SYSTEM):
        raise token_error(f"its name begins with {_SYSTEM}, which is for DeCube's own users")
    if error := user_name_error(name):
        raise token_error(f"its name {error}")
    return name
