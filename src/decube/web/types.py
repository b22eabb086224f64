"""Bodies of the web page's sign-in: with a one-time code, or at an identity provider."""

from __future__ import annotations

import msgspec


class IdentityProvider(msgspec.Struct, frozen=True, kw_only=True):
    """An OIDC provider at which users can sign in. `name` is its host."""

    issuer: str
    name: str


class ProviderList(msgspec.Struct, frozen=True, kw_only=True):
    """The providers that the server trusts for the page."""

    providers: list[IdentityProvider]


class SignInStart(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The request to start a sign-in. `page` is the redirect URI: the URL of the web page."""

    issuer: str
    page: str


class SignInStarted(msgspec.Struct, frozen=True, kw_only=True):
    """The authorization URL, and the secrets that the browser tab keeps until it returns."""

    address: str
    state: str
    nonce: str
    verifier: str


class SignInReturn(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The authorization code from the provider, with the secrets that the tab kept."""

    issuer: str
    page: str
    code: str
    nonce: str
    verifier: str


class WebCode(msgspec.Struct, frozen=True, kw_only=True):
    """A one-time sign-in code to type into the page."""

    code: str
    expires_in_seconds: int


class WebSignIn(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The code that a user typed."""

    code: str


class WebSessionCreated(msgspec.Struct, frozen=True, kw_only=True):
    """The token for the requests of the page."""

    token: str
    expires_in_seconds: int
