"""What the page and the server exchange for a sign-in at an identity provider."""

from __future__ import annotations

import msgspec


class IdentityProvider(msgspec.Struct, frozen=True, kw_only=True):
    """Where users can sign in. `name` is its host."""

    issuer: str
    name: str


class ProviderList(msgspec.Struct, frozen=True, kw_only=True):
    """The providers that the server trusts for the page."""

    providers: list[IdentityProvider]


class SignInStart(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A wish to sign in. `page` is the address of the page, to which the provider returns."""

    issuer: str
    page: str


class SignInStarted(msgspec.Struct, frozen=True, kw_only=True):
    """The provider's address for this sign-in, and what only the tab of the page keeps."""

    address: str
    state: str
    nonce: str
    verifier: str


class SignInReturn(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The provider's code, with what the tab kept."""

    issuer: str
    page: str
    code: str
    nonce: str
    verifier: str


class WebCode(msgspec.Struct, frozen=True, kw_only=True):
    """A code to type into the page."""

    code: str
    expires_in_seconds: int


class WebSignIn(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The code that a user typed."""

    code: str


class WebSessionCreated(msgspec.Struct, frozen=True, kw_only=True):
    """The token for the requests of the page."""

    token: str
    expires_in_seconds: int
