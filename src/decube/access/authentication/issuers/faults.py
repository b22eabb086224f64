"""Checks an `AuthenticationConfiguration` by Kubernetes' rules, and names what is not supported."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from decube.access.authentication.issuers.web_client import client_faults
from decube.kit.crypto.certificates import read_certificates
from decube.kit.durations import parse_duration

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.access.authentication.issuers.configuration import (
        AuthenticationConfiguration,
        ClaimMappings,
        Issuer,
        JwtAuthenticator,
    )

VERSIONS: Final = tuple(f"apiserver.config.k8s.io/{each}" for each in ("v1", "v1beta1", "v1alpha1"))
ISSUERS_MAX: Final = 64
LEEWAY_MAX: Final = parse_duration("10m")
ALWAYS_APPLIED: Final = frozenset(
    {
        "!user.username.startsWith('system:')",
        "user.groups.all(group, !group.startsWith('system:'))",
    }
)
_UNSUPPORTED: Final = "is not supported"


def faults_of(found: AuthenticationConfiguration) -> Iterator[tuple[str, str]]:
    """Return fields and what is wrong with each."""
    if found.api_version not in VERSIONS:
        yield "apiVersion", f"is unknown: write {VERSIONS[0]}"
    if found.anonymous is not None:
        yield "anonymous", _UNSUPPORTED
    if len(found.jwt) > ISSUERS_MAX:
        yield "jwt", f"has more than {ISSUERS_MAX} issuers"
    urls: set[str] = set()
    for index, one in enumerate(found.jwt):
        place = f"jwt[{index}]"
        if one.issuer.url in urls:
            yield f"{place}.issuer.url", "occurs twice"
        urls.add(one.issuer.url)
        client = client_faults(one.issuer.web_client, one.issuer.audiences)
        for field, reason in (*_issuer_faults(one.issuer), *client):
            yield f"{place}.issuer{field}", reason
        for field, reason in _claim_faults(one.claim_mappings):
            yield f"{place}.claimMappings.{field}", reason
        for field, reason in _rule_faults(one):
            yield f"{place}.{field}", reason


def _issuer_faults(issuer: Issuer) -> Iterator[tuple[str, str]]:
    if issuer.egress_selector_type:
        yield ".egressSelectorType", _UNSUPPORTED
    for name, url in (
        ("url", issuer.url),
        ("discoveryURL", issuer.discovery_url),
        ("keysURL", issuer.keys_url),
    ):
        if (url or name == "url") and (fault := url_fault(url)):
            yield f".{name}", fault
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


def _claim_faults(mappings: ClaimMappings) -> Iterator[tuple[str, str]]:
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


def _rule_faults(one: JwtAuthenticator) -> Iterator[tuple[str, str]]:
    for index, rule in enumerate(one.claim_validation_rules):
        place = f"claimValidationRules[{index}]"
        if rule.expression or rule.message:
            yield f"{place}.expression", f"(CEL) {_UNSUPPORTED}: write claim and requiredValue"
        if not rule.claim:
            yield f"{place}.claim", "is missing"
    for index, condition in enumerate(one.user_validation_rules):
        if condition.expression not in ALWAYS_APPLIED:
            yield f"userValidationRules[{index}].expression", f"(CEL) {_UNSUPPORTED}"


def url_fault(url: str) -> str:
    """Return why a URL cannot be the one of an issuer, as in Kubernetes; "" if it can."""
    try:
        parts = urlsplit(url)
        _ = parts.port
    except ValueError:
        return "is not a URL"
    if parts.scheme != "https" or not parts.hostname:
        return "has to begin with https://"
    if "@" in parts.netloc or "?" in url or "#" in url:
        return "cannot have a user, a query or a fragment"
    if not url.isascii() or not url.isprintable() or " " in url:
        return "has characters that a URL cannot have"
    return ""
