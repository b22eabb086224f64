"""The file of issuers: Kubernetes' shape, and precise errors for what is wrong or not supported."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.access.certificates import TestCa

from decube.access.authentication.issuers.configuration import read_configuration
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path

HEAD = """
apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
"""
# The example of Kubernetes' documentation, without CEL.
EXAMPLE = f"""{HEAD}
jwt:
- issuer:
    url: https://example.com
    discoveryURL: https://discovery.example.com/.well-known/openid-configuration
    audiences: [my-app, my-other-app]
    audienceMatchPolicy: MatchAny
    clockLeeway: 1m
  claimValidationRules:
  - claim: hd
    requiredValue: example.com
  claimMappings:
    username: {{claim: email, prefix: ""}}
    groups: {{claim: roles, prefix: "oidc:"}}
    uid: {{claim: sub}}
  userValidationRules:
  - expression: "!user.username.startsWith('system:')"
    message: username cannot used reserved system prefix
"""


def write(directory: Path, text: str) -> Path:
    path = directory / "authentication.yaml"
    path.write_text(text)
    return path


def test_the_example_of_kubernetes_is_accepted(tmp_path: Path) -> None:
    (found,) = read_configuration(write(tmp_path, EXAMPLE)).jwt
    assert found.issuer.audiences == ("my-app", "my-other-app")
    assert found.issuer.clock_leeway.seconds == 60
    assert found.claim_mappings.groups.prefix == "oidc:"


def test_a_file_without_issuers_is_accepted(tmp_path: Path) -> None:
    assert read_configuration(write(tmp_path, HEAD)).jwt == ()


def test_a_key_file_is_relative_to_the_configuration(tmp_path: Path) -> None:
    text = EXAMPLE.replace("discoveryURL: https://discovery.example.com/", "keysFile: ")
    (found,) = read_configuration(write(tmp_path, text)).jwt
    assert found.issuer.keys_file == str(tmp_path / ".well-known/openid-configuration")


def test_the_ca_of_an_issuer_is_pem(tmp_path: Path) -> None:
    pem = TestCa(tmp_path).ca_file.read_text()
    for text, is_valid in ((pem, True), ("nothing", False)):
        indented = "".join(f"      {line}\n" for line in text.splitlines())
        path = write(
            tmp_path,
            EXAMPLE.replace("    clockLeeway: 1m\n", f"    certificateAuthority: |\n{indented}"),
        )
        if is_valid:
            assert read_configuration(path).jwt[0].issuer.certificate_authority == pem
        else:
            with pytest.raises(Invalid, match=r"jwt\[0\].issuer.certificateAuthority has to"):
                read_configuration(path)


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("config.k8s.io/v1", "config.k8s.io/v2", "apiVersion is unknown"),
        ("kind: Auth", "kind: Other", "kind"),
        ("https://example.com", "http://example.com", r"issuer.url has to begin with https://"),
        ("https://example.com", "https://u:p@example.com", "issuer.url cannot have a user"),
        ("https://example.com", "https://example.com?p=a", "issuer.url cannot have a query"),
        ("https://example.com", "https://example.com:x", "issuer.url is not a URL"),
        ("[my-app, my-other-app]", "[]", "issuer.audiences needs"),
        ("    audienceMatchPolicy: MatchAny\n", "", "audienceMatchPolicy has to be MatchAny"),
        ("clockLeeway: 1m", "clockLeeway: 1h", "clockLeeway is longer"),
        ("clockLeeway: 1m", "clockLeeway: 5", "expected a duration"),
        ("clockLeeway: 1m", "egressSelectorType: cluster", "egressSelectorType is not supported"),
        ("clockLeeway: 1m", "keysURL: https://example.com/k", "only one of discoveryURL"),
        ("clockLeeway: 1m", "url: https://two.example.com", 'the key "url" is there twice'),
        ("clockLeeway: 1m", "leeway: 1m", "unknown field `leeway`"),
        ("claim: hd", "expression: claims.hd == 'x'", r"Rules\[0\].expression \(CEL\) is not supp"),
        ('email, prefix: ""', "email", r'username.prefix is missing: write ""'),
        ("{claim: email, prefix", "{prefix", "username.claim is missing"),
        ("{claim: sub}", "{expression: claims.sub}", r"uid.expression \(CEL\) is not supported"),
        ("'system:')", "'sys:')", r"userValidationRules\[0\].expression \(CEL\) is not supported"),
        ("jwt:", "anonymous: {enabled: false}\njwt:", "anonymous is not supported"),
        ("jwt:", "jwt: [", "not valid YAML"),
        ("jwt:", "? {a: 1}\n: 2\njwt:", "not valid YAML"),
    ],
)
def test_a_wrong_field_is_named(tmp_path: Path, old: str, new: str, reason: str) -> None:
    text = EXAMPLE.replace(old, new, 1)
    assert text != EXAMPLE
    with pytest.raises(Invalid, match=reason):
        read_configuration(write(tmp_path, text))


def test_an_issuer_occurs_once(tmp_path: Path) -> None:
    with pytest.raises(Invalid, match=r"jwt\[1\].issuer.url occurs twice"):
        read_configuration(write(tmp_path, EXAMPLE + EXAMPLE.partition("jwt:\n")[2]))


def test_a_missing_file_is_named(tmp_path: Path) -> None:
    with pytest.raises(Invalid, match="cannot read"):
        read_configuration(tmp_path / "missing.yaml")
