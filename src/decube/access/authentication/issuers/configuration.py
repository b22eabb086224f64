"""Reads and validates Kubernetes' `AuthenticationConfiguration`: the accepted JWT issuers.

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
supported: CEL expressions, `extra`, `anonymous`, `egressSelectorType` and distributed claims. An
issuer never names users or groups that begin with `system:`, and both rules of Kubernetes'
documentation for that are accepted. An unsupported field is rejected by name.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Literal
from urllib.parse import urlsplit

import msgspec

from decube.kit.crypto.certificates import read_certificates
from decube.kit.durations import Duration, parse_duration
from decube.kit.errors import Invalid
from decube.kit.text import read_text

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

LEEWAY_DEFAULT: Final = parse_duration("30s")
VERSIONS: Final = tuple(
    f"apiserver.config.k8s.io/{version}" for version in ("v1", "v1beta1", "v1alpha1")
)
ISSUERS_MAX: Final = 64
LEEWAY_MAX: Final = parse_duration("10m")
NO_SYSTEM_GROUPS: Final = "user.groups.all(group, !group.startsWith('system:'))"
_SUPPORTED_USER_RULES: Final = ("!user.username.startsWith('system:')", NO_SYSTEM_GROUPS)
_UNSUPPORTED: Final = "is not supported"


class _ConfigStruct(
    msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True
):
    """The base of all structs of the file."""


class WebClient(_ConfigStruct, frozen=True, kw_only=True):
    """The OIDC client with which the web page signs users in at an issuer.

    `scopes` are requested in addition to `openid`. `token_url` is for an issuer whose token
    endpoint is on another host.
    """

    client_id: str = msgspec.field(name="clientID")
    client_secret_file: str = ""
    scopes: tuple[str, ...] = ("profile", "email")
    token_url: str = msgspec.field(name="tokenURL", default="")


class Issuer(_ConfigStruct, frozen=True, kw_only=True):
    """An issuer's URL, accepted audiences and source of keys."""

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


class ClaimRule(_ConfigStruct, frozen=True, kw_only=True):
    """A claim that a token must have, like `ClaimValidationRule`."""

    claim: str = ""
    required_value: str = ""
    expression: str = ""
    message: str = ""


class PrefixedClaim(_ConfigStruct, frozen=True, kw_only=True):
    """A claim and a prefix for its value, like `PrefixedClaimOrExpression`."""

    claim: str = ""
    prefix: str | None = None
    expression: str = ""


class Claim(_ConfigStruct, frozen=True, kw_only=True):
    """The name of a claim, like `ClaimOrExpression`."""

    claim: str = ""
    expression: str = ""


class ClaimMappings(_ConfigStruct, frozen=True, kw_only=True):
    """The claims that describe a user."""

    username: PrefixedClaim
    groups: PrefixedClaim = PrefixedClaim()
    uid: Claim = Claim()
    extra: tuple[Any, ...] = ()


class UserRule(_ConfigStruct, frozen=True, kw_only=True):
    """A condition on the user, in CEL."""

    expression: str = ""
    message: str = ""


class JwtAuthenticator(_ConfigStruct, frozen=True, kw_only=True):
    """An issuer, and how its tokens are validated and mapped to users."""

    issuer: Issuer
    claim_validation_rules: tuple[ClaimRule, ...] = ()
    claim_mappings: ClaimMappings
    user_validation_rules: tuple[UserRule, ...] = ()


class AuthenticationConfiguration(_ConfigStruct, frozen=True, kw_only=True):
    """The top level of the configuration file."""

    api_version: str
    kind: Literal["AuthenticationConfiguration"]
    jwt: tuple[JwtAuthenticator, ...] = ()
    anonymous: Any = None


def read_configuration(path: Path) -> AuthenticationConfiguration:
    """Read and validate the file. Raises `Invalid` with the first invalid field."""
    from decube.kit.documents.yaml_reader import YamlError, parse_document  # noqa: PLC0415 - slow

    try:
        content = parse_document(read_text(path))
        config = msgspec.convert(content, AuthenticationConfiguration, dec_hook=_parse_duration)
    except OSError as error:
        raise Invalid(f"cannot read {path}: {error.strerror}") from error
    except YamlError as error:
        raise Invalid(f"{path} is not valid YAML: {error}") from error
    except (msgspec.ValidationError, ValueError) as error:
        raise Invalid(f"{path}: {error}") from error
    for field, reason in _find_config_errors(config):
        raise Invalid(f"{path}: {field} {reason}", field=field)
    # Relative to the file, so that the directory of the server does not matter.
    return msgspec.structs.replace(
        config,
        jwt=tuple(_with_absolute_path(authenticator, path.parent) for authenticator in config.jwt),
    )


def _with_absolute_path(authenticator: JwtAuthenticator, directory: Path) -> JwtAuthenticator:
    keys_file, client = authenticator.issuer.keys_file, authenticator.issuer.web_client
    if client is not None and client.client_secret_file:
        secret_file = str(directory / client.client_secret_file)
        client = msgspec.structs.replace(client, client_secret_file=secret_file)
    keys_file = str(directory / keys_file) if keys_file else ""
    issuer = msgspec.structs.replace(authenticator.issuer, keys_file=keys_file, web_client=client)
    return msgspec.structs.replace(authenticator, issuer=issuer)


