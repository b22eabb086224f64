"""The REST routes of the OIDC tokens of runs, and of the documents that verify them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from decube.client.routes import OIDC_TOKENS
from decube.jobs.identity.oidc import ALGORITHM, OidcToken
from decube.serving.rest.access import set_object, user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.permissions import PUBLIC_ROUTE, needs
from decube.serving.rest.routing import STORE_ERRORS, get, post

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.jobs.identity.oidc import OidcIssuer


class OidcTokenRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Names the service for which a run asks for a token."""

    audience: str


class OidcConfiguration(msgspec.Struct, frozen=True):
    """The discovery document of OpenID Connect."""

    issuer: str
    jwks_uri: str
    response_types_supported: tuple[str, ...] = ("id_token",)
    subject_types_supported: tuple[str, ...] = ("public",)
    id_token_signing_alg_values_supported: tuple[str, ...] = (ALGORITHM,)


class OidcKeys(msgspec.Struct, frozen=True):
    """A JSON Web Key Set."""

    keys: list[dict[str, Any]]


class OidcRoutes:
    """The handlers for OIDC. Without `has_accounts`, no run has a token, and no key exists."""

    def __init__(self, issuer: OidcIssuer, has_accounts: Callable[[], bool]) -> None:
        self._issuer = issuer
        self._has_accounts = has_accounts

    @post(
        OIDC_TOKENS,
        needs("create", "signedtokens"),
        example={"audience": "vault"},
        status=201,
        errors=STORE_ERRORS,
    )
    async def create_oidc_token(self, scope: Scope, body: OidcTokenRequest) -> OidcToken:
        """Exchange the token of a run for an OIDC token.

        It is for an outside service, such as Vault or a cloud, and lasts five minutes. No API of
        the cluster accepts it. 400 for any other credential than the token of a run, and 403 if
        an earlier namespace had the name of its account's.
        """
        created = await self._issuer.issue(user_of(scope), body.audience)
        set_object(scope, body.audience)
        return created

    @get("/oidc/.well-known/openid-configuration", PUBLIC_ROUTE)
    async def get_oidc_configuration(self) -> OidcConfiguration:
        """Read the discovery document for the OIDC tokens of runs.

        The setting `jobs.oidc_issuer` is the URL at which outside services find `/oidc`.
        """
        return OidcConfiguration(self._issuer.url, f"{self._issuer.url}/jwks")

    @get("/oidc/jwks", PUBLIC_ROUTE)
    async def get_oidc_keys(self) -> OidcKeys:
        """Read the public keys for the OIDC tokens of runs."""
        return OidcKeys(await self._issuer.public_keys() if self._has_accounts() else [])
