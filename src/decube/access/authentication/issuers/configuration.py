"""The issuers of JWT that are accepted: a file in the shape of Kubernetes.

    apiVersion: apiserver.config.k8s.io/v1
    kind: AuthenticationConfiguration
    jwt:
    - issuer:
        url: https://login.example.com
        audiences: [decube]
      claimMappings:
        username: {claim: email, prefix: ""}
        groups: {claim: groups, prefix: "sso:"}

https://kubernetes.io/docs/reference/access-authn-authz/authentication/#using-authentication-configuration

Beyond Kubernetes, an issuer can have `keysURL`, `keysFile`, `clockLeeway` and `webClient`. Not
supported: CEL expressions, `extra`, `anonymous`, `egressSelectorType` and distributed claims. Names
and groups that begin with `system:` are always refused, so both rules of Kubernetes' documentation
for that are accepted. An unsupported field is refused by name.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from decube.access.authentication.issuers.faults import faults_of
from decube.access.authentication.issuers.web_client import WebClient, with_absolute_path
from decube.kit.documents.yaml_reader import YamlError, parse_document
from decube.kit.durations import Duration, parse_duration
from decube.kit.errors import Invalid
from decube.kit.text import read_text

if TYPE_CHECKING:
    from pathlib import Path

LEEWAY_DEFAULT: Final = parse_duration("30s")


class _Fields(
    msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True
):
    """A group of fields."""


class Issuer(_Fields, frozen=True, kw_only=True):
    """Where tokens and their keys come from."""

    url: str
    audiences: tuple[str, ...]
    audience_match_policy: Literal["", "MatchAny"] = ""
    certificate_authority: str = ""
    discovery_url: str = msgspec.field(name="discoveryURL", default="")
    egress_selector_type: str = ""
    keys_url: str = msgspec.field(name="keysURL", default="")
    keys_file: str = ""
    clock_leeway: Duration = LEEWAY_DEFAULT
    web_client: WebClient | None = None


class ClaimRule(_Fields, frozen=True, kw_only=True):
    """A claim that a token must have."""

    claim: str = ""
    required_value: str = ""
    expression: str = ""
    message: str = ""


class PrefixedClaim(_Fields, frozen=True, kw_only=True):
    """A claim, and the text before its value."""

    claim: str = ""
    prefix: str | None = None
    expression: str = ""


class Claim(_Fields, frozen=True, kw_only=True):
    """A claim."""

    claim: str = ""
    expression: str = ""


class ClaimMappings(_Fields, frozen=True, kw_only=True):
    """The claims that describe a user."""

    username: PrefixedClaim
    groups: PrefixedClaim = PrefixedClaim()
    uid: Claim = Claim()
    extra: tuple[Any, ...] = ()


class UserRule(_Fields, frozen=True, kw_only=True):
    """A condition on the user, in CEL."""

    expression: str = ""
    message: str = ""


class JwtAuthenticator(_Fields, frozen=True, kw_only=True):
    """One issuer and the use of its tokens."""

    issuer: Issuer
    claim_validation_rules: tuple[ClaimRule, ...] = ()
    claim_mappings: ClaimMappings
    user_validation_rules: tuple[UserRule, ...] = ()


class AuthenticationConfiguration(_Fields, frozen=True, kw_only=True):
    """The whole file."""

    api_version: str
    kind: Literal["AuthenticationConfiguration"]
    jwt: tuple[JwtAuthenticator, ...] = ()
    anonymous: Any = None


def read_configuration(path: Path) -> AuthenticationConfiguration:
    """Read a file. Raises `Invalid` with the field that is wrong."""
    try:
        content = parse_document(read_text(path))
        found = msgspec.convert(content, AuthenticationConfiguration, dec_hook=_read_duration)
    except OSError as error:
        raise Invalid(f"cannot read {path}: {error.strerror}") from error
    except YamlError as error:
        raise Invalid(f"{path} is not valid YAML: {error}") from error
    except (msgspec.ValidationError, ValueError) as error:
        raise Invalid(f"{path}: {error}") from error
    for field, reason in faults_of(found):
        raise Invalid(f"{path}: {field} {reason}", field=field)
    # Relative to the file, so that the directory of the server does not matter.
    return msgspec.structs.replace(
        found, jwt=tuple(_with_absolute_path(one, path.parent) for one in found.jwt)
    )


def _with_absolute_path(one: JwtAuthenticator, directory: Path) -> JwtAuthenticator:
    keys_file, client = one.issuer.keys_file, one.issuer.web_client
    issuer = msgspec.structs.replace(
        one.issuer,
        keys_file=str(directory / keys_file) if keys_file else "",
        web_client=client and with_absolute_path(client, directory),
    )
    return msgspec.structs.replace(one, issuer=issuer)


def _read_duration(kind: type, value: object) -> object:
    if kind is Duration and isinstance(value, str):
        return parse_duration(value)
    raise ValueError("expected a duration like 30s")