def _parse_duration(kind: type, value: object) -> object:
    if kind is Duration and isinstance(value, str):
        return parse_duration(value)
    raise ValueError("expected a duration like 30s")


def _validate_web_client(
    client: WebClient | None, audiences: Sequence[str]
) -> Iterator[tuple[str, str]]:
    if client is None:
        return
    if client.client_id not in audiences:
        yield ".webClient.clientID", "has to be one of the audiences, because tokens are for it"
    if client.token_url and not client.token_url.startswith("https://"):
        yield ".webClient.tokenURL", "has to begin with https://"
    if any(not scope or " " in scope or not scope.isascii() for scope in client.scopes):
        yield ".webClient.scopes", "has a scope that is empty or has characters that none can have"


def _find_config_errors(config: AuthenticationConfiguration) -> Iterator[tuple[str, str]]:
    """Yield the path and problem of each invalid or unsupported field."""
    if config.api_version not in VERSIONS:
        yield "apiVersion", f"is unknown: write {VERSIONS[0]}"
    if config.anonymous is not None:
        yield "anonymous", _UNSUPPORTED
    if len(config.jwt) > ISSUERS_MAX:
        yield "jwt", f"has more than {ISSUERS_MAX} issuers"
    urls: set[str] = set()
    for index, entry in enumerate(config.jwt):
        path = f"jwt[{index}]"
        if entry.issuer.url in urls:
            yield f"{path}.issuer.url", "occurs twice"
        urls.add(entry.issuer.url)
        client = _validate_web_client(entry.issuer.web_client, entry.issuer.audiences)
        for field, reason in (*_validate_issuer(entry.issuer), *client):
            yield f"{path}.issuer{field}", reason
        for field, reason in _validate_claim_mappings(entry.claim_mappings):
            yield f"{path}.claimMappings.{field}", reason
        for field, reason in _validate_rules(entry):
            yield f"{path}.{field}", reason


def _validate_issuer(issuer: Issuer) -> Iterator[tuple[str, str]]:
    if issuer.egress_selector_type:
        yield ".egressSelectorType", _UNSUPPORTED
    for name, problem in (
        ("url", issuer_url_error(issuer.url)),
        ("discoveryURL", issuer.discovery_url and endpoint_url_error(issuer.discovery_url)),
        ("keysURL", issuer.keys_url and endpoint_url_error(issuer.keys_url)),
    ):
        if problem:
            yield f".{name}", problem
    if not issuer.audiences or "" in issuer.audiences:
        yield ".audiences", "needs the names for which tokens are accepted"
    if len(issuer.audiences) > 1 and not issuer.audience_match_policy:
        yield ".audienceMatchPolicy", "has to be MatchAny for several audiences"
    if sum(map(bool, (issuer.discovery_url, issuer.keys_url, issuer.keys_file))) > 1:
        yield "", "can have only one of discoveryURL, keysURL and keysFile"
    if issuer.clock_leeway > LEEWAY_MAX:
        yield ".clockLeeway", f"is longer than {LEEWAY_MAX}"
    if issuer.certificate_authority:
        try:
            read_certificates(issuer.certificate_authority.encode())
        except ValueError as error:
            yield ".certificateAuthority", f"has to contain certificates in PEM: {error}"


def _validate_claim_mappings(mappings: ClaimMappings) -> Iterator[tuple[str, str]]:
    if mappings.extra:
        yield "extra", _UNSUPPORTED
    if not mappings.username.claim:
        yield "username.claim", "is missing"
    for name, claim in (("username", mappings.username), ("groups", mappings.groups)):
        if claim.claim and claim.prefix is None:
            yield f"{name}.prefix", 'is missing: write "" for no prefix'
        if claim.expression:
            yield f"{name}.expression", f"(CEL) {_UNSUPPORTED}: write claim"
    if mappings.uid.expression:
        yield "uid.expression", f"(CEL) {_UNSUPPORTED}: write claim"


def _validate_rules(entry: JwtAuthenticator) -> Iterator[tuple[str, str]]:
    for index, rule in enumerate(entry.claim_validation_rules):
        path = f"claimValidationRules[{index}]"
        if rule.expression or rule.message:
            yield f"{path}.expression", f"(CEL) {_UNSUPPORTED}: write claim and requiredValue"
        if not rule.claim:
            yield f"{path}.claim", "is missing"
    for index, condition in enumerate(entry.user_validation_rules):
        if condition.expression not in _SUPPORTED_USER_RULES:
            yield f"userValidationRules[{index}].expression", f"(CEL) {_UNSUPPORTED}"


def issuer_url_error(url: str) -> str:
    """Return why a URL is not valid for an issuer, as in Kubernetes; "" if it is valid."""
    return endpoint_url_error(url) or ("cannot have a query" if "?" in url else "")


def endpoint_url_error(url: str) -> str:
    """Return why a URL is not valid for keys or tokens, which may have a query; "" if it is."""
    try:
        parts = urlsplit(url)
        _ = parts.port
    except ValueError:
        return "is not a URL"
    if parts.scheme != "https" or not parts.hostname:
        return "has to begin with https://"
    if "@" in parts.netloc or "#" in url:
        return "cannot have a user or a fragment"
    if not url.isascii() or not url.isprintable() or " " in url:
        return "has characters that a URL cannot have"
    return ""
